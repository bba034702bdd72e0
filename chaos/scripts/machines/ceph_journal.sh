# shellcheck shell=bash
# Sourced by ceph.sh: the files and faults of the failover journal.

# Directories with small objects: in the usual pool, in a namespace, and in an erasure-coded pool, which needs a third OSD.
make_pools() {
  add_osd 2 && wait
  await "OSD" ceph osd crush set-device-class data osd.2
  ceph osd erasure-code-profile set small k=2 m=1 crush-failure-domain=osd
  ceph osd pool create erasure 4 4 erasure small && ceph osd pool set erasure allow_ec_overwrites true
  ceph fs add_data_pool cephfs erasure
  await "layouts" at 1 "cd $MOUNT/share && mkdir -p replicated namespace erasure &&
    setfattr -n ceph.dir.layout.object_size -v $((4 << 20)) replicated namespace erasure &&
    setfattr -n ceph.dir.layout.pool_namespace -v other namespace && setfattr -n ceph.dir.layout.pool -v erasure erasure"
  await "erasure-coded pool" at 1 "dd if=/dev/zero of=$MOUNT/share/erasure/first bs=1 count=1 conv=fsync"
}

need_pools() { at 1 "test -d $MOUNT/share/erasure" || make_pools; }

# A file of zeros that has had data beyond its end: PATH SIZE
make_shrunk_file() {
  need_pools
  at 1 "cd $MOUNT/share && dd if=/dev/urandom of=$1 bs=6M count=1 seek=$2 oflag=seek_bytes conv=fsync && truncate -s $2 $1 && chmod 666 $1 && sync $1"
}

# The phases of a file's journal that machine N has logged: N PATH
phases() { grep -w -- "${2##*/}" "$LAB/m$1/lib/node.log" | grep -oE 'served|merging|merged'; }

lost_osds() { grep -c 'cannot reach an OSD' "$LAB/m$1/lib/node.log" || true; }

# Waits until machine N has merged a journal of a file, which it must have: N PATH
await_journal() {
  is_merged() { [ "$(phases "$@" | tail -n 1)" = merged ]; }
  phases "$@" >/dev/null || { echo "lab: $2 has got no journal" >&2; return 1; }
  await "merge" is_merged "$@"
  # The next failover to this machine must log its own.
  : >"$LAB/m$1/lib/node.log"
}

# A program on machine N opens a file only if its journal is empty or gone: N PATH
reads_no_old_data() {
  local said
  said=$(at "$1" "exec 3<$MOUNT/share/$2 && find $MOUNT/share/.holdfast-volume.journals -type f -size +0" 2>&1) || true
  echo "a local reader at machine $1: ${said:-current data}"
  [[ -z $said || $said == *"not permitted"* ]]
}

# Waits until machine N has logged a phase of a file's journal, and then for a delay. Makes a fault, ends it, and prints
# the phase that it has hit: N PATH PHASE SECONDS FAULT
second_fault() {
  local n=$1 end=$((SECONDS + 120)) each reader before
  phases "$1" "$2" >/dev/null || { echo "lab: $2 has got no journal" >&2; return 1; }
  until [[ $(phases "$1" "$2") == *"$3"* ]]; do ((SECONDS < end)) && sleep 0.03 || return; done
  sleep "$4"
  case $5 in
    power-off) unplug "$n" && power_off "$n" ;;
    power-off-all) for each in "$n" 1 2 3; do ! is_on "$each" || { unplug "$each" && power_off "$each"; }; done ;;
    crash) crash "$n" ;;
    freeze) unplug "$n" && freeze "$n" ;;
    restart-server) kill_mds ;;
    cut-osd) before=$(lost_osds "$n") && cut_osd "$n" ;;
  esac
  phases "$1" "$2" | tail -n 1
  case $5 in
    # Samba's client gets its answer only after the merge, and no program of that machine gets the file before.
    none)
      reads_no_old_data "$n" "$2" &
      reader=$!
      smb "$n" share "allinfo $2" && phases "$1" "$2" | grep -q merged
      wait "$reader"
      ;;
    power-off) sleep 2 ;;
    # A process that is still exiting would not be started again.
    crash) has_ended() { ! runs "$n"; } && await "end of the node" has_ended ;;
    freeze) sleep 6 && thaw "$n" && plug "$n" ;;
    drain) await "drain" at "$n" "holdfast node drain $n" && await "undrain" at "$n" "holdfast node undrain $n" ;;
    restart-server) start_mds ;;
    cut-osd)
      is_evicted() { (($(lost_osds "$n") > before)); }
      await "eviction of the node" is_evicted && sleep 5 && repair_network "$n"
      ;;
  esac >&2
  for each in 1 2 3; do start "$each"; done
}

await_merges() {
  local n
  for n in 1 2 3; do await "service at node $n" serves "$n"; done
  await "end of the journals" at 1 "holdfast status --json | jq -en 'input | tostring | contains(\"journal_active\") | not'"
}

# The MDS recovers one file at a time, and a program on machine N writes to ten more large files: N
lengthen_recovery_queue() {
  ceph config set mds mds_max_file_recover 1
  at "$1" "cd \$(mktemp -d -p $MOUNT) && setfattr -n ceph.dir.layout.object_size -v $((4 << 20)) . && for n in \$(seq 10); do
    truncate -s 30G \$n && exec 3<>\$n && echo >&3 && sync \$n && setsid -f sleep 600 </dev/null >/dev/null 2>&1; done"
}

# A file with a second name gets no journal: N PATH
deny_journal() { at "$1" "ln $MOUNT/share/$2 $MOUNT/share/$2.link && sync $MOUNT/share"; }

# The client's file was opened after ten others and before ten more, so in its turn it would have left ten at most.
end_recovery_queue() {
  local left
  left=$(ceph tell mds.cephfs:0 perf dump 2>/dev/null | jq .mds_cache.num_recovering_enqueued)
  ceph config set mds mds_max_file_recover 1024
  ((left > 10)) || { echo "lab: the file has waited for its turn: only $left of 20 files are behind it" >&2; return 1; }
  echo "the file was written while $left of 20 others still waited for their recovery"
}

mount_freshly() { mkdir -p "$LAB/fresh" && ceph-fuse -c "$C/ceph.conf" "$LAB/fresh" >&2; }

# No journal may be left.
unmount_freshly() {
  ! find "$LAB/fresh/share/.holdfast-volume.journals" -type f -size +0 | grep . >&2 || return
  umount "$LAB/fresh"
}

# Compares the end of a file, through a new mount: PATH OFFSET EXPECTED
compare_freshly() {
  mount_freshly
  cmp "$LAB/fresh/share/$1" "$3" "$2" >&2
  unmount_freshly
}

# A node without libcephfs is reported before any failover.
check_journal_readiness() {
  local library
  library=$(realpath /usr/lib/*/libcephfs.so.2)
  has_none() { ! expect_text journal_not_working at 1 "holdfast status" 2>/dev/null; }
  await "ready cluster" expect_text 'failover: ready' at 2 "holdfast status"
  has_none
  at 2 "mount --bind /dev/null $library && holdfast doctor" >/dev/null || true
  await "finding about journals" expect_text 'journals would not work at node fs2' at 1 "holdfast status"
  at 1 "holdfast status | grep -m1 journal_not_working"
  at 2 "umount $library"
  await "end of the finding" has_none
}
