#!/bin/bash
# In the guest: `qemu.sh STEP`. /run/a and /run/b are two mounts of a share for QEMU, as two hosts would have them.
set -Eeuo pipefail
trap 'echo "line $LINENO failed: $BASH_COMMAND"; grep -av "(qemu)" /run/*.out | tail; dmesg | tail -3' ERR

io() { qemu-io -f qcow2 -t none "${@:2}" "/run/$1/image" >/run/io.out 2>&1 && ! grep -qi failed /run/io.out; }
is_refused() { ! io "$1" -c 'write 0 512' && grep -q 'Failed to get.*lock' /run/io.out; }
# `start HOST OPTIONS...`: a virtual machine with the image, and its monitor on a pipe.
start() {
  rm -f "/run/$1.in" && mkfifo "/run/$1.in"
  qemu-system-x86_64 -m 8 -nodefaults -display none -monitor stdio "${@:2}" \
    -drive "file=/run/$1/image,format=qcow2,if=virtio,id=disk,cache=none" <>"/run/$1.in" >"/run/$1.out" 2>&1 &
  echo $! >"/run/$1.pid"
}
# `ask HOST COMMAND PATTERN`: gives the monitor a command, and waits until its output matches.
ask() {
  local lines end=$((SECONDS + 300))
  lines=$(wc -l <"/run/$1.out")
  echo "$2" >"/run/$1.in"
  until tail -n +$((lines + 1)) "/run/$1.out" | grep -aqE "$3"; do
    ((SECONDS < end)) && [ -d "/proc/$(<"/run/$1.pid")" ] || return
    sleep 0.2
  done
}

step_create() {
  qemu-img create -q -f qcow2 /run/a/image 64M
  qemu-img create -q -f raw /run/a/raw 1M
  qemu-io -f raw -t none -c 'write -P 1 0 512' -c 'read -P 1 0 512' /run/a/raw | grep -c '512/512' | grep -qx 2
  start a
  ask a 'qemu-io disk "write -P 1 0 64k"' 'wrote 65536'
  qemu-img info -U /run/b/image >/dev/null
  ask a 'qemu-io disk "write -P 2 0 64k"' 'wrote 65536'
  is_refused b
  echo "images are created and written; a second writer is refused"
}

step_migrate() {
  start b -incoming unix:/run/migration
  ask b 'info status' inmigrate
  ask a 'migrate -d unix:/run/migration' migration
  until ask b 'info status' 'VM status' && grep -aq 'status: running' /run/b.out; do [ -d "/proc/$(</run/b.pid)" ]; done
  ask b 'qemu-io disk "write -P 3 64k 64k"' 'wrote 65536'
  echo quit >/run/a.in
  while [ -e "/proc/$(</run/a.pid)/fd/0" ]; do sleep 0.2; done
  is_refused a
  is_refused b
  is_refused a
  echo "a running machine has moved to another host; a second writer there is refused, too"
}

# Host b is cut off.
step_take_over() {
  until io a -c 'read -P 2 0 64k' -c 'read -P 3 64k 64k' -c 'write -P 4 64k 64k'; do ((SECONDS < 300)); done
  echo "the image of a dead host is opened elsewhere after $SECONDS s"
}

# Host b is back.
step_come_back() {
  ask b 'qemu-io disk "write -P 5 64k 64k"' 'write failed|wrote'
  grep -aq 'write failed' /run/b.out
  kill -9 "$(</run/b.pid)"
  io a -c 'read -P 4 64k 64k'
  qemu-img check -q /run/a/image
  echo "the host that comes back cannot write to it"
}

"step_$1"
