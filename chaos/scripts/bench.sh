#!/bin/bash
# Installs the peers of the bench where they are missing, builds what it runs, and runs it. A peer that cannot be had is a row that says so.
set -uo pipefail
cd "$(dirname "$0")/../.."
if ! command -v etcd >/dev/null && command -v apt-get >/dev/null; then
  echo "bench: installing etcd-server" >&2
  chaos/scripts/apt-install.sh etcd-server ||
    echo "bench: etcd-server cannot be installed here; its rows will say that it is absent" >&2
fi
# smbd, for the rows beside it.
chaos/scripts/setup.sh tests || echo "bench: smbd cannot be installed here; its rows will say that it is absent" >&2
# As it is installed, and as the peers are: optimised.
cargo build --release --features chaos/etcd,holdfast/jemalloc || exit
chaos=$CARGO_TARGET_DIR/release/chaos
if [[ ${1:-} =~ ^(disks|jobs|clients)$ ]]; then
  chaos/scripts/setup.sh machines && exec "chaos/scripts/$1.sh" "$chaos" "${@:2}"
  exit
fi
[ "${1:-}" = cephfs ] || exec "$chaos" bench "$@"
# On one ceph-fuse mount of the lab, whose own nodes are ended first.
shift
exec "$chaos" machines --fstab --exec "for n in 1 2 3; do \$LAB_SH crash \$n; done
  \$LAB_SH at 1 \"$chaos bench --shares-on /srv/shared --mds-socket \$LAB/ceph/run/mds.a.asok ${*:---only rows,files,names}\""
