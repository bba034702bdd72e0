#!/bin/bash
# `semver.sh COMMIT`: compares the libraries' interfaces with those of a released version, and fails if today's break code that was
# written against it, unless the changelog gives the upgrade step. Installs cargo-semver-checks beside the builds where it is missing.
set -euo pipefail
cd "$(dirname "$0")/../.."
# The libraries that the README offers.
LIBRARIES=(raftstore persistence witness dcerpc-rs)

commit=$(git rev-parse --verify --quiet "${1:?name the commit of a release}^{commit}") || {
  echo "semver: the history has no $1: clone the project whole (git fetch --unshallow), or name another commit" >&2
  exit 66
}
tools=$CARGO_TARGET_DIR/tools
PATH=$PATH:$tools/bin
command -v cargo-semver-checks >/dev/null || {
  echo "semver: compiling cargo-semver-checks, once" >&2
  # Its own debug profile optimises all dependencies, which takes far longer than the check.
  CARGO_TARGET_DIR=$tools/target CARGO_PROFILE_DEV_DEBUG=false \
    cargo install --quiet --debug --locked --config 'profile.dev.package."*".opt-level=0' --root "$tools" cargo-semver-checks@0.51.0
  rm -rf "$tools/target"
}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# rustdoc's JSON is unstable. Only rustdoc gets the variable that allows it: build scripts watch it, and all would be compiled again.
printf '#!/bin/sh\nRUSTC_BOOTSTRAP=1 exec rustdoc "$@"\n' >"$work/rustdoc"
chmod +x "$work/rustdoc"

# Describes the libraries of the current directory. Left to itself, the tool would compile the dependencies twice for each library.
describe() { # DIRECTORY
  local library
  for library in "${LIBRARIES[@]}"; do rm -f "$CARGO_TARGET_DIR/doc/${library//-/_}.json"; done
  RUSTDOC=$work/rustdoc \
    RUSTDOCFLAGS='-Z unstable-options --output-format json --document-private-items --document-hidden-items --cap-lints allow' \
    cargo doc --quiet --locked --no-deps --lib "${LIBRARIES[@]/#/--package=}"
  mkdir -p "$1"
  for library in "${LIBRARIES[@]}"; do mv "$CARGO_TARGET_DIR/doc/${library//-/_}.json" "$1/$library.json"; done
}

echo "semver: describing today's libraries" >&2
describe "$work/today"
echo "semver: describing those of $(git log -1 --format='%h of %as' "$commit")" >&2
mkdir "$work/source"
git archive "$commit" | tar -x --touch -C "$work/source"
# Another profile keeps its crates apart from today's, even if they have the same version.
(cd "$work/source" && CARGO_PROFILE_DEV_CODEGEN_UNITS=255 describe "$work/released")

# Tells whether the tool has listed broken items, and the newest release's upgrade notes on the library name each of them.
has_upgrade_steps() { # LIBRARY
  local notes items item
  notes=$(awk -v start="- The library \`$1\`" '/^## / && releases++ {exit} /^[-#]/ {is_note = index($0, start) == 1} is_note' docs/CHANGELOG.md)
  # A line such as "  variant Fence:None in src/config.rs:53". One of another form stays whole, and so is not found.
  items=$(sed -n '/^Failed in:/,/^$/s/^  //p' "$work/said" | sed -E 's/^[a-z]+ (\w+)[:.]+(\w+) in \S+$/\1::\2/')
  [ -n "$items" ] || return 1
  while read -r item; do [[ $notes == *"\`$item\`"* ]] || return 1; done <<<"$items"
  echo "$1: ok, with upgrade steps for ${items//$'\n'/, }"
}

broken=0
for library in "${LIBRARIES[@]}"; do
  # As a minor release: from 0.3 to 0.4, Cargo's own rule would allow any break.
  if cargo semver-checks --release-type minor --color never \
    --baseline-rustdoc "$work/released/$library.json" --current-rustdoc "$work/today/$library.json" >"$work/said" 2>&1; then
    echo "$library: ok ($(grep -o '[0-9]* checks: .*' "$work/said"))"
    continue
  fi
  has_upgrade_steps "$library" && continue
  echo "$library: FAILED" && cat "$work/said"
  broken=1
done
exit "$broken"
