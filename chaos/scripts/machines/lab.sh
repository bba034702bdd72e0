#!/bin/bash
# Three machines on shared storage, and what can happen to them. `chaos machines` calls this, in namespaces of its own.
#
#   up                       networks, storage, machines and cluster
#   at N COMMAND             runs a shell command on machine N
#   crash N | crash-mount N  kills the node's process; with it the process behind its mount
#   crash-stuck N            stops ceph-fuse, and kills the node; `thaw` lets the mount go on
#   power-off N | freeze N | thaw N
#   start N                  switches the machine on, or starts its dead node as systemd would
#   cut NET N... | isolate N | switch-off | plug [N]   takes machines off a network (clients, raft, storage), one off all
#                            while it writes, all off all; and back
#   kill-mds | start-mds | mds-active-at | pause | unpause | stop-osd | continue-osd   the faults of Ceph
#   cut-osd N | break-mtu N | repair-network N | stop-mount N | continue-mount N | break-fence | repair-fence
#   clear-blocklist N | restart-site | ceph ARGUMENTS...   see ceph_faults.sh
#   rotate-keys | cut-site-power | host-mds N   see ceph_life.sh
#   make-shrunk-file | second-fault | await-journal | await-merges | compare-freshly   see ceph_journal.sh
#   lengthen-recovery-queue | deny-journal | end-recovery-queue   the same
#   make-guest-image | run-guest | await-guest-round | stop-guest | check-guest-image   see ceph_guest.sh
#   check full_pool | layouts | stripes | remount | interrupted_restripe | shadow_copy | full_load   see ceph_checks.sh
#   expect-no-direct-writes FILE   the same
#   fault NAME OWNER RUN | repair | step-times | check local_writes | file_system | life   failover storage; see device.sh
#   add-plain-share NAME     a share without `ca`, unless it exists
#   await-finding TEXT       waits until the status has this text
#   await-blocked N | confirm-dead N   waits until an unfenced node blocks files; confirms its death at another node
#   sole-server              waits until one node serves the share, and prints its number
#   all-serve                waits until all nodes serve, with no operator
#   is-leader N              prints true or false
#   sessions                 the CephFS session of each machine
#   restart-server           kills and starts the MDS, the NFS server or a brick
#   recover N                does what an operator would do, until all nodes serve; prints what `status` asked for
#   fenced | log N           how often a node was fenced; a node's last log messages
#   journals | keep-logs DIRECTORY   how many failover journals have begun; copies the nodes' log messages
#
# LAB: an empty directory. STORAGE: ceph-fuse, glusterfs, ceph-kernel, nfs, lun, drbd or loop. HOLDFAST: the program.
# FENCE: the cluster's setting, or `auto` for what `share add` chooses. LEASE_MS: of the nodes.
# LOG_LINES: how many `log` prints. LAYOUT: if set, the CephFS layout of the share.
# DEFAULT_OPTIONS: if set, GlusterFS and NFS keep their caches.
# FSTAB: if set, CephFS is mounted from /etc/fstab, not by the nodes.
# PACKAGE: if set, the machines install it and run systemd (installed.sh, device_installed.sh).
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
export PATH=/usr/sbin:/usr/bin:/sbin:/bin LC_ALL=C.UTF-8
# Machine N has the address PREFIX.1N in each network; clients and storage servers are at PREFIX.1.
declare -A NETWORK=([clients]=192.0.2 [raft]=198.51.100 [storage]=203.0.113)
SERVER=${NETWORK[storage]}.1
MOUNT=/srv/shared

await() { # WHAT COMMAND...
  local what=$1 end=$((SECONDS + 300)) said=$LAB/await.$BASHPID
  shift
  until "$@" >"$said" 2>&1; do
    ((SECONDS < end)) || { echo "lab: no $what after five minutes: $(tail -n 5 "$said")" >&2; return 1; }
    sleep 0.2
  done
}

