#!/bin/bash
# `released-package.sh COMMIT`: builds the Debian package of a released version, once, and prints where it is. Its program is
# that of released.sh, which is not optimised. Needs the cargo-deb that package.sh installs.
set -euo pipefail
cd "$(dirname "$0")/../.."
PATH=$PATH:$CARGO_TARGET_DIR/tools/bin
program=$(chaos/scripts/released.sh "${1:?name the commit of a release}")
if [ ! -f "$program.deb" ]; then
  source=$(mktemp -d)
  trap 'rm -rf "$source"' EXIT
  git archive "$1" | tar -x -C "$source"
  cd "$source"
  install -D -s "$program" target/release/holdfast
  "$program" manual target/release/manual >&2
  CARGO_TARGET_DIR=$source/target cargo deb --quiet --fast -p holdfast --no-build --no-strip --output "$source/released.deb" >&2
  mv released.deb "$program.deb"
fi
echo "$program.deb"
