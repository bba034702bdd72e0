#!/bin/bash
# What a CephFS file layout costs, without Holdfast: `make machines ARGS="--fstab --exec chaos/scripts/machines/layouts.sh"`.
# Prints one line for each layout and round, measured with fio through the mount of machine 1.
# LAYOUTS: STRIPE_UNIT:STRIPE_COUNT:OBJECT_SIZE in MiB, separated by spaces. ROUNDS: how often each is measured.
set -euo pipefail
at() { "$LAB_SH" at 1 "$1"; }
# Requests per second of a job; MiB per second for sequential ones, whose requests have 1 MiB.
rate() { # DIRECTORY OPTIONS...
  at "dd if=$1/disk iflag=nocache count=0 status=none 2>/dev/null; fio --minimal --name=job --filename=$1/disk --size=1g --fallocate=none ${*:2}" |
    awk -F';' '{print $8 + $49}'
}
random() { rate "$1" "--rw=rand$2 --bs=4k --direct=1 --sync=dsync --numjobs=32 --thread --group_reporting --time_based --runtime=5"; }
# Files of 4 KiB that are created, synced and deleted, per second.
small_files() {
  local began=$EPOCHREALTIME
  at "mkdir $1/small && fio --minimal --name=job --directory=$1/small --nrfiles=500 --filesize=4k --rw=write --openfiles=1 \
    --create_on_open=1 --fallocate=none --fsync_on_close=1 >/dev/null && rm -r $1/small"
  awk -v from="$began" -v to="$EPOCHREALTIME" 'BEGIN {printf "%d\n", 500 / (to - from)}'
}
row() { printf '%-9s %11s %11s %12s %12s %14s %12s\n' "$@"; }

row layout 'write MiB/s' 'read MiB/s' '4K reads/s' '4K writes/s' 'after snapshot' 'small files/s'
for round in $(seq "${ROUNDS:-3}"); do
  for layout in ${LAYOUTS:-4:1:4 4:1:64}; do
    IFS=: read -r unit count object <<<"$layout"
    directory=/srv/shared/layout-$round-${layout//:/-}
    at "mkdir $directory && setfattr -n ceph.dir.layout \
      -v 'stripe_unit=$((unit << 20)) stripe_count=$count object_size=$((object << 20))' $directory"
    files=$(small_files "$directory")
    write=$(rate "$directory" --rw=write --bs=1m --end_fsync=1)
    read=$(rate "$directory" --rw=read --bs=1m)
    reads=$(random "$directory" read)
    writes=$(random "$directory" write)
    at "mkdir $directory/.snap/first"
    row "$layout" "$write" "$read" "$reads" "$writes" "$(random "$directory" write)" "$files"
    at "rmdir $directory/.snap/first && rm -r $directory"
    # The next layout must not pay for the removal.
    sleep 10
  done
done
