# shellcheck shell=bash
# Sourced by ceph.sh: what an operator does on CephFS, with the result that the manual promises. Each check fails with a reason.

expect_text() { # TEXT COMMAND...
  local said
  said=$("${@:2}" 2>&1) || true
  [[ $said == *"$1"* ]] || { echo "lab: \"$1\" is not in: $said" >&2; return 1; }
}

# The cache of ceph-fuse would miss direct writes, which mark their file.
expect_no_direct_writes() { # FILE
  at 1 "test -f $MOUNT/share/$1 && ! getfattr --absolute-names -n user.holdfast.direct $MOUNT/share/$1 2>/dev/null"
}

# A full data pool shows in `status --check`, and ends by itself.
check_full_pool() {
  at 1 "head -c 8M /dev/urandom >$MOUNT/share/filler && sync $MOUNT/share/filler"
  ceph osd pool set-quota data max_bytes $((1 << 20))
  await "finding about the full pool" expect_text full at 2 "holdfast status --check"
  ceph osd pool set-quota data max_bytes 0
  await "healthy cluster" at 2 "holdfast failovers --acknowledge; holdfast status --check"
  at 1 "rm $MOUNT/share/filler"
}

# A fence key that has lost its permission to evict becomes a finding.
check_fence_key() {
  await "ready cluster" expect_text 'failover: ready' at 2 "holdfast status"
  fence_may 'allow r'
  at 2 "holdfast doctor" >/dev/null || true
  await "finding about the fence" expect_text fence_not_working at 2 "holdfast status"
  at 2 "holdfast status | grep -m1 fence_not_working"
  is_managed || return 0
  at 1 "holdfast storage renew shared $ADMIN_KEY"
  await "ready cluster" expect_text 'failover: ready' at 2 "holdfast status"
}

# A node whose first attempt to mount again fails, because no MDS is up, tries until it serves.
check_remount() {
  ceph fs fail cephfs
  crash_with_mount 2
  has_ended() { ! runs 2; }
  await "end of node 2" has_ended
  start 2
  await "failed mount" expect_text 'was not mounted' node_log 2
  ceph fs set cephfs joinable true
  await "service at node 2" serves 2
}

smb() { smbclient "//${NETWORK[clients]}.1$1/$2" -U "$USER_NAME%$PASSWORD" -c "$3"; }

# Ceph recovers a large file whose writer had no persistent handle. Clients that ask for it by any of its names wait, and hold
# up no neighbour.
blocked_neighbours() { # SHARE FAULT
  local share=$1 big=big-$1-$2 writer began n asker askers=()
  at 1 "cd $MOUNT/$share && mkdir -m 777 $big $big-links && setfattr -n ceph.dir.layout.object_size -v $((4 << 20)) $big &&
    truncate -s 200G $big/image && chmod 666 $big/image && sync $big/image &&
    ln -s $big $big-way && ln -s ../$big/image $big-links/link"
  mkfifo "$LAB/$big"
  exec 8<>"$LAB/$big"
  smbclient "//${NETWORK[clients]}.12/$share" -U "$USER_NAME%$PASSWORD" <&8 >/dev/null 2>&1 &
  writer=$!
  echo "open $big/image" >&8
  await "writer" expect_text "$big" at 3 'holdfast handles'
  ask() { smb 3 "$share" "timeout 240; $1" >"$LAB/answer${#askers[@]}" & askers+=($!); }
  # Takes a few seconds at most, and has no error.
  neighbour() {
    local start=$SECONDS said
    said=$(smb 3 "$share" "timeout 240; put /etc/hostname $big/new; $1" 2>&1) || true
    [[ $said != *NT_STATUS* ]] && ((SECONDS - start < 10)) ||
      { echo "lab: after $((SECONDS - start)) s, a neighbour got: $said" >&2; return 1; }
  }
  if [ "$2" = power ]; then
    unplug 2 && power_off 2
    kill "$writer"
  else
    # The node still answers, and nothing has reported a failure yet.
    disconnect storage 2
    ask "allinfo $big/image"
  fi
  # Until its eviction, the silent mount's own capabilities hold the directory.
  is_closed() { ! at 3 'holdfast handles' | grep -q "$big"; }
  await "end of the writer's handle" is_closed
  ask "ls $big-links/*"
  ask "allinfo $big-links/link"
  ask "allinfo $big-way/image"
  ask "allinfo $big/image"
  ask "ls $big/*"
  began=$SECONDS
  for n in 1 2 3 4 5; do
    neighbour "rename $big/new $big/neighbour$n"
    for asker in "${askers[@]}"; do
      kill -0 "$asker" || { echo "lab: neighbour $n has waited for the blocked file" >&2; return 1; }
    done
  done
  echo "the neighbours were written after $((SECONDS - began)) s"
  while kill -0 "${askers[-1]}" 2>/dev/null; do
    neighbour "del $big/new"
  done
  for asker in "${askers[@]}"; do wait "$asker"; done
  kill "$writer" 2>/dev/null || true
  expect_text "$((200 << 30))" cat "$LAB/answer$((${#askers[@]} - 1))"
  echo "the file was recovered after $((SECONDS - began)) s"
}
check_blocked_neighbours() { blocked_neighbours share power; }
check_blocked_plain_share() { add_plain_share plain && blocked_neighbours plain power; }
check_blocked_by_network() { blocked_neighbours share network; }

