# Sourced by lab.sh after namespace.sh: a machine is a bare Debian that systemd boots in a container, with one network. It is
# set up with the commands of docs/operations/cephfs-setup.md, which are read from that page. The packaged unit runs its node.

NETWORK=([clients]=${NETWORK[clients]} [storage]=${NETWORK[storage]})

at() {
  nsenter --target "$(first_process "$1")" --net --mount --pid --uts --ipc --root --wd \
    env -i PATH="$PATH" HOME=/root LC_ALL=C.UTF-8 DEBIAN_FRONTEND=noninteractive sh -ec "cd /root; $2"
}

systemd_below() { pgrep -x -P "$(pgrep -P "$1")" systemd 2>/dev/null; }

power_on() {
  local n=$1 disk=$LAB/m$1 groups group container pid
  mkdir -p "$disk"/{upper,work,root}
  # Its systemd gets a control group of its own. Those of earlier labs are empty, and are removed here.
  groups=$(findmnt -n -t cgroup2 -o TARGET | sed -n 1p)$(sed -n 's/^0:://p' /proc/self/cgroup)/holdfast-lab
  find "$groups" -mindepth 1 -depth -type d -mmin +10 -delete 2>/dev/null || true
  mkdir -p "$groups" && group=$(mktemp -d "$groups/fs$n.XXXXXX")
  (
    export DEBIAN=$("$here/debian.sh")
    echo $BASHPID >"$group/cgroup.procs"
    exec setsid unshare --cgroup --pid --fork --mount-proc --propagation private bash -ec '
      mount -t tmpfs tmpfs /run && mount -t tmpfs tmpfs /sys/fs/cgroup && mount -t cgroup2 none /sys/fs/cgroup
      mount -t overlay -o "lowerdir=$DEBIAN,upperdir=$0/upper,workdir=$0/work" root "$0/root"
      exec systemd-nspawn --quiet --boot --directory "$0/root" --machine "$1" --register=no --keep-unit --private-network \
        --link-journal=no --console=read-only --bind /dev/fuse ${SHARED:+--bind "$SHARED:/srv/shared"}' "$disk" "fs$n"
  ) </dev/null >>"$disk/console" 2>&1 &
  container=$!
  disown
  await "machine $n" systemd_below "$container"
  pid=$(systemd_below "$container")
  echo "$pid" >"$disk/pid"
  ip link add "$(link_of clients "$n")" type veth peer eth0 netns "$pid" address "02:00:00:00:01:0$n"
}

plug() {
  local n
  [ -n "${WITHOUT_CEPH:-}" ] || ip rule delete pref 1 2>/dev/null || true
  for n in "$@"; do ! is_on "$n" || ip link set "$(link_of clients "$n")" master clients up; done
}
unplug() { disconnect clients "$1"; }

install_machine() {
  local etc=$LAB/m$1/upper/etc
  mkdir -p "$etc"/systemd/{network,system/multi-user.target.wants} "$LAB/m$1/upper/root"
  echo "fs$1" >"$etc/hostname"
  printf '[Match]\nName=eth0\n[Network]\nAddress=%s.1%s/24\nGateway=%s.1\nLinkLocalAddressing=no\n' \
    "${NETWORK[clients]}" "$1" "${NETWORK[clients]}" >"$etc/systemd/network/eth0.network"
  ln -s /lib/systemd/system/systemd-networkd.service "$etc/systemd/system/multi-user.target.wants/"
  cp "$PACKAGE" "$LAB/m$1/upper/root/"
}

boot() {
  power_on "$1"
  plug "$1"
  await "network of machine $1" at "$1" "ip route | grep -q default"
}

# Prints a script for expect: SPAWN-COMMAND POSITION-OF-THE-FIRST-QUESTION
dialogue() {
  printf '%s\n' "set timeout 300; set first $2" "$1"
  cat <<'END'
foreach {question answer} [lrange $argv $first end] {
  expect -re "$question\[^\n\]*: $" { send -- "$answer\r" } default { exit 1 }
}
expect eof
exit [lindex [wait] 3]
END
}

