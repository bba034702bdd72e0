#!/bin/bash
# Runs in the guest of rdma.sh. Checks: fragments, transfers, calls, compression, failover.
export PATH=/usr/sbin:/usr/bin HOME=/run LC_ALL=C.UTF-8
here=$(dirname "$0") PASSWORD=Rdma-only-1 FLOATING=192.0.2.100
mount -t proc proc /proc && mount -t sysfs sys /sys && mount -t devtmpfs dev /dev && mount -t tmpfs run /run
ln -sfn /proc/self/fd /dev/fd
declare -A pid

at() { /run/holdfast "${@:2}" --config "/run/$1.toml"; }
until_so() {
  local end=$((SECONDS + 240))
  until "$@" >/dev/null 2>&1; do
    ((SECONDS < end)) || { echo "not so after four minutes: $*"; return 1; }
    sleep 0.5
  done
}
serve() {
  /run/holdfast serve --config "/run/$1.toml" >>"/run/$1.log" 2>&1 &
  pid[$1]=$!
  at "$1" status --wait 240 >/dev/null 2>&1
}
# On a busy host, the emulated guest can miss the 3 s that a member allows for the TLS handshake. That is exit code 69.
join_cluster() {
  local code
  for _ in 1 2 3 4 5; do
    at 1 token | at "$1" join --token-stdin >/dev/null && return || code=$?
    ((code == 69)) || break
  done
  return "$code"
}
listens() { rdma resource show cm_id | grep -q "LISTEN.*$1:445"; }
mount_at() { mount -t cifs "//$1/vms" /run/mnt -o "username=ann,password=$PASSWORD,$2"; }

start_cluster() {
  modprobe -a dummy rdma_rxe rdma_ucm cifs
  ip link set lo up && ip link add roce0 mtu 9000 up type dummy
  for node in 1 2 3; do ip address add "192.0.2.1$node/24" dev roce0; done
  rdma link add rxe0 type rxe netdev roce0
  mkdir -m 777 /run/mnt /run/vms && cp "$here/holdfast" /run/
  for node in 1 2 3; do
    cat >"/run/$node.toml" <<END
name = "node-$node"
data_dir = "/run/data-$node"
listen = { smb = ["192.0.2.1$node:445"], mapper = "192.0.2.1$node:135", witness = "192.0.2.1$node:13501", admin = "192.0.2.1$node:8450", raft = "192.0.2.1$node:7450" }
smb = { announce = false, direct = true }
takeover = { lease_ms = 20000 }
silence = { connection_ms = 60000 }
END
    if ((node == 1)); then
      at 1 init --net-name FILES --user ann --password-stdin --share vms=/run/vms,ca <<<"$PASSWORD" >/dev/null
    else
      join_cluster "$node"
    fi
    serve "$node"
  done
  until_so listens 192.0.2.11
  echo "Linux $(uname -r) against three nodes; $(at 1 doctor | grep -o 'SMB Direct can use.*' | head -n 1)"
}

# Sizes on both sides of one packet, of where Linux begins with transfers, and of one request.
copies() {
  local size
  mount_at 192.0.2.11 "rdma,cache=none,$1"
  for size in 1 1341 4095 4097 1100001; do
    head -c $size /dev/urandom >/run/sent
    dd if=/run/sent of=/run/mnt/file bs=4M status=none && cmp /run/sent /run/vms/file
    dd if=/run/mnt/file bs=4M status=none | cmp - /run/sent
  done
  ls /run/mnt | grep -qx file && at 1 sessions | grep -q 'channels 1 rdma'
  umount /run/mnt
}

check_fragments() {
  local options
  for options in vers=3.1.1 vers=3.1.1,seal,rsize=65536,wsize=65536; do
    copies "$options"
    echo "fragments    $options"
  done
}