# A mount that resumes later than the others after a long outage of Ceph stays. One that hangs alone is evicted.
check_late_recovery() {
  local began
  evictions() { for n in 1 2 3; do node_log "$n"; done | grep -E 'sessions? evicted'; }
  write_at() { smb "$1" share "put /etc/hostname late$1"; }
  ceph osd pause
  write_at 2 >/dev/null 2>&1 &
  # The lengths of the two faults: above the 45 s before an eviction, and below the 15 s for recovery.
  sleep 50
  at 2 'pkill -STOP -x ceph-fuse'
  ceph osd unpause
  sleep 10
  at 2 'pkill -CONT -x ceph-fuse'
  await "write at node 2" write_at 2
  ! evictions >&2 || { echo "lab: a mount was evicted while it recovered" >&2; return 1; }
  await "healthy cluster" at 2 "holdfast failovers --acknowledge; holdfast status --check"
  at 2 'pkill -STOP -x ceph-fuse'
  began=$SECONDS
  write_at 2 >/dev/null 2>&1 &
  await "eviction" evictions
  echo "late recovery: no eviction; a mount that hung alone was evicted after $((SECONDS - began)) s"
  await "write at node 2" write_at 2
}

# A CephFS that is mounted inside a share is read coherently, hides its snapshots, is mounted again, and is fenced.
check_inner_mount() {
  local n round session began inner=$MOUNT/share/inner
  at 1 "mkdir -m 777 $inner $MOUNT/elsewhere"
  for n in 1 2 3; do
    at "$n" "echo 'none $inner fuse.ceph ceph.id=holdfast,ceph.client_mountpoint=/elsewhere,_netdev 0 0' >>/etc/fstab && mount $inner"
  done
  echo first >"$LAB/data"
  for n in 1 2 3; do smb "$n" share "put $LAB/data inner/file"; done
  expect_text OBJECT_NAME_INVALID smb 2 share 'ls inner/.snap/*'
  # The kernel's cache of ceph-fuse goes stale while two machines have the file open.
  for n in 2 3; do at "$n" "setsid -f sleep 600 3<>$inner/file </dev/null >/dev/null 2>&1"; done
  for round in $(seq 10 29); do
    at 2 "printf v$round | dd of=$inner/file conv=notrunc status=none"
    expect_text "v$round" smb 3 share 'get inner/file -'
  done
  at 3 "pkill -9 -f '^ceph-fuse.*$inner'"
  await "new mount at node 3" expect_text v29 smb 3 share 'get inner/file -'
  session=$(at 2 "getfattr --absolute-names --only-values -n ceph.client_id $inner")
  unplug 2 && power_off 2
  began=$SECONDS
  evictions() { for n in 1 3; do node_log "$n"; done | grep 'sessions evicted'; }
  await "eviction" expect_text "${session#client}" evictions
  await "write at node 1" smb 1 share "put $LAB/data inner/file"
  echo "inner mount: written again $((SECONDS - began)) s after a power loss"
}

# A file keeps its other hard links at the node that has replaced one of them.
check_hard_links() {
  local node directory links=$MOUNT/share/links
  echo old data >"$LAB/old" && echo new data >"$LAB/new"
  smb 2 share "mkdir links; cd links; put $LAB/old target; put $LAB/new source"
  # The MDS moves the inode to one of the directories, which refreshes the cache of that one.
  for directory in a b c; do
    smb 2 share "cd links; mkdir $directory; hardlink target $directory/other; ls $directory/*" >/dev/null
  done
  smb 2 share "cd links; rename source target -f"
  # ceph-fuse drops the names when the rename is in the journal of the MDS.
  at 2 "sync $links"
  for node in 2 3; do
    for directory in a b c; do expect_text 'old data' smb $node share "get links/$directory/other -"; done
    expect_text 'new data' smb $node share "get links/target -"
  done
  expect_text '[a b c target]' at 2 "echo [\$(ls -A $links)]"
  at 2 "rm -r $links"
}

