# shellcheck shell=bash
# Sourced by device.sh: the file servers are namespaces too, and each has a loop device of one image. These have no
# reservations, so the lab makes only planned moves and power losses. It shows their time without emulation.

start_server() { add_disk 4; }
device_option() { echo --device /run/disk --power-fence; }

install_client() { # N ETC
  [ "$1" != 3 ] || sed -i '1i voter_only = true' "$2/holdfast/holdfast.toml"
  # The fence only confirms what `power_off` has done.
  install -D /dev/stdin "$2/holdfast/fence/is-off" <<END
#!/bin/sh
test -e "$LAB/\$HOLDFAST_NODE_NAME.off"
END
}

# The end of a namespace would unmount in order. The shutdown loses the cache, and leaves a log to replay.
power_off() {
  local device
  device=$(at "$1" "readlink /run/disk")
  at "$1" 'kill -STOP -1'
  ! has_mount "$1" || at "$1" "xfs_io -F -x -c shutdown $MOUNT"
  voter_power_off "$1"
  await "end of $device" test ! -e "/sys/block/${device##*/}/loop"
  touch "$LAB/fs$1.off"
}

# A loop device that is detached ends with the last program that has it open.
boot() {
  rm -f "$LAB/fs$1.off"
  power_on "$1"
  plug "$1"
  prepare_machine "$1"
  [ "$1" != 3 ] || return 0
  at "$1" "ln -s \$(losetup --find --show --direct-io=on $LAB/m4/device) /run/disk &&
    setsid -f sleep infinity </run/disk >/dev/null 2>&1 && losetup --detach /run/disk"
  start_local_writer "$1"
}