# The Nth block of commands in a page of the manual: N [PAGE]
page_commands() { awk -v n="$1" '/^ *```/ {fences++; next} fences == 2 * n - 1 {sub(/^ +/, ""); print}' "$here/../../../docs/operations/${2:-cephfs-setup}.md"; }

is_device() { [[ $STORAGE == @(lun|drbd|loop) ]]; }
is_managed() { [[ $STORAGE == ceph-* && -z ${FSTAB:-} ]]; }

case $STORAGE in
  ceph-fuse) . "$here/namespace.sh" && . "$here/ceph.sh" ;;
  glusterfs) . "$here/namespace.sh" && . "$here/glusterfs.sh" ;;
  ceph-kernel) . "$here/qemu.sh" && . "$here/ceph.sh" ;;
  nfs) . "$here/qemu.sh" && . "$here/nfs.sh" ;;
  lun | drbd | loop) . "$here/namespace.sh" ;;
esac

link_of() { echo "${1:0:4}$2"; }
disconnect() { local network=$1 n; shift; for n; do ip link set "$(link_of "$network" "$n")" nomaster; done; }
unplug() { local network; for network in "${!NETWORK[@]}"; do disconnect "$network" "$1"; done; }
plug() {
  local network n
  for network in "${!NETWORK[@]}"; do
    for n in "$@"; do ! is_on "$n" || ip link set "$(link_of "$network" "$n")" master "$network" up; done
  done
}

# Starts the node without systemd.
write_starter() {
  cat >"$LAB/start-node" <<END
#!/bin/sh
[ -n "\${1:-}" ] || exec setsid -f "\$0" inside </dev/null >>/var/lib/node.log 2>&1
echo \$\$ >/run/holdfast.pid
# As systemd does, wait for a killed node whose threads hang in its mount: it still has the ports.
while ps -o stat= -C holdfast 2>/dev/null | grep -q '^Z.*l'; do sleep 0.2; done
exec holdfast serve
END
  chmod +x "$LAB/start-node"
}

# What is on a machine's disk after its installation.
install_machine() {
  local n=$1 etc=$LAB/m$1/etc
  mkdir -p "$etc/holdfast"
  cat >"$etc/holdfast/holdfast.toml" <<END
name = "fs$n"
data_dir = "/var/lib/holdfast"
[listen]
smb = ["${NETWORK[clients]}.1$n:445"]
mapper = "${NETWORK[clients]}.1$n:135"
witness = "${NETWORK[clients]}.1$n:13501"
admin = "${NETWORK[clients]}.1$n:8450"
raft = "${NETWORK[raft]}.1$n:7450"
[smb]
announce = false
[takeover]
lease_ms = $LEASE_MS
quarantine_s = 0
END
  install_client "$n" "$etc"
}

prepare_machine() { at "$1" "mkdir -p $MOUNT /run/bin && ln -sf '$HOLDFAST' /run/bin/holdfast"; }
boot() {
  power_on "$1"
  plug "$1"
  prepare_machine "$1"
  is_managed || at "$1" "mount $MOUNT"
}

status() { at "$1" "holdfast status --json 2>/dev/null || true"; }
serves() { status "$1" | jq -en 'input | .serving and all(.nodes[]; .state == "up") and (.troubles - [.troubles[] | select(.trouble == "standby" and $caches != "")]) == []' --arg caches "${DEFAULT_OPTIONS:-}"; }
sole_server() {
  status 1 | jq -en 'input | select([.troubles[].trouble] == ["standby", "standby"]) | 6 - ([.troubles[].node] | add)' >"$LAB/server"
}
blocks_files() { status $(($1 % 3 + 1)) | jq -en "input | .nodes[] | select(.id == $1) | .fence_failure"; }
runs() { at "$1" 'read pid </run/holdfast.pid && read _ _ state _ </proc/$pid/stat && [ $state != Z ]' 2>/dev/null; }

crash() { at "$1" 'read pid </run/holdfast.pid && kill -9 $pid'; }
# The machine's own processes are the only ones that it sees.
crash_with_mount() { at "$1" 'kill -9 -1'; }
node_log() { at "$1" 'cat /var/lib/node.log'; }

