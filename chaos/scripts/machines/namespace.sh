# Sourced by lab.sh: a machine is a network, mount and process namespace, with an /etc and a /var/lib of its own.

FENCE_TIMEOUT_MS=30000

first_process() { cat "$LAB/m$1/pid" 2>/dev/null; }
is_on() { [ -e "$LAB/m$1/pid" ]; }

at() {
  nsenter --target "$(first_process "$1")" --net --mount --pid env -i PATH="/run/bin:$PATH" HOME=/root LC_ALL=C.UTF-8 sh -c "$2"
}

power_on() {
  local n=$1 disk=$LAB/m$1 network link pid
  mkdir -p "$disk"/{work,lib}
  # Its first process reaps the others, which end with it. It writes down its id as the lab sees it.
  setsid -f unshare --net --mount --pid --fork --propagation private bash -ec '
    read -r pid _ </proc/self/stat
    mount -t proc proc /proc
    cat /proc/sys/kernel/random/uuid >"$0/boot_id" && mount --bind "$0/boot_id" /proc/sys/kernel/random/boot_id
    mount -t overlay -o "lowerdir=/etc,upperdir=$0/etc,workdir=$0/work" etc /etc
    mount --bind "$0/lib" /var/lib
    for place in /run /srv /var/log; do mount -t tmpfs tmpfs $place; done
    mount --make-rshared /
    ip link set lo up
    echo $pid >"$0/pid.new" && mv "$0/pid.new" "$0/pid"
    while :; do sleep 3600 & wait || true; done' "$disk" </dev/null >>"$disk/console" 2>&1
  await "machine $n" is_on "$n"
  pid=$(first_process "$n")
  for network in "${!NETWORK[@]}"; do
    link=$(link_of "$network" "$n")
    ip link add "$link" type veth peer "$network" netns "$pid" address "02:00:00:00:01:0$n"
    at "$n" "ip address add ${NETWORK[$network]}.1$n/24 dev $network && ip link set $network up"
  done
}

power_off() {
  local pid network
  pid=$(first_process "$1")
  [ ! -e "/proc/$pid/exe" ] || kill -9 "$pid"
  rm "$LAB/m$1/pid"
  for network in "${!NETWORK[@]}"; do ip link delete "$(link_of "$network" "$1")" 2>/dev/null || true; done
}

# The machine's own processes are the only ones that it sees.
answers() { is_on "$1"; }
freeze() { at "$1" 'kill -STOP -1'; }
thaw() { at "$1" 'kill -CONT -1'; }
