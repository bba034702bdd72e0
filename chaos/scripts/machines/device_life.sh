# shellcheck shell=bash disable=SC2154
# Sourced by device.sh: what an operator does to a failover storage over the years. Samba's client uses its floating IP.

smb() { smbclient "//${3:-$FLOATING_IP}/$1" -s /dev/null -U "$USER_NAME%$PASSWORD" -c "$2"; }
put_file() { await "write to $1" smb "$1" "put $here/lab.sh file" "${@:2}"; }
has_file() { smb "$1" "get file $LAB/file" "${@:2}" && cmp "$here/lab.sh" "$LAB/file"; }
await_file() { await "file in $1" has_file "$@"; }
# A command at a machine must fail with this text: N COMMAND TEXT
is_refused() { at "$1" "! $2 2>&1" | tee -a /dev/stderr | grep -F -- "$3" >/dev/null; }

check_life() {
  local step
  for step in share_at_standby change_by_apply "second_${STORAGE}" restore_cluster remove_and_apply; do
    echo "== $step" >&2
    "$step" >&2
    await_file team
  done
  check_file_system
}

share_at_standby() {
  at $((3 - $(owner))) "holdfast share add team=$MOUNT/team --create"
  put_file team
  at 3 "holdfast storage move vms"
}

change_by_apply() {
  at 1 "holdfast export | sed '/^\[storage.vms\]/a mount-options = \"uquota\"' >/run/cluster.toml && holdfast apply /run/cluster.toml"
  at 3 "holdfast storage move vms"
  at "$(owner)" "grep ' $MOUNT .*quota' /proc/mounts"
}

# Another storage has ext4, another owner and its own address.
second_lun() {
  local n address=${NETWORK[clients]}.101
  at 4 "set -e; cd /sys/kernel/config/target; truncate -s 64M /var/tmp/second; losetup /dev/loop1 /var/tmp/second
    $(export_lun loop1 2 1 2)"
  for n in 1 2; do at "$n" "echo - - 2 >/sys/class/scsi_host/host0/scan"; done
  await "second LUN" at 2 "test -b /dev/sdc"
  at 1 "holdfast storage add second --device /dev/sdb --format ext4 --floating-ip $address/24"
  at 1 "holdfast share add other --storage second"
  put_file other "$address"
  for n in 1 2; do
    owner >/dev/null
    at 3 "holdfast storage move vms $n && holdfast storage move second $((3 - n))"
    await_file other "$address"
    await_file team
  done
  at 1 "holdfast share remove other && holdfast storage remove second"
  at 4 "e2fsck -fn /dev/loop1"
}

# The standby's disk is replaced by a blank one, and then serves.
second_drbd() {
  local standby=$((3 - $(owner)))
  unplug $standby && power_off $standby
  rm "$LAB/m$standby/device" && add_disk $standby
  start $standby
  at $standby "drbdadm create-md vms"
  owner >/dev/null
  at 3 "holdfast storage move vms $standby"
}

restore_cluster() {
  local n token option=
  at 1 "holdfast backup --to /var/lib/backup"
  for n in 1 2 3; do
    stop_node "$n"
    at "$n" "mv /var/lib/holdfast /var/lib/holdfast.old"
  done
  at 1 "holdfast restore --from /var/lib/backup && $LAB/start-node"
  await "restored node" at 1 "holdfast token"
  for n in 2 3; do
    token=$(at 1 "holdfast token")
    at "$n" "echo $token | holdfast join --token-stdin && $LAB/start-node"
  done
  await "three nodes" has_nodes 3
  ! has_mount 1 && ! has_mount 2 || { echo "lab: a restored cluster has mounted unasked" >&2; return 1; }
  [ "$STORAGE" = drbd ] || { is_refused 1 "holdfast storage renew vms" "reserved by another cluster" && option=--take-over; }
  at 1 "holdfast storage renew vms $option"
}

remove_and_apply() {
  at 1 "holdfast export >/run/cluster.toml && holdfast share remove team && holdfast share remove share && holdfast storage remove vms"
  is_refused 1 "holdfast storage add vms $(device_option) --format xfs" "is not blank"
  at 1 "holdfast apply /run/cluster.toml"
}