# The number of SENDs tells transfers from fragments, which need over 780 for each MiB.
check_transfers() {
  local options before
  sent() { rdma statistic show link rxe0/1 | grep -o 'rdma_sends [0-9]*' | cut -d' ' -f2; }
  at 1 cluster set signing=offered encryption=offered >/dev/null
  for options in vers=3.1.1 vers=3.0; do
    before=$(sent)
    copies "$options"
    echo "transfers    $options: 2 MiB with $(($(sent) - before)) SENDs"
    (($(sent) - before < 1000))
  done
}

# The node's calls for each MiB that travels by RDMA. `read` and `write` include wake-ups and Raft.
check_calls() {
  local way tracer
  at 1 cluster set signing=offered encryption=offered >/dev/null
  mount_at 192.0.2.11 vers=3.1.1,rdma,cache=none
  for way in "if=/dev/zero of=/run/mnt/file" "if=/run/mnt/file of=/dev/null"; do
    strace -f -c -U calls,name -o /run/calls -p "${pid[1]}" 2>/run/attached &
    tracer=$!
    until_so grep -q attached /run/attached
    dd $way bs=1M count=16 status=none
    kill -TERM "$tracer" && wait "$tracer" || true
    rm /run/attached
    echo "calls        $way:$(awk '$2 ~ /^(ioctl|read|write|pread|pwrite)/ {printf " %s %.1f", $2, $1 / 16}' /run/calls)"
  done
  umount /run/mnt
}

check_compression() {
  local before sent size
  at 1 cluster set encryption=offered >/dev/null
  at 1 share set vms compress=on >/dev/null
  seq -f 'line %06g of a text that repeats itself, repeats itself' 30000 >/run/sent
  mount_at 192.0.2.11 vers=3.1.1,sign,compress
  before=$(</sys/class/net/lo/statistics/tx_bytes)
  dd if=/run/sent of=/run/mnt/text bs=1M conv=fsync status=none
  sent=$(($(</sys/class/net/lo/statistics/tx_bytes) - before)) size=$(stat -c %s /run/sent)
  umount /run/mnt
  cmp /run/sent /run/vms/text
  echo "compression  $size bytes written with $sent on the wire"
  ((sent < size / 2))
}

# One handle writes numbered blocks of 8 KiB to a floating IP, whose node is killed.
check_failover() {
  local holder blocks writer
  at 1 ip add "$FLOATING/24" >/dev/null
  until_so listens "$FLOATING"
  mount_at "$FLOATING" vers=3.1.1,rdma,hard,persistenthandles,nostrictsync,closetimeo=0,cache=none
  numbered() { local n; for ((n = 1; n <= $1; n++)); do [ ! -e "$2" ] || break; printf '%8191d\n' $n; done; echo $((n - 1)) >/run/count; }
  numbered 100000 /run/stop | dd of=/run/mnt/disk bs=8K iflag=fullblock status=none &
  writer=$!
  has_grown() { (($(stat -c %s /run/vms/disk) > (blocks + 20) * 8192)); }
  for holder in 1 2 3; do
    if rdma resource show cm_id | grep -q "LISTEN.* pid ${pid[$holder]} .*$FLOATING:445"; then break; fi
  done
  blocks=0 && until_so has_grown
  kill -9 "${pid[$holder]}" && wait "${pid[$holder]}" 2>/dev/null || true
  blocks=$(($(stat -c %s /run/vms/disk) / 8192)) && until_so has_grown
  at $((holder % 3 + 1)) sessions | grep -q 'channels 1 rdma'
  touch /run/stop && wait "$writer"
  numbered "$(</run/count)" /run/never | cmp - /run/vms/disk
  echo "failover     $(</run/count) blocks over the kill of node $holder after $blocks, none lost, no error"
}

(
  set -e
  trap 'echo "failed at line $LINENO: $BASH_COMMAND"; tail -n 8 /run/?.log; dmesg | tail -n 8' ERR
  set -E
  start_cluster
  (($#)) || set -- fragments transfers calls compression failover
  for check; do "check_$check"; done
  echo "all held"
)
