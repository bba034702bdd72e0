#!/bin/bash
# Every fault on every shared file system, and the series behind docs/figures.md. With arguments: that one run of `chaos machines`.
set -euo pipefail
cd "$(dirname "$0")/../../.."
# Optimised: emulated guests cannot carry the build of the tests.
chaos=$CARGO_TARGET_DIR/optimised/chaos
. chaos/scripts/machines/runs.sh
if (($#)); then
  machines "$chaos" "$@"
  exit
fi
failed=0
run() { echo "== $*" && machines "$chaos" "$@" || failed=1; }
package=$(chaos/scripts/package.sh | sed -n 1p)
each_run "$package"
each_long_run "$package"
exit "$failed"
