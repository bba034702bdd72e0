# shellcheck shell=bash disable=SC2034,SC2154
# Sourced by device.sh: each file server boots a Debian with systemd, udev and the package. The voter is a container of
# installed.sh. They are set up with the commands of docs/operations/failover-storage.md, which are read from that page.

MOUNT=/srv/vms

plug() {
  local n network
  for n in "$@"; do
    [ "$n" != 3 ] || { voter_plug 3 && continue; }
    for network in "${!NETWORK[@]}"; do ! is_on "$n" || ip link set "$(link_of "$network" "$n")" master "$network" up; done
  done
}
unplug() { disconnect clients "$1" && disconnect storage "$1"; }

# Installs the packages once, without emulation.
install_packages() {
  local root=$LAB/debian/root
  mkdir -p "$LAB"/debian/{upper,work,root}
  mount -t overlay -o "lowerdir=$("$here/debian.sh"),upperdir=$LAB/debian/upper,workdir=$LAB/debian/work" root "$root"
  cp "$PACKAGE" "$root/root/holdfast.deb"
  chroot "$root" sh -ec 'export DEBIAN_FRONTEND=noninteractive
    apt-get install -y -qq --no-install-recommends /root/holdfast.deb udev kmod procps expect xfsprogs drbd-utils open-iscsi
    apt-get clean; systemctl enable systemd-networkd' >/dev/null
  cat >"$root/etc/systemd/system/lab.service" <<'END'
[Service]
Environment=HOME=/root LC_ALL=C.UTF-8
ExecStart=/bin/sh -c 'exec <>/dev/ttyS1 >&0 2>&0; stty raw -echo; echo ready; cat | sh'
END
  ln -s ../lab.service "$root/etc/systemd/system/multi-user.target.wants/"
}

install_machine() {
  local n=$1 etc=$LAB/debian/root/etc network number=1
  [ "$n" != 3 ] || { voter_install_machine 3 && return; }
  [ -e "$etc" ] || install_packages
  echo "fs$n" >"$etc/hostname"
  for network in "${!NETWORK[@]}"; do
    printf '[Match]\nMACAddress=02:00:00:00:0%s:0%s\n[Network]\nAddress=%s.1%s/24\nLinkLocalAddressing=no\n' \
      $((number++)) "$n" "${NETWORK[$network]}" "$n" >"$etc/systemd/network/$network.network"
  done
  configure_device "$n" "$etc"
  mkdir -p "$LAB/m$n" && mkfs.ext4 -q -d "$LAB/debian/root" "$LAB/m$n/image" 4G
}

boot() {
  [ "$1" != 3 ] || { voter_boot 3 && return; }
  # Its network comes up during the boot.
  (await "interfaces of machine $1" is_on "$1" && plug "$1") &
  start_guest "$1" -append "$GUEST_KERNEL_OPTIONS norandmaps system=/dev/vda"
  wait $!
  at "$1" "systemctl is-system-running --wait || true" >/dev/null
  start_local_writer "$1"
}

# As `answer`, but the terminal is in the guest.
answer_in_guest() {
  at "$1" "expect -f - $(printf '%q ' "${@:2}") <<'END'
$(dialogue 'spawn -noecho sh -c [lindex $argv 0]' 1)
END" | tr -d '\r'
}

page_step() { page_commands $(($1 + 1)) failover-storage; }

up_with_device() {
  local n token
  at 3 "apt-get install -y -qq --no-install-recommends ./${PACKAGE##*/}" >/dev/null
  for n in 1 2; do
    [ "$STORAGE" = drbd ] || at "$n" "iscsiadm -m discovery -t sendtargets -p ${NETWORK[storage]}.14 &&
      iscsiadm -m node -o update -n node.startup -v automatic && iscsiadm -m node --login && udevadm settle"
  done
  answer_in_guest 1 "$(page_step 1)" address "${NETWORK[clients]}.11" 'Name of the new cluster' FILES \
    administrator "$USER_NAME" Password "$PASSWORD" Repeat "$PASSWORD" 'first share' '' | tee "$LAB/setup.out" >&2
  token=$(tail -n 1 "$LAB/setup.out")
  answer_in_guest 2 "$(page_step 2 | sed -n 1p)" address "${NETWORK[clients]}.12" token "$token" >&2
  answer 3 "$(page_step 2 | sed -n 2p)" token "$(at 1 'holdfast token')" >&2
  at 1 "$(page_step 3 | sed "s|xfs|$FORMAT|; s|--drbd vms|$(device_option)|")" >&2
  at 1 "$(page_step 4)" >&2
  drill
  add_share
}

# The owner loses power under the page's drill.
drill() {
  local victim
  answer 3 "$(page_step 5 | sed "s/admin/$USER_NAME/")" '[Pp]assword' "$PASSWORD" >"$LAB/drill.out" &
  await "writer of the drill" grep 'fail node' "$LAB/drill.out"
  victim=$(sed -n 's/.*fail node [0-9]* (fs\([0-9]\)).*/\1/p' "$LAB/drill.out")
  unplug "$victim" && power_off "$victim"
  wait $! || { cat "$LAB/drill.out" >&2 && return 1; }
  repair
  at 3 "holdfast failovers --acknowledge"
}

stop_node() { at "$1" 'systemctl stop holdfast'; }
shut_down() {
  at "$1" 'systemctl --no-block poweroff'
  await "shutdown of machine $1" test ! -e "/proc/$(first_process "$1")/exe"
  rm "$LAB/m$1/pid"
}
# A series of faults sets the default quarantine off.
restart_if_dead() { [[ $(status 3) != *node_quarantined* ]] || at 3 "holdfast node undrain $1" >&2; }