# Opens and listings at other nodes never miss a hard link that is being replaced.
check_replacements() {
  local writer round said
  echo data >"$LAB/source"
  smb 2 share "mkdir saves; cd saves; put $LAB/source target"
  repeat() { for round in $(seq "$1"); do printf '%s; ' "${2//@/$round}"; done; }
  smb 2 share "cd saves; lcd $LAB; $(repeat 150 'put source; hardlink target old@; rename source target -f')" >"$LAB/saves" 2>&1 &
  writer=$!
  while kill -0 $writer 2>/dev/null; do
    said=$(smb 3 share "cd saves; $(repeat 20 'ls targ*; ls target; get target -; ls TARGET')" 2>&1) || true
    ! grep -E 'NOT_FOUND|NO_SUCH_FILE' <<<"$said" >&2 || return 1
    expect_text '  target  ' echo "$said"
  done
  # A file that is open is not replaced.
  said=$(grep -c NT_STATUS "$LAB/saves") || true
  ((said < 120)) || { echo "lab: $said of 150 replacements were refused" >&2; return 1; }
  at 2 "rm -r $MOUNT/share/saves"
}

# A new share has large objects, an operator's layout stays, and an old disk is reported and rewritten.
check_layouts() {
  local old=$MOUNT/old before
  expect_text object_size=67108864 at 1 "getfattr -n ceph.dir.layout $MOUNT/share"
  at 1 "mkdir -m 777 $old && setfattr -n ceph.dir.layout.pool -v data $old"
  expect_text 'keeps its CephFS layout' at 1 "holdfast share add old=$old,ca"
  expect_text object_size=4194304 at 1 "getfattr -n ceph.dir.layout $old"
  at 1 "mkdir $MOUNT/striped && setfattr -n ceph.dir.layout.stripe_count -v 4 $MOUNT/striped"
  expect_text 'can append zeros' at 1 "holdfast share add striped=$MOUNT/striped,ca && holdfast share remove striped"
  head -c 200000 /dev/urandom >"$LAB/data"
  await "share at node 2" smb 2 old "put $LAB/data disk; put $LAB/data disk:stream"
  at 2 "dd if=$old/disk of=$old/disk bs=1M count=1 seek=200 conv=notrunc,fsync status=none"
  look() { at 3 "cksum <$old/disk; stat -c '%u %a %y' $old/disk"; smb 3 old 'get disk:stream -' 2>/dev/null | cksum; smb 3 old 'showacls; ls disk' | grep -v 'blocks of size'; }
  before=$(look)

  at 2 "truncate -s 127G $old/large && chmod 666 $old/large"
  exec 7> >(smbclient "//${NETWORK[clients]}.12/old" -U "$USER_NAME%$PASSWORD" >/dev/null)
  echo 'open large' >&7
  await "finding about the large disk" expect_text "share restripe -- 'old' 'large'" at 1 "holdfast status"
  expect_text 'a client has the file open' at 1 "holdfast share restripe old large"
  exec 7>&-

  expect_text 'now has the layout' at 1 "holdfast share restripe old '\\DISK'"
  expect_text object_size=67108864 at 3 "getfattr -n ceph.file.layout $old/disk"
  [ "$(look)" = "$before" ] || { echo "lab: the rewritten file was $before and is $(look)" >&2; return 1; }
  expect_text 'already has the layout' at 2 "holdfast share restripe old $old/disk"
  at 1 "holdfast share remove old && rm $old/large"
}

# A striped file is read-only until it is rewritten, and a new file inherits no stripes.
check_stripes() {
  local striped=$MOUNT/share/stripes
  at 1 "mkdir -m 777 $striped && setfattr -n ceph.dir.layout.stripe_count -v 4 $striped &&
    echo old >$striped/old && chmod 666 $striped/old"
  echo new >"$LAB/data"
  expect_text NT_STATUS_MEDIA_WRITE_PROTECTED smb 2 share "put $LAB/data stripes/old"
  expect_text old smb 2 share 'get stripes/old -'
  smb 2 share "put $LAB/data stripes/new"
  expect_text stripe_count=1 at 3 "getfattr -n ceph.file.layout $striped/new"
  expect_text 'now has the layout' at 1 "holdfast share restripe share stripes/old"
  smb 2 share "put $LAB/data stripes/old"
  at 1 "rm -r $striped"
}

