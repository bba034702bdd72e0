#!/bin/bash
# `test.sh [--quick] [FILTER...]`: format, lints, and the tests of the workspace. Ends with one line that counts the tests.
# --quick: only the tests that start no cluster. FILTER: only the tests with one of these texts in their name.
# A test that cannot run on this machine prints "SKIPPED: reason" and returns; it is counted as skipped.
set -uo pipefail
cd "$(dirname "$0")/../.."
quick=
[ "${1:-}" != --quick ] || { quick=yes; shift; }
filters=("$@")
# Debian 13 keeps /tmp in memory, where the writers of the failover tests would fill 5 GiB.
[ -n "${TMPDIR:-}" ] || [ "$(stat -f -c %T /tmp)" != tmpfs ] || export TMPDIR=/var/tmp
log=$(mktemp)
trap 'rm -f "$log" "$log".*' EXIT
t0=$(date +%s)
say() { echo "== $* ($(($(date +%s) - t0)) s)"; }
say format
cargo fmt --all --check || { echo "test: run cargo fmt --all"; exit 1; }
if [ -z "$quick${filters[*]}" ]; then
  say "licences and sources"
  chaos/scripts/deny.sh
  case $? in
    0) ;;
    69) printf 'SKIPPED: the licence check needs cargo-deny\ntest result: ok. 1 passed; 0 failed;\n' >"$log.skipped" ;;
    *) echo "test: .deny.toml does not allow what the program is made of"; exit 1 ;;
  esac
fi
say lints
cargo clippy --workspace --all-targets -- -D warnings || { echo "test: clippy found something"; exit 1; }
say "build the program and the tests"
# The features are those of `make demo`: neither builds anything again that the other has built.
cargo test --workspace --lib --bins --tests --no-run --message-format=json-render-diagnostics >"$log" || exit 1
list=$(jq -r 'select(.reason == "compiler-artifact" and .profile.test and .executable != null)
  | [.manifest_path, .target.kind[0], .target.name, .executable] | @tsv' "$log" | sort)
touch "$log.skipped" && cp "$log.skipped" "$log"
say "run the tests"
rc=0
run() { # manifest, name, program, arguments...
  local dir=${1%/Cargo.toml} name=$2 program=$3
  shift 3
  echo "     Running ${dir##*/} $name"
  (cd "$dir" && CARGO_MANIFEST_DIR=$dir "$program" "$@" "${filters[@]}" </dev/null) 2>&1 | tee -a "$log"
  [ "${PIPESTATUS[0]}" = 0 ] || { echo "test: failed: cargo test -p ${dir##*/} ($name)"; rc=1; }
}
starts_clusters() { # manifest, kind, name
  case ${1#"$PWD"/}:$2:$3 in
    smb-server/node/Cargo.toml:test:tidy | smb-server/node/Cargo.toml:test:interface) return 1 ;;
    chaos/Cargo.toml:test:* | raftstore/Cargo.toml:test:* | persistence/Cargo.toml:test:* | smb-server/node/Cargo.toml:test:*) ;;
    *) return 1 ;;
  esac
}
# smbtorture's pass list against one node. Its tests mostly wait, so parts of it run at once, each in a network of its own.
pass_list() {
  local part parts=6 pids=()
  if ! unshare --net --mount true 2>/dev/null; then
    printf 'SKIPPED: the pass list of smbtorture needs root\ntest result: ok. 1 passed; 0 failed;\n' | tee -a "$log"
    return
  fi
  for part in $(seq $parts); do
    "$CARGO_TARGET_DIR/debug/chaos" conformance --nodes 1 --part "$part/$parts" >"$log.$part" 2>&1 &
    pids+=($!)
  done
  for part in $(seq $parts); do
    wait "${pids[part - 1]}" || { echo "test: failed: make conformance ARGS='--nodes 1 --part $part/$parts'"; rc=1; }
    grep -v '^Pass ' "$log.$part"
    sed -En 's/^1 node.s.: ([0-9]+) passed.* ([0-9]+) regressions.*/test result: smbtorture \1 passed; \2 failed;/p' "$log.$part" >>"$log"
  done
}
# Simulated clusters know no real time: they take what all other tests leave of the processors.
beside=
if [ -z "$quick${filters[*]}" ]; then
  IFS=$'\t' read -r manifest _ name program < <(grep -P '/chaos/Cargo.toml\ttest\tall\t' <<<"$list")
  (
    series=$log.series
    log=/dev/null
    renice -n 19 -p "$BASHPID" >/dev/null
    # Only the series use more than one processor, so the other simulations run at the same time.
    (
      run "$manifest" "$name" "$program" --test-threads=1 simulation::a_hundred
      exit "$rc"
    ) >"$series" &
    job=$!
    run "$manifest" "$name" "$program" --test-threads=1 simulation:: --skip simulation::a_hundred
    wait "$job" || rc=1
    cat "$series"
    exit "$rc"
  ) >"$log.beside" &
  beside=$!
fi
while IFS=$'\t' read -r manifest kind name program; do
  [ -z "$quick" ] || ! starts_clusters "$manifest" "$kind" "$name" || continue
  case $manifest in */chaos/Cargo.toml) ;; *) run "$manifest" "$name" "$program" ;; esac
done <<<"$list"
# The tests that start real clusters come last and one at a time: two cores carry one cluster.
while IFS=$'\t' read -r manifest kind name program; do
  [ -z "$quick" ] || ! starts_clusters "$manifest" "$kind" "$name" || continue
  case $manifest:$name:${filters[*]} in
    */chaos/Cargo.toml:all:) run "$manifest" "$name" "$program" --test-threads=1 --skip simulation:: ;;
    */chaos/Cargo.toml:*) run "$manifest" "$name" "$program" --test-threads=1 ;;
  esac
done <<<"$list"
if [ -z "$quick${filters[*]}" ]; then
  say "the pass list of smbtorture"
  pass_list
  say "the simulations"
  wait "$beside" || rc=1
  tee -a "$log" <"$log.beside"
  # What the documentation shows, compiled and run.
  cargo test --workspace --doc --quiet 2>&1 | tee -a "$log" | grep -vE '^$|^running 0|: ok\. 0 passed'
  [ "${PIPESTATUS[0]}" = 0 ] || { echo "test: failed: cargo test --workspace --doc"; rc=1; }
fi
count() { sed -n "s/^test result: .* \([0-9]*\) $1; .*/\1/p" "$log" | awk '{n+=$1} END{print n+0}'; }
skipped=$(grep -c 'SKIPPED: ' "$log")
passed=$(($(count passed) - skipped))
failed=$(count failed)
say done
grep -o 'SKIPPED: .*' "$log" | sort | uniq -c
if ((rc != 0 && failed == 0)); then failed=1; fi
((passed + failed + skipped > 0)) || echo "test: no test has \"${filters[*]}\" in its name"
echo "$passed passed, $failed failed, $skipped skipped"
((failed == 0 && passed > 0))
