# shellcheck shell=bash disable=SC2034,SC2154
# Sourced by lab.sh: two file servers with a failover storage, and a voter, as in docs/operations/failover-storage.md.
# The device is a LUN of the kernel's iSCSI target on a fourth guest, or DRBD on a disk of each server.
# It has another name and number on each server. FORMAT: xfs or ext4.

# The voter needs no kernel of its own, and answers much faster without emulation.
for name in at power_on power_off install_machine boot plug; do eval "voter_$(declare -f $name)"; done
. "$here/qemu.sh"
for name in at power_on; do
  eval "guest_$(declare -f $name)"
  eval "$name() { if [[ \$1 == 3 || \$STORAGE == loop ]]; then voter_$name \"\$@\"; else guest_$name \"\$@\"; fi; }"
done

GUEST_MODULES=("${DEVICE_MODULES[@]}")
# Emulation is faster without AVX, SMAP and a fifth level of page tables.
GUEST_MACHINE+=(-cpu Westmere)
IQN=iqn.2027-01.invalid.holdfast
FLOATING_IP=${NETWORK[clients]}.100

add_disk() { mkdir -p "$LAB/m$1" && truncate -s 2G "$LAB/m$1/device"; }

# Prints the target's commands for a LUN: DISK NUMBER SERVER...
export_lun() {
  echo "group=\$PWD/iscsi/$IQN/tpgt_1; store=\$PWD/core/iblock_0/$1; lun=\$group/lun/lun_$2
    mkdir -p \$store; echo udev_path=/dev/$1 >\$store/control; echo 1 >\$store/enable
    cat /proc/sys/kernel/random/uuid >\$store/wwn/vpd_unit_serial
    mkdir -p \$lun; ln -s \$store \$lun/lun
    for n in ${*:3}; do mkdir -p \$group/acls/$IQN:\$n/lun_$2; ln -s \$lun \$group/acls/$IQN:\$n/lun_$2/lun; done"
}

start_server() {
  if [ "$STORAGE" = drbd ]; then
    add_disk 1 && add_disk 2
    return
  fi
  add_disk 4 && power_on 4 && plug 4
  # Server 2 gets another LUN first.
  at 4 "set -e; mount -t configfs configfs /sys/kernel/config; cd /sys/kernel/config/target
    mkdir -p /var/lib/target/pr; echo /var/lib/target >dbroot
    truncate -s 8M /var/tmp/other; losetup /dev/loop0 /var/tmp/other
    $(export_lun loop0 0 2)
    $(export_lun vdb 1 1 2)
    mkdir \$group/np/${NETWORK[storage]}.14:3260; echo 0 >\$group/attrib/authentication; echo 1 >\$group/enable"
}

# The resource file is the manual's.
configure_device() { # N ETC
  mkdir -p "$2"/{iscsi,drbd.d}
  echo "InitiatorName=$IQN:$1" >"$2/iscsi/initiatorname.iscsi"
  page_commands 1 failover-storage |
    sed "s|/dev/sdb|/dev/vdb|; s|10\.0\.1\.|${NETWORK[storage]}.1|; /on fs2/s|drbd0|drbd7|" >"$2/drbd.d/vms.res"
}

install_client() { # N ETC
  [ "$1" != 3 ] || sed -i '1i voter_only = true' "$2/holdfast/holdfast.toml"
  configure_device "$@"
  echo 'global { usage-count no; }' >"$2/drbd.d/global_common.conf"
  sed -i 's|/usr/bin/|/run/bin/|' "$2/drbd.d/vms.res"
}

# Each server appends to one file beside its node, whenever it has a mount, and notes what was acknowledged.
# A mount that can write beside the owner's would lose such a line. On a busy mount it makes no pause, so that the
# fence meets a write in flight.
start_local_writer() {
  at "$1" "setsid -f perl -MFcntl -e 'open my \$notes, q(>>), q(/var/lib/acknowledged); \$notes->autoflush;
    chomp(my \$boot = qx(cat /proc/sys/kernel/random/boot_id));
    for (my (\$n, \$hurries) = 0; ; \$n++) {
      select undef, undef, undef, 0.25 unless \$hurries;
      \$hurries = 0;
      sysopen my \$file, q($MOUNT/local-writes), O_WRONLY | O_APPEND | O_SYNC or next;
      my \$line = qq(fs$1 \$boot \$n\n);
      syswrite(\$file, \$line) == length \$line or next;
      print \$notes \$line;
      \$hurries = -e q(/run/busy);
    }' </dev/null >/dev/null 2>&1"
}