# Files that are open for writing keep their sizes when their machine loses power.
check_sizes() {
  local sizes="5000 5242881 67108864 134217728 1153433607" directory=$MOUNT/share/sizes found
  at 2 "mkdir $directory && cd $directory && for size in $sizes; do
    { echo | dd bs=1 seek=\$((size - 1)) conv=fsync status=none; sleep 600 2>/dev/null & } >\$size; done"
  unplug 2 && power_off 2
  found=$(at 3 "cd $directory && stat -c %s $sizes" | xargs)
  [ "$found" = "$sizes" ] || { echo "lab: files of $sizes bytes now have $found" >&2; return 1; }
  recover 2
  at 1 "rm -r $directory"
}

# A machine loses power while it rewrites a disk. The disk is unchanged, and another node rewrites it.
check_interrupted_restripe() {
  local share=$MOUNT/share before
  copies() { at 3 "ls -A $share | grep -cF .rewrite. || true"; }
  at 3 "touch $share/old && chmod 666 $share/old &&
    setfattr -n ceph.file.layout -v 'stripe_unit=4194304 stripe_count=1 object_size=4194304' $share/old &&
    for mib in 0 1000 2000; do dd if=/dev/urandom of=$share/old bs=1M count=48 seek=\$mib conv=notrunc,fsync status=none; done"
  before=$(at 3 "cksum <$share/old")
  at 2 "holdfast share restripe share old" >/dev/null 2>&1 &
  await "partial copy" at 3 "find $share -maxdepth 1 -name '*.rewrite.*' -size +0 | grep ."
  unplug 2 && power_off 2
  expect_text object_size=4194304 at 3 "getfattr -n ceph.file.layout $share/old"
  [ "$(copies)" = 1 ] || { echo "lab: the copy had ended before the power loss" >&2; return 1; }
  await "rewrite at node 1" expect_text 'now has the layout' at 1 "holdfast share restripe share old"
  [ "$(at 3 "cksum <$share/old")" = "$before" ] || { echo "lab: the rewritten disk has other data" >&2; return 1; }
  [ "$(copies)" = 0 ] || { echo "lab: the partial copy is still there" >&2; return 1; }
  recover 2
  at 1 "rm $share/old"
}

# A writable shadow copy of a share with ENTRIES files, written at two nodes in turn. Prints how long it took to create.
check_shadow_copy() {
  local entries=${ENTRIES:-50000} share=$MOUNT/share began said shadow turn
  rpc() { rpcclient "${NETWORK[clients]}.1$1" -U "$USER_NAME%$PASSWORD" -c "$2"; }
  echo "shadow copy: creating $entries files, which takes several minutes" >&2
  at 1 "mkdir -m 777 $share/many && cd $share/many && seq $entries | xargs -P 4 -n 1000 touch"
  head -c 200000 /dev/urandom >"$LAB/frozen"
  smb 1 share "put $LAB/frozen disk"
  began=$(date +%s%3N)
  said=$(rpc 2 'fss_create_expose backup rw share' 2>&1) || true
  echo "shadow copy of $entries entries: $(($(date +%s%3N) - began)) ms from rpcclient's start to its end"
  expect_text 'exposed as a snapshot' echo "$said"
  shadow=$(grep -om1 'share@{[^}]*}' <<<"$said")
  holds() { smb "$1" "$2" "get disk $LAB/read" && cmp "$LAB/read" "$LAB/$3"; }
  holds 3 "$shadow" frozen
  smb 3 "$shadow" "get many/$entries $LAB/read"
  for turn in 1 2 3 1 2 3; do
    head -c 200000 /dev/urandom >"$LAB/recovered"
    smb "$turn" "$shadow" "put $LAB/recovered disk"
    holds $((turn % 3 + 1)) "$shadow" recovered
  done
  holds 2 share frozen
}

# Two clients at each node write and read as fast as they can for LOAD_S seconds. No node may be taken for dead.
check_full_load() {
  local began=$SECONDS n client
  deaths() { for n in 1 2 3; do node_log "$n"; done | grep -E 'node unresponsive|node declared dead|sessions? evicted'; }
  head -c 64M /dev/urandom >"$LAB/load"
  for client in 1 2 3 4 5 6; do
    while [ ! -e "$LAB/stop" ]; do
      smb $((client % 3 + 1)) share "put $LAB/load load$client; get load$client /dev/null" >/dev/null 2>&1 && echo >>"$LAB/rounds"
    done &
  done
  while ((SECONDS - began < ${LOAD_S:-3600})) && ! deaths; do sleep 5; done
  touch "$LAB/stop" && wait
  echo "full load: $(($(wc -l <"$LAB/rounds") / 16)) GiB written and read in $((SECONDS - began)) s"
  ! deaths >/dev/null || { echo "lab: a healthy node was taken for dead" >&2; return 1; }
}