restart_if_dead() {
  # A node mounts CephFS again by itself.
  [[ $STORAGE == ceph-* ]] || runs "$1" || at "$1" "stat -f $MOUNT >/dev/null 2>&1 || { umount -l $MOUNT && mount $MOUNT; }"
  runs "$1" || at "$1" "$LAB/start-node"
}

form_cluster() {
  local n token
  write_starter
  at 1 "echo '$PASSWORD' | holdfast init --net-name FILES --user '$USER_NAME' --password-stdin"
  at 1 "$LAB/start-node"
  await "first node" serves 1
  [ "$FENCE" = auto ] || at 1 "holdfast cluster set fence-timeout-ms=$FENCE_TIMEOUT_MS"
  # The other nodes join later, and must mount by themselves.
  ! is_managed || add_storage
  at 1 "mkdir -m 777 $MOUNT/share"
  for n in 2 3; do
    token=$(at 1 "holdfast token")
    at "$n" "echo $token | holdfast join --token-stdin && $LAB/start-node"
    await "node $n" serves "$n"
    await "mount at node $n" at "$n" "test -d $MOUNT/share"
  done
}

up() {
  local network n
  ip link set lo up
  for network in "${!NETWORK[@]}"; do
    ip link add "$network" address 02:00:00:00:00:01 up type bridge
    # A bridge without a port has no carrier.
    ip link add "$(link_of "$network" 0)" master "$network" up type veth peer "$(link_of "$network" 00)"
    ip link set "$(link_of "$network" 00)" up
    [ "$network" = raft ] || ip address add "${NETWORK[$network]}.1/24" dev "$network"
  done
  start_server
  for n in 1 2 3; do install_machine "$n"; done
  for n in 1 2 3; do boot "$n" & done
  for n in 1 2 3; do wait -n; done
  ! is_device || { up_with_device; return; }
  form_cluster
  [ "$FENCE" = auto ] || at 1 "holdfast cluster set fence=$FENCE fence-timeout-ms=$FENCE_TIMEOUT_MS"
  [ -z "${LAYOUT:-}" ] || at 1 "setfattr -n ceph.dir.layout -v '$LAYOUT' $MOUNT/share"
  if [ -n "${DEFAULT_OPTIONS:-}" ]; then
    at 1 "holdfast share add share=$MOUNT/share,ca --force"
    await "sole server" sole_server
    return
  fi
  at 1 "holdfast share add share=$MOUNT/share,ca" >&2
  [[ $FENCE != auto || $STORAGE != ceph-* ]] || at 1 "holdfast cluster show | grep -x '  fence=ceph'"
  for n in 1 2 3; do await "share at node $n" at "$n" "test -e $MOUNT/share/.holdfast-volume.node.$n/probe"; done
}

# Runs the command that `status` names for a machine, if it names one. A node first gets 25 s to
# recover by itself.
follow_advice() {
  local command
  command=$(status "$1" | jq -r '.attention[]?' | sed -n "s/.* On fs$1, run: //p")
  [ -z "$command" ] || ((SECONDS < operator_at)) || { echo "$command" >>"$LAB/advice" && at "$1" "$command"; }
  # Installed nodes have the default quarantine, which a series of faults sets off.
  [ -z "${PACKAGE:-}" ] || [[ $(status "$1") != *node_quarantined* ]] || at "$1" "holdfast node undrain $1"
  serves "$1" && at "$1" "timeout 10 ls $MOUNT/share"
}

start() {
  is_on "$1" || boot "$1" >&2
  restart_if_dead "$1"
}

add_plain_share() {
  local n
  at 1 "test -e $MOUNT/$1 || { mkdir -m 777 $MOUNT/$1 && holdfast share add $1=$MOUNT/$1; }"
  for n in 1 2 3; do await "share at node $n" serves "$n"; done
}