boot() {
  power_on "$1"
  plug "$1"
  at "$1" "mkdir -p /run/bin /run/lock /var/lib/drbd /var/lib/iscsi && ln -sf '$HOLDFAST' /run/bin/holdfast"
  [ "$1" != 3 ] || return 0
  # At the same addresses, QEMU need not translate each program again.
  at "$1" "echo 0 >/proc/sys/kernel/randomize_va_space"
  start_local_writer "$1"
  [ "$STORAGE" = lun ] || return 0
  at "$1" "iscsid && iscsiadm -m node -T $IQN -p ${NETWORK[storage]}.14 -o new"
  await "login of machine $1" at "$1" "iscsiadm -m node --login || ls /dev/sda"
}

has_nodes() { status 3 | jq -en "input | [.nodes[] | select(.state == \"up\")] | length == $1"; }

device_option() { if [ "$STORAGE" = lun ]; then echo --device /dev/sda; else echo --drbd vms; fi; }

up_with_device() {
  local token
  write_starter
  at 1 "echo '$PASSWORD' | holdfast init --net-name FILES --user '$USER_NAME' --password-stdin && $LAB/start-node"
  await "first node" serves 1
  token=$(at 1 "holdfast token")
  at 2 "echo $token | holdfast join --token-stdin && $LAB/start-node"
  token=$(at 1 "holdfast token")
  at 3 "echo $token | holdfast join --token-stdin && $LAB/start-node"
  await "three nodes" has_nodes 3
  [ "$STORAGE" != loop ] || at 1 "holdfast cluster set fence=is-off"
  at 1 "holdfast storage add vms $(device_option) --format $FORMAT --mount-point $MOUNT --floating-ip $FLOATING_IP/24"
  add_share
}

add_share() {
  local n
  n=$(owner)
  at "$n" "mkdir -m 777 $MOUNT/share && touch $MOUNT/local-writes"
  at "$n" "holdfast share add share=$MOUNT/share,ca"
  owner >/dev/null
}

# Prints the state of both servers, as the voter sees it.
storage_states() { at 3 "holdfast storage list --json" | jq -er '.[0].nodes | "\(.fs1.state) \(.fs2.state)"'; }
has_standby() { storage_states >"$LAB/states" && grep -xE 'mounted standby|standby mounted' "$LAB/states" || { cat "$LAB/states"; false; }; }
# Waits until one server has the mount and the other one is a standby, and prints the number of the first.
owner() { await "owner with a standby" has_standby && if [[ $(<"$LAB/states") == mounted* ]]; then echo 1; else echo 2; fi; }
sole_server() { owner >"$LAB/server"; }
is_mounted() { [ "$(storage_states | cut -d" " -f"$1")" = mounted ]; }
has_mount() { at "$1" "grep -q ' $MOUNT ' /proc/mounts" 2>/dev/null; }
restart_if_dead() { runs "$1" || at "$1" "$LAB/start-node"; }
has_ended() { ! runs "$1"; }
stop_node() { at "$1" 'kill $(cat /run/holdfast.pid)' && await "end of the node" has_ended "$1"; }
shut_down() { stop_node "$1"; }
pause_ms() { sleep "$(($1 / 1000)).$(printf %03d $(($1 % 1000)))"; }

# `fault NAME OWNER RUN` returns when the clients can go on without a repair.
fault() {
  local owner=$2 standby=$((3 - $2))
  case $1 in
    crash) crash "$owner" ;;
    power-loss) unplug "$owner" && power_off "$owner" ;;
    freeze) unplug "$owner" && freeze "$owner" ;;
    storage-network) disconnect storage "$owner" ;;
    raft-network) disconnect raft "$owner" && await "takeover" is_mounted "$standby" ;;
    late-return) disconnect storage "$owner" && sleep 0.5 && unplug "$owner" ;;
    move) at 3 "holdfast storage move vms" ;;
    drain) at 3 "holdfast node drain $owner" && await "takeover" is_mounted "$standby" && at 3 "holdfast node undrain $owner" ;;
    stop) shut_down "$owner" ;;
    io-error) at "$owner" "xfs_io -f -x -c shutdown $MOUNT/local-writes || xfs_io -F -x -c shutdown $MOUNT" ;;
    busy-mount) at "$owner" "cd $MOUNT && { sleep 3600 >/dev/null 2>&1 & echo \$! >/run/busy; }" && at 3 "holdfast storage move vms" ;;
    standby-loss) unplug "$standby" && power_off "$standby" ;;
    second-fault) second_fault_at "$owner" "$standby" "$3" ;;
    *) echo "lab: a failover storage has no fault $1" >&2 && return 64 ;;
  esac
}

