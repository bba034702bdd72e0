# Sourced by lab.sh: a machine is an emulated guest with Debian's kernel, this machine's programs (read-only) and a disk.

. "$here/../linux/guest.sh"

# Python takes many seconds to start under emulation; `ceph` runs niced there, or Raft would starve.
FENCE_TIMEOUT_MS=180000

GUEST_MODULES=()

is_on() { [ -e "$LAB/m$1/pid" ]; }
# A frozen guest would never answer.
answers() { is_on "$1" && [[ $(ps -o stat= -p "$(cat "$LAB/m$1/pid")") != T* ]]; }

# A subshell, because each start of a program takes long under emulation.
at() {
  local serial=$LAB/m$1/serial command=${2//\'/\'\\\'\'}
  (
    flock 9
    exec 7>"$serial.in" 8<"$serial.out"
    GUEST=(8 7)
    guest "(eval '$command')" && { [ -z "$said" ] || echo "$said"; }
  ) 9>"$serial.lock"
}

# Its interfaces are eth0 and so on, in the order of the networks: N QEMU-OPTIONS...
start_guest() {
  local n=$1 disk=$LAB/m$1 image network link nics=() drives=() number=0
  image=$(guest_image "${HOLDFAST_LINUX_KERNEL:-}" "${GUEST_MODULES[@]}")
  rm -f "$disk"/serial.{in,out} && mkfifo "$disk"/serial.{in,out}
  for network in "${!NETWORK[@]}"; do
    link=$(link_of "$network" "$n")
    ip link show "$link" >/dev/null 2>&1 || ip tuntap add "$link" mode tap
    nics+=(-nic "tap,ifname=$link,script=no,downscript=no,model=virtio-net-pci,mac=02:00:00:00:0$((number + 1)):0$n")
    number=$((number + 1))
  done
  [ ! -e "$disk/device" ] || drives=(-drive "file=$disk/device,format=raw,if=virtio")
  setsid qemu-system-x86_64 "${GUEST_MACHINE[@]}" -kernel "$image/vmlinuz" -initrd "$image/initrd" \
    -serial "file:$disk/console" -serial "pipe:$disk/serial" -drive "file=$disk/image,format=raw,if=virtio" "${drives[@]}" "${nics[@]}" "${@:2}" \
    </dev/null >>"$disk/qemu.log" 2>&1 &
  echo $! >"$disk/pid"
  disown
  (
    exec 7>"$disk/serial.in" 8<"$disk/serial.out"
    GUEST=(8 7)
    read -r -t 600 <&8 || { echo "lab: machine $n does not start: $(tail -n 3 "$disk/qemu.log" "$disk/console")" >&2; exit 1; }
    guest "export PATH=/run/bin:\$PATH LC_ALL=C.UTF-8 TMPDIR=/var/tmp"
  )
}

power_on() {
  local n=$1 disk=$LAB/m$1 network number=0 configure=
  mkdir -p "$disk/etc"
  [ -e "$disk/image" ] || { truncate -s 4G "$disk/image" && mkfs.ext4 -q -E lazy_itable_init=0,lazy_journal_init=0 "$disk/image"; }
  start_guest "$n"
  for network in "${!NETWORK[@]}"; do
    configure+="ip address flush eth$number && ip address add ${NETWORK[$network]}.1$n/24 dev eth$number && ip link set eth$number up && "
    number=$((number + 1))
  done
  at "$n" "hostname fs$n && $configure mkdir /run/etc /run/work && cp -r $disk/etc/. /run/etc &&
    mount -t overlay -o lowerdir=/etc,upperdir=/run/etc,workdir=/run/work etc /etc && mount /dev/vda /var/lib &&
    mkdir -p /run/bin && printf '#!/bin/sh\nexec nice -n 19 /usr/bin/ceph \"\$@\"\n' >/run/bin/ceph && chmod +x /run/bin/ceph &&
    mount -t tmpfs srv /srv && mount -t tmpfs log /var/log && mount --make-rshared /"
}

power_off() { kill -9 "$(cat "$LAB/m$1/pid")" && rm "$LAB/m$1/pid"; }
freeze() { kill -STOP "$(cat "$LAB/m$1/pid")"; }
thaw() { kill -CONT "$(cat "$LAB/m$1/pid")"; }
