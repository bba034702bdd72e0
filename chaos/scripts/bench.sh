#!/bin/bash
# Installs the peers of the bench where they are missing, builds what it runs, and runs it. A peer that cannot be had is a row that says so.
set -uo pipefail
cd "$(dirname "$0")/../.."
# smbd, for the rows beside it.
chaos/scripts/setup.sh tests || echo "bench: smbd cannot be installed here; its rows will say that it is absent" >&2
# As it is installed, and as the peers are: optimised.
cargo build --release --features holdfast/jemalloc || exit
chaos=$CARGO_TARGET_DIR/release/chaos
if [[ ${1:-} =~ ^(disks|jobs|clients|breadth|accounts)$ ]]; then
  chaos/scripts/setup.sh machines && exec "chaos/scripts/$1.sh" "$chaos" "${@:2}"
  exit
fi
if [[ " $* " == *" --failover-storage "* ]]; then
  exec chaos/scripts/with-unused-fence.sh "$chaos" bench "$@"
fi
exec "$chaos" bench "$@"