# The delay moves the second fault through the takeover.
second_fault_at() {
  local owner=$1 standby=$2 delay=$((LEASE_MS + $3 * 370 % 3000))
  case $(($3 % 5)) in
    0) crash "$owner" && pause_ms $delay && crash "$standby" && await "end of the node" has_ended "$standby" && restart_if_dead "$standby" ;;
    1) unplug "$owner" && freeze "$owner" && pause_ms $delay && thaw "$owner" && plug "$owner" ;;
    2)
      crash "$owner" && pause_ms $delay && unplug "$standby" && freeze "$standby" && restart_if_dead "$owner"
      pause_ms $((3 * LEASE_MS)) && thaw "$standby" && plug "$standby"
      ;;
    3) crash 3 && crash "$owner" && pause_ms $delay && restart_if_dead 3 ;;
    4) outdate_and_crash "$owner" "$standby" ;;
  esac
}

# The standby loses the storage network, and then the owner dies. The standby must not mount.
outdate_and_crash() {
  disconnect storage "$2"
  await "loss of the standby" eval '! has_standby'
  crash "$1"
  pause_ms $((2 * LEASE_MS))
  ! has_mount "$2" || { echo "lab: server $2 has mounted without the latest writes" >&2; return 1; }
  restart_if_dead "$1"
}

# A node ends if emulation delays its start too long. systemd would start it again.
has_recovered() {
  has_standby && return
  restart_if_dead 1 && restart_if_dead 2 && false
}

# Ends every fault as the hardware or systemd would, and waits until there is a standby again.
repair() {
  local n
  for n in 1 2; do ! is_on "$n" || answers "$n" || thaw "$n"; done
  plug 1 2 3
  for n in 1 2 3; do start "$n"; done
  for n in 1 2; do at "$n" '[ ! -e /run/busy ] || { read pid </run/busy && kill $pid && rm /run/busy; }'; done
  await "standby" has_recovered
  n=$(owner)
  ! has_mount $((3 - n)) || { echo "lab: the standby has a mount" >&2; return 1; }
  await "floating IP at the owner" at "$n" "ip -o address | grep -F $FLOATING_IP/"
}

# Prints how many local writes were acknowledged, and fails if the file lacks one.
check_local_writes() {
  local n lost
  for n in 1 2; do at "$n" "tr -d '\\0' </var/lib/acknowledged"; done | grep -xE 'fs[12] [-0-9a-f]{36} [0-9]+' | sort >"$LAB/acknowledged"
  at "$(owner)" "tr -d '\\0' <$MOUNT/local-writes" | sort >"$LAB/written"
  lost=$(comm -23 "$LAB/acknowledged" "$LAB/written")
  [ -z "$lost" ] || { echo "lab: acknowledged local writes are lost: $(head -n 3 <<<"$lost")" >&2; return 1; }
  grep -c . "$LAB/acknowledged"
}

# Stops both servers, the owner last, and checks each copy of the file system.
check_file_system() {
  local owner image
  owner=$(owner)
  stop_node $((3 - owner))
  stop_node "$owner"
  ! has_mount 1 && ! has_mount 2 || { echo "lab: a mount is left" >&2; return 1; }
  for image in "$LAB"/m?/device; do
    if [ "$FORMAT" = xfs ]; then xfs_repair -n -f "$image"; else e2fsck -fn "$image"; fi >&2
  done
}

# Prints the median time of each step.
step_times() {
  local n
  for n in 1 2; do node_log "$n"; done | tr -d '\0"' |
    sed -nE '/step of a failover storage done/s/.*step[=:]([A-Za-z]+).*took_ms[=:]([0-9]+).*/\1 \2/p' | sort -k1,1 -k2n |
    awk '{ times[$1, ++count[$1]] = $2 } END { for (step in count) print step, times[step, int((count[step] + 1) / 2)] " ms" }' | sort | paste -sd,
}

. "$here/device_life.sh"
[ "$STORAGE" != loop ] || . "$here/device_loop.sh"
[ -z "${PACKAGE:-}" ] || . "$here/device_installed.sh"
