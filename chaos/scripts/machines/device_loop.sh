# shellcheck shell=bash
# Sourced by device.sh: the file servers are namespaces too, and each has a loop device of one image. Nothing fences
# these, so the lab makes only planned moves. It shows their time without emulation.

start_server() { add_disk 4; }
device_option() { echo --device /run/disk --power-fence; }

install_client() { # N ETC
  [ "$1" != 3 ] || sed -i '1i voter_only = true' "$2/holdfast/holdfast.toml"
  mkdir "$2/holdfast/fence" && ln -s /bin/false "$2/holdfast/fence/unused"
}

# A loop device that is detached ends with the last program that has it open.
boot() {
  power_on "$1"
  plug "$1"
  prepare_machine "$1"
  [ "$1" != 3 ] || return 0
  at "$1" "ln -s \$(losetup --find --show --direct-io=on $LAB/m4/device) /run/disk &&
    setsid -f sleep infinity </run/disk >/dev/null 2>&1 && losetup --detach /run/disk"
  start_local_writer "$1"
}