# Runs a command at a terminal of machine N, and answers its questions: N COMMAND QUESTION ANSWER...
answer() {
  dialogue 'spawn -noecho [lindex $argv 0] at [lindex $argv 1] [lindex $argv 2]' 3 |
    expect -f - "$here/lab.sh" "$@" | stdbuf -o0 tr -d '\r'
}

# A domain controller with DNS, whose domain stands for the page's example.com.
start_domain() {
  local address=${NETWORK[clients]}.1 n
  (cd "$LAB" && "$here/../domain.sh" "$address" "$PASSWORD" dns && samba-tool group add 'Hyper-V Hosts' --configfile=dc/etc/smb.conf) >"$LAB/dc.out" 2>&1
  setsid -f samba --foreground --model=single --configfile="$LAB/dc/etc/smb.conf" </dev/null >>"$LAB/dc.out" 2>&1
  for n in 1 2 3; do at "$n" "rm -f /etc/resolv.conf && echo nameserver $address >/etc/resolv.conf"; done
}
in_domain() { sed 's/example.com/hold.test/; s/EXAMPLE/HOLD/'; }

form_cluster() {
  local n token victim
  for n in 1 2 3; do at "$n" "yes | $(page_commands 1)" & done
  for n in 1 2 3; do wait -n; done
  start_domain
  answer 1 "$(page_commands 2)" 'Name of the new cluster' FILES administrator "$USER_NAME" \
    Password "$PASSWORD" Repeat "$PASSWORD" 'first share' '' | tee "$LAB/setup.out"
  token=$(tail -n 1 "$LAB/setup.out")
  answer 2 "$(page_commands 3)" token "$token"
  answer 3 "$(page_commands 3)" token "$(at 1 'holdfast token')"
  # The lab has no SSH server.
  tar -c -C "$C/admin" . | at 1 "tar -x --no-overwrite-dir"
  at 1 "$(page_commands 4 | grep -v ^scp)"
  at 2 '! grep holdfast.service /proc/$(pidof ceph-fuse)/cgroup'
  answer 1 "$(page_commands 5 | in_domain)" '[Pp]assword' "$PASSWORD" >&2
  at 1 "$(page_commands 6 | in_domain)" 2>&1 | tee "$LAB/share.out" >&2
  grep -qF "$(page_commands 7)" "$LAB/share.out"
  at 1 "mkdir -m 777 $MOUNT/share"
  at 3 "holdfast doctor" >&2
  answer 1 "$(page_commands 8 | sed "s/ann/$USER_NAME/")" '[Pp]assword' "$PASSWORD" >"$LAB/drill.out" &
  await "writer of the drill" grep 'fail node' "$LAB/drill.out"
  victim=$(sed -n 's/.*fail node [0-9]* (fs\([0-9]\)).*/\1/p' "$LAB/drill.out")
  unplug "$victim" && power_off "$victim"
  wait $! || { cat "$LAB/drill.out" >&2 && return 1; }
  recover "$victim"
  at 1 "holdfast failovers --acknowledge"
}

# systemd stops each node before its mount. The machines boot again while Ceph is unreachable.
restart_site() {
  local n began=$EPOCHSECONDS
  for n in 1 2 3; do at "$n" 'systemctl --no-block poweroff'; done
  for n in 1 2 3; do
    await "shutdown of machine $n" test ! -e "/proc/$(first_process "$n")/exe"
    power_off "$n"
  done
  ip rule add pref 1 from "$SERVER" to "${NETWORK[clients]}.0/24" blackhole
  for n in 1 2 3; do WITHOUT_CEPH=1 boot "$n"; done
  for n in 1 2 3; do at "$n" "! journalctl --boot -1 --since @$began --identifier systemd | grep -E 'timed out|Failed (with|unmounting).*(result|$MOUNT)'" >&2; done
  await "finding about the mount" expect_text storage_not_mounted status 1
}

crash() { at "$1" 'systemctl kill --kill-whom=main --signal=KILL holdfast'; }
crash_with_mount() { at "$1" 'kill -9 $(systemctl show --property MainPID --value holdfast) $(pidof ceph-fuse)'; }
# systemd does that.
restart_if_dead() { :; }
node_log() { at "$1" 'journalctl --unit holdfast --output cat'; }