recover() {
  local n operator_at
  : >"$LAB/advice"
  plug 1 2 3
  start "$1"
  operator_at=$((SECONDS + 25))
  for n in "$1" 1 2 3; do await "recovery of node $n" follow_advice "$n"; done
  cat "$LAB/advice"
}

[ -z "${PACKAGE:-}" ] || . "$here/installed.sh"
! is_device || . "$here/device.sh"

verb=$1
shift
case $verb in
  up) up ;;
  at) at "$@" ;;
  crash) crash "$1" ;;
  crash-mount) crash_with_mount "$1" ;;
  crash-stuck) at "$1" 'pkill -STOP -x ceph-fuse && sleep 0.3' && crash "$1" ;;
  power-off) unplug "$1" && power_off "$1" ;;
  freeze) unplug "$1" && freeze "$1" ;;
  thaw) thaw "$1" && plug "$1" ;;
  cut) disconnect "$@" ;;
  switch-off) for n in 1 2 3; do unplug "$n"; done ;;
  plug) plug ${1:-1 2 3} ;;
  # The pause lets a write get stuck on its way to the storage.
  isolate) disconnect storage "$1" && sleep 0.5 && unplug "$1" ;;
  start) start "$1" ;;
  kill-mds) kill_mds ;;
  start-mds) start_mds ;;
  mds-active-at) last_active_mds | cut -d' ' -f1 ;;
  pause | unpause) ceph osd "$verb" ;;
  stop-osd) signal_osd STOP ;;
  continue-osd) signal_osd CONT ;;
  cut-osd | break-mtu | repair-network | break-fence | repair-fence | restore-fence | clear-blocklist | restart-site | ceph) "${verb//-/_}" "$@" ;;
  rotate-keys | cut-site-power | host-mds | life) "${verb//-/_}" "$@" ;;
  make-shrunk-file | second-fault | await-journal | await-merges | compare-freshly) "${verb//-/_}" "$@" ;;
  lengthen-recovery-queue | deny-journal | end-recovery-queue) "${verb//-/_}" "$@" ;;
  make-guest-image | run-guest | await-guest-round | stop-guest | check-guest-image) "${verb//-/_}" "$@" ;;
  stop-mount) at "$1" 'pkill -STOP -x ceph-fuse || true' ;;
  continue-mount) at "$1" 'pkill -CONT -x ceph-fuse || true' ;;
  await-finding) await "finding" expect_text "$1" status 1 ;;
  sole-server) await "sole server" sole_server && cat "$LAB/server" ;;
  await-blocked) await "blocked file" blocks_files "$1" ;;
  confirm-dead) await "confirmed death" at $(($1 % 3 + 1)) "holdfast node confirm-dead $1 --yes" ;;
  expect-no-direct-writes) [ "$STORAGE" != ceph-fuse ] || expect_no_direct_writes "$1" ;;
  check) "check_$1" ;;
  fault | repair | step-times) "${verb//-/_}" "$@" ;;
  add-plain-share) add_plain_share "$1" ;;
  all-serve) for n in 1 2 3; do await "service at node $n" serves "$n"; done ;;
  is-leader) status "$(is_device && echo 3 || echo "$1")" | jq ".leader == $1" ;;
  sessions) for n in 1 2 3; do at "$n" "getfattr --absolute-names --only-values -n ceph.client_id $MOUNT 2>&1; echo"; done ;;
  restart-server) restart_server ;;
  recover) recover "$1" ;;
  fenced) for n in 1 2 3; do node_log "$n"; done | grep -cE 'node fenced|CephFS sessions? evicted' || true ;;
  journals) for n in 1 2 3; do ! answers "$n" || node_log "$n"; done | grep -c 'served from a failover journal' || true ;;
  keep-logs) mkdir -p "$1" && for n in 1 2 3; do ! answers "$n" || node_log "$n" >"$1/node-$n.log"; done ;;
  log) node_log "$1" | tail -n "${LOG_LINES:-25}" ;;
  *) sed -n '2,/^set /s/^# \?//p' "$0" >&2 && exit 64 ;;
esac
