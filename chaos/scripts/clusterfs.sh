#!/bin/bash
# The cross-node matrix on GlusterFS, bindfs and a plain directory, and the backend's own tests on each file system of this machine.
# Everything runs in namespaces that end with it. Arguments go to `chaos clusterfs`.
set -euo pipefail
cd "$(dirname "$0")/../.."
cargo build --config .cargo/system-tests.toml --features holdfast/jemalloc -p holdfast -p chaos
suites=()
while read -r program; do suites+=(--suite "$program"); done < <(
  cargo test -p smb-backend --no-run --message-format=json-render-diagnostics |
    jq -r 'select(.reason == "compiler-artifact" and .profile.test and .executable != null and .target.kind[0] == "test") | .executable'
)
exec "$CARGO_TARGET_DIR/debug/chaos" clusterfs "${suites[@]}" "$@"
