#!/bin/bash
# `devices.sh [lun] [drbd]`: checks what docs/design/failover-storage.md assumes of persistent reservations and of DRBD,
# on Debian's kernel under QEMU. Target, initiators and both DRBD peers share that guest, which has no network.
# HOLDFAST_LINUX_KERNEL names another kernel metapackage than linux-image-amd64.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
PATH=$PATH:/usr/sbin:/sbin
# shellcheck source=chaos/scripts/linux/guest.sh
. "$here/guest.sh"
(($#)) || set -- lun drbd
for name; do
  [[ $name =~ ^(lun|drbd)$ ]] || { echo "usage: make devices [ARGS='lun drbd']" >&2; exit 64; }
done
image=$(guest_image "${HOLDFAST_LINUX_KERNEL:-}" "${DEVICE_MODULES[@]}")
log=$(mktemp)
finish() {
  (($? == 0)) || tail -n 30 "$log" >&2
  kill -9 "${GUEST_PID:-}" 2>/dev/null || true
  rm -f "$log"
}
trap finish EXIT
GUEST_NETWORK=()
guest_start "$image" "$log"
GUEST_ECHO=1 guest 'uname -sr'
for name; do
  GUEST_ECHO=1 guest "bash -euo pipefail -c '. $here/expect.sh; . $here/$name.sh'"
done
echo "devices: PASSED"
