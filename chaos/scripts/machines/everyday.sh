#!/bin/bash
# What new files and the commands for storage and nodes cost on CephFS, where each node has a mount of its own:
# `make machines ARGS="--exec chaos/scripts/machines/everyday.sh"`. FILES: how many each client makes.
set -euo pipefail
files=${FILES:-2000} admin="--ceph-conf $LAB/ceph/admin/ceph.conf --admin-keyring $LAB/ceph/keyring"
at() { "$LAB_SH" at "$@"; }
entries() {
  at 1 'curl -s --unix-socket /var/lib/holdfast/admin.sock localhost/metrics' | awk '/^holdfast_applied_index/ {print $2}'
}
# The processor µs of a node.
busy() { at "$1" 'cat /proc/$(cat /run/holdfast.pid)/stat' | awk '{print ($14 + $15) * 10000}'; }

copy() { # NODE FOLDER
  seq -f "put /etc/hostname $2/$1-%g" "$files" | smbclient "//192.0.2.1$1/office" -U "$USER_NAME%$PASSWORD" >"$LAB/copy.$1" 2>&1
  ! grep -m1 NT_STATUS "$LAB/copy.$1"
}

new_files() { # NAME FOLDER-OF-NODE-1 FOLDER-OF-NODE-2
  local first before
  at 1 "cd /srv/shared/office && mkdir -pm 777 $2 $3"
  first=$(entries) before=$(($(busy 1) + $(busy 2) + $(busy 3)))
  copy 1 "$2" &
  copy 2 "$3"
  wait $!
  awk -v name="$1" -v files=$((2 * files)) -v entries=$(($(entries) - first)) -v time=$(($(busy 1) + $(busy 2) + $(busy 3) - before)) \
    'BEGIN {printf "%-40s %6d µs of the nodes, %.2f log entries\n", name, time / files, entries / files}'
}

elapsed() { # NAME NODE COMMAND
  local began=${EPOCHREALTIME/./} said
  said=$(at "$2" "export HOLDFAST_YES=1; $3" 2>&1) || { echo "$said" >&2 && return 1; }
  printf '%-40s %6d ms\n' "$1" $(((${EPOCHREALTIME/./} - began) / 1000))
}

"$LAB_SH" add-plain-share office >/dev/null
new_files 'two clients, own folders: a new file' one two
new_files 'two clients, one folder: a new file' both both
at 1 'mkdir /srv/shared/part'
elapsed 'storage add' 1 "holdfast storage add second --cephfs cephfs --path /part $admin"
elapsed 'storage list' 1 'holdfast storage list'
elapsed 'storage remove' 1 'holdfast storage remove second'
elapsed 'storage rotate' 1 "holdfast storage rotate $admin"
"$LAB_SH" all-serve
elapsed 'node remove' 1 'holdfast node remove 3'
at 3 'kill $(cat /run/holdfast.pid); while pgrep -x holdfast; do sleep 0.1; done; find /var/lib/holdfast -mindepth 1 -delete' >/dev/null 2>&1
elapsed 'join, until the node serves' 3 \
  "echo $(at 1 'holdfast token') | holdfast join --token-stdin && $LAB/start-node && holdfast status --wait 60"
