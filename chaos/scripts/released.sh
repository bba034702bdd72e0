#!/bin/bash
# Compiles the program of a released version from the history, once, and prints where it is. `released.sh [COMMIT]`; default: the first release.
set -euo pipefail
cd "$(dirname "$0")/../.."
commit=$(git rev-parse --verify --quiet "${1:-fd6b848}^{commit}") || {
  echo "released: the history has no ${1:-fd6b848}: clone the project whole (git fetch --unshallow), or name another commit" >&2
  exit 66
}
program=$CARGO_TARGET_DIR/released/${commit:0:12}/holdfast
mkdir -p "$CARGO_TARGET_DIR/released"
# One build at a time, because they share a directory. The one before may have been of this release.
[ -x "$program" ] || { exec 9>"$CARGO_TARGET_DIR/released/lock" && flock 9; }
if [ ! -x "$program" ]; then
  source=$(mktemp -d)
  trap 'rm -rf "$source"' EXIT
  # Cargo tells crates of one name apart by their dates only. With new dates, those of another release are compiled again.
  git archive "$commit" | tar -x --touch -C "$source"
  echo "released: compiling $(git log -1 --format='%h of %as' "$commit"), once" >&2
  # The releases share their dependencies, apart from today's builds. No speed is measured, so nothing needs optimising.
  build=$CARGO_TARGET_DIR/released/build
  sed -i 's/^opt-level = .*/opt-level = 0/' "$source/Cargo.toml"
  (cd "$source" && CARGO_TARGET_DIR=$build CARGO_INCREMENTAL=0 cargo build --quiet -p holdfast --bin holdfast) >&2
  install -D "$build/debug/holdfast" "$program"
fi
echo "$program"
