#!/bin/bash
# Every fault on every shared file system, and the series behind docs/figures.md. With arguments: that one run of `chaos machines`.
set -euo pipefail
cd "$(dirname "$0")/../../.."
# Optimised: emulated guests cannot carry the build of the tests.
CARGO_PROFILE_DEV_OPT_LEVEL=2 cargo build -p holdfast -p chaos
chaos=$CARGO_TARGET_DIR/debug/chaos
# The guests' kernel and Debian are fetched here: the lab has no network but its own.
case "$*" in '' | *ceph-kernel* | *nfs*) . chaos/scripts/linux/guest.sh && guest_image >/dev/null ;; esac
case "$*" in '' | *--package*) chaos/scripts/machines/debian.sh >/dev/null ;; esac
(($# == 0)) || exec "$chaos" machines "$@"
failed=0
run() { echo "== $*" && "$chaos" machines "$@" || failed=1; }
run --on ceph-fuse
for lease in 1000 2000; do
  power_loss=(--on ceph-fuse --fault power-loss --lease-ms $lease)
  run "${power_loss[@]}" --runs 9
  for size in 127 900; do run "${power_loss[@]}" --runs 6 --disks 1 --disk-gib $size; done
  run "${power_loss[@]}" --runs 3 --disks 20
done
for on in ceph-fuse glusterfs; do run --on $on --disks 1 --depth 32; done
run --on ceph-fuse --fault freeze --runs 3
for check in remount interrupted_restripe shadow_copy full_load; do run --on ceph-fuse --exec "\$LAB_SH check $check"; done
run --on ceph-fuse --random 3600 --disks 20
run --on ceph-fuse --fault switch --runs 50
run --on ceph-fuse --workload 12
run --on ceph-fuse --quic
run --on ceph-fuse --fence none
run --on glusterfs
run --on ceph-kernel --fence ceph
run --on ceph-kernel --fence none
run --on nfs
for on in ceph-kernel nfs; do run --on $on --speed 1000; done
package=$(chaos/scripts/package.sh | sed -n 1p)
run --package "$package"
run --package "$package" --quic
exit "$failed"
