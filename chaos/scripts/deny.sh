#!/bin/bash
# Compares what the program is made of with .deny.toml: licences, sources, wildcards. `deny.sh advisories`: also known vulnerabilities,
# which are asked for on the network (with CARGO_NET_OFFLINE=true: in the copy under ~/.cargo/advisory-dbs).
# Installs cargo-deny beside the builds where it is missing.
set -euo pipefail
cd "$(dirname "$0")/../.."
PATH=$PATH:$CARGO_TARGET_DIR/tools/bin
command -v cargo-deny >/dev/null || {
  echo "deny: compiling cargo-deny, once" >&2
  CARGO_TARGET_DIR=$CARGO_TARGET_DIR/tools/target CARGO_PROFILE_DEV_DEBUG=false \
    cargo install --quiet --debug --locked --root "$CARGO_TARGET_DIR/tools" cargo-deny || {
    echo "deny: cargo-deny cannot be installed here (above): licences and sources were not compared" >&2
    exit 69
  }
  rm -rf "$CARGO_TARGET_DIR/tools/target"
}
offline=()
[ "${CARGO_NET_OFFLINE:-}" != true ] || offline=(--offline)
# Several versions of one crate are listed by `cargo tree --duplicates`; they come from dependencies.
exec cargo deny "${offline[@]}" --log-level error check --hide-inclusion-graph --allow duplicate licenses bans sources "$@"
