#!/bin/bash
# `test.sh [--quick | --system] [FILTER...]`: runs one tier of tests (docs/CONTRIBUTING.md), and ends with a line that counts them.
# FILTER: only the tests with one of these texts in their name. HOLDFAST_TEST_JOBS: programs that run at once.
set -uo pipefail
cd "$(dirname "$0")/../.." || exit
tier=default
case ${1:-} in --quick | --system) tier=${1#--} && shift ;; esac
filters=("$@")
export PATH=$PATH:/usr/sbin:/sbin
# Debian 13 keeps /tmp in memory, where the writers of the failover tests would fill 5 GiB.
[ -n "${TMPDIR:-}" ] || [ "$(stat -f -c %T /tmp)" != tmpfs ] || export TMPDIR=/var/tmp
results=$(mktemp -d)
trap 'rm -rf "$results"' EXIT
jobs=${HOLDFAST_TEST_JOBS:-$(($(nproc) < 8 ? $(nproc) + 1 : 8))}
say() { echo "== $* ($SECONDS s)"; }

# `run_job NAME DIRECTORY COMMAND...`: prints one line, and after a failure also the output. Records the counts.
run_job() {
  local log code passed failed skipped verdict=ok
  log=$(mktemp -p "$results" XXXXXXXX.log)
  (cd "$2" && CARGO_MANIFEST_DIR=$PWD "${@:3}") </dev/null >"$log" 2>&1
  code=$?
  # Without a test harness, the command is one check.
  read -r passed failed < <(awk -v code=$code '/^test result: / {seen = 1; passed += $4; failed += $6}
    END {print seen ? passed : !code, (code && !failed) ? 1 : failed + 0}' "$log")
  skipped=$(grep -c 'SKIPPED: ' "$log")
  passed=$((passed - skipped))
  echo "$passed $failed $skipped $1" >>"$results/counts"
  ((passed > 0)) || verdict=skipped
  ((failed == 0)) || { verdict=FAILED && cat "$log"; }
  ((passed + failed + skipped == 0)) || printf '%-7s %4d s %4d passed  %s\n' $verdict $SECONDS $passed "$1"
}

# Prints a job for `run_all`, with the arguments of `run_job`.
job() { printf '%q ' run_job "$@" && echo; }

# `run_all COUNT [NICENESS]`: runs the jobs on standard input, COUNT at a time. Ctrl-C also ends those in the background.
run_all() {
  env --default-signal=INT nice -n "${2:-0}" xargs -r -d '\n' -n 1 -P "$1" bash -o pipefail -c ||
    echo "0 1 0 the test runner" >>"$results/counts"
}

# For a check that is no Rust test: as `lab::lacks`.
lacks() {
  [ -z "${HOLDFAST_NO_SKIPS:-}" ] || { echo "this machine lacks $1, and HOLDFAST_NO_SKIPS is set" && return 1; }
  echo "SKIPPED: needs $1"
}

licences() {
  chaos/scripts/deny.sh
  case $? in 0) ;; 69) lacks cargo-deny ;; *) return 1 ;; esac
}

# A part of smbtorture's pass list against one node, in a network of its own.
pass_list() {
  { command -v smbtorture && unshare --net --mount true; } || { lacks "root and smbtorture"; return; }
  "$CARGO_TARGET_DIR/debug/chaos" conformance --nodes 1 --part "$1" |
    sed -E '/^Pass /d; s/^1 node.s.: ([0-9]+) passed.* ([0-9]+) regressions.*/&\ntest result: smbtorture \1 passed; \2 failed;/'
}

# Clusters that run side by side could take each other's ports while a node restarts.
in_own_network() {
  if unshare --net ip link set lo up 2>/dev/null; then unshare --net sh -ec 'ip link set lo up; exec "$@"' sh "$@"; else "$@"; fi
}
export results
export -f run_job lacks licences pass_list in_own_network

# One job for each test program, except chaos/tests. Those that start clusters take longest, and come first.
crate_jobs() {
  local directory kind name program starts_clusters
  while IFS=$'\t' read -r directory kind name program; do
    case $directory:$kind:$name in
      chaos:test:*) continue ;;
      smb-server/node:test:tidy | smb-server/node:test:interface | smb-server/node:test:import_cycles) starts_clusters=0 ;;
      raftstore:test:* | persistence:test:* | smb-server/node:test:*) starts_clusters=1 ;;
      *) starts_clusters=0 ;;
    esac
    [ "$tier:$starts_clusters" = quick:1 ] || echo "$starts_clusters $(job "$directory: $name" "$directory" "$program" "${filters[@]}")"
  done <<<"$programs" | sort -srk1,1 | cut -d' ' -f2-
}

# One job for each test in chaos/tests that these arguments of the test harness select.
cluster_jobs() {
  local program test
  awk -F'\t' '$1 == "chaos" && $2 == "test" {print $4}' <<<"$programs" | while read -r program; do
    "$program" --list "$@" | sed -n 's/: test$//p' | while read -r test; do
      job "$test" chaos in_own_network "$program" --exact "$test"
    done || job "listing the tests" . false
  done
}

say "build the program and the tests"
targets=(--lib --bins --tests)
if [ "$tier" = system ]; then
  targets=(--config .cargo/system-tests.toml --features holdfast/jemalloc -p holdfast -p chaos)
  cargo build "${targets[@]}" || exit 1
  targets+=(-p holdfast-allocator --test all --test calls --test jemalloc)
fi
programs=$(cargo test "${targets[@]}" --no-run --message-format=json-render-diagnostics |
  jq -r --arg root "$(pwd -P)/" 'select(.reason == "compiler-artifact" and .profile.test and .executable != null)
    | [(.manifest_path | ltrimstr($root) | rtrimstr("/Cargo.toml")), .target.kind[0], .target.name, .executable] | @tsv' | sort) || exit 1
say "run the tests"
touch "$results/counts"
if [ "$tier" = quick ]; then
  crate_jobs | run_all "$jobs"
elif ((${#filters[@]})); then
  { crate_jobs && cluster_jobs "${filters[@]}"; } | run_all "$jobs"
elif [ "$tier" = default ]; then
  { crate_jobs && cluster_jobs quick:: && job "examples in doc comments" . cargo test --doc; } | run_all "$jobs"
else
  # These know no real time, so they take what the clusters leave of the processors.
  {
    job format . cargo fmt --all --check
    job clippy . cargo clippy --quiet --keep-going --features holdfast/jemalloc --all-targets -- -D warnings
    job "licences and sources" . licences
    # The series use all processors, so they come last.
    cluster_jobs simulation:: | sort -r
  } | run_all "$(nproc)" 19 &
  { crate_jobs && cluster_jobs --skip simulation:: --skip quick::; } | run_all "$jobs"
  say "the pass list of smbtorture"
  for part in {1..6}; do job "make conformance ARGS='--nodes 1 --part $part/6'" . pass_list "$part/6"; done | run_all 6
  say "the remaining simulations"
  wait
fi
say finished
grep -rho --include='*.log' 'SKIPPED: .*' "$results" | sort | uniq -c
awk '$2 > 0' "$results/counts" | cut -d' ' -f4- | sed 's/^/failed: /'
read -r passed failed skipped < <(awk '{p += $1; f += $2; s += $3} END {print p + 0, f + 0, s + 0}' "$results/counts")
((passed + failed + skipped > 0)) || echo "test: no test has \"${filters[*]}\" in its name"
echo "$passed passed, $failed failed, $skipped skipped"
((failed == 0 && passed > 0))
