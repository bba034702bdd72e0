# Sourced by ceph.sh: what an operator does on CephFS, with the result that the manual promises. Each check fails with a reason.

expect_text() { # TEXT COMMAND...
  local said
  said=$("${@:2}" 2>&1) || true
  [[ $said == *"$1"* ]] || { echo "lab: \"$1\" is not in: $said" >&2; return 1; }
}

# A full data pool shows in `status --check`, and ends by itself.
check_full_pool() {
  at 1 "head -c 8M /dev/urandom >$MOUNT/share/filler && sync $MOUNT/share/filler"
  ceph osd pool set-quota data max_bytes $((1 << 20))
  await "finding about the full pool" expect_text full at 2 "holdfast status --check"
  ceph osd pool set-quota data max_bytes 0
  await "healthy cluster" at 2 "holdfast status --check"
  at 1 "rm $MOUNT/share/filler"
}

# A node whose first attempt to mount again fails, because no MDS is up, tries until it serves.
check_remount() {
  ceph fs fail cephfs
  crash_with_mount 2
  start 2
  await "failed mount" expect_text 'was not mounted again' node_log 2
  ceph fs set cephfs joinable true
  await "service at node 2" serves 2
}

smb() { smbclient "//${NETWORK[clients]}.1$1/$2" -U "$USER_NAME%$PASSWORD" -c "$3"; }

# A new share is striped, an operator's layout stays, and an old disk is reported and rewritten.
check_layouts() {
  local old=$MOUNT/old before
  expect_text stripe_count=16 at 1 "getfattr -n ceph.dir.layout $MOUNT/share"
  at 1 "mkdir -m 777 $old && setfattr -n ceph.dir.layout.pool -v data $old"
  expect_text 'keeps its CephFS layout' at 1 "holdfast share add old=$old,ca"
  expect_text stripe_count=1\  at 1 "getfattr -n ceph.dir.layout $old"
  head -c 200000 /dev/urandom >"$LAB/data"
  await "share at node 2" smb 2 old "put $LAB/data disk; put $LAB/data disk:stream"
  at 2 "dd if=$LAB/data of=$old/disk bs=1M seek=200 conv=notrunc,fsync status=none"
  look() { at 3 "cksum <$old/disk; stat -c '%u %a %y' $old/disk"; smb 3 old 'get disk:stream -' 2>/dev/null | cksum; smb 3 old 'showacls; ls disk' | grep -v 'blocks of size'; }
  before=$(look)

  at 2 "truncate -s 127G $old/large && chmod 666 $old/large"
  exec 7> >(smbclient "//${NETWORK[clients]}.12/old" -U "$USER_NAME%$PASSWORD" >/dev/null)
  echo 'open large' >&7
  await "finding about the large disk" expect_text "share restripe -- 'old' 'large'" at 1 "holdfast status"
  expect_text 'a client has the file open' at 1 "holdfast share restripe old large"
  exec 7>&-

  expect_text 'now has the layout' at 1 "holdfast share restripe old '\\DISK'"
  expect_text stripe_count=16 at 3 "getfattr -n ceph.file.layout $old/disk"
  [ "$(look)" = "$before" ] || { echo "lab: the rewritten file was $before and is $(look)" >&2; return 1; }
  expect_text 'already has the layout' at 2 "holdfast share restripe old $old/disk"
  at 1 "holdfast share remove old && rm $old/large"
}
