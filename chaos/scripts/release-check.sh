#!/bin/bash
# The release gate. `make release-check` sets RELEASES, and builds the optimised chaos first.
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=chaos/scripts/machines/runs.sh
. chaos/scripts/machines/runs.sh

usage() {
  cat <<'END'
make release-check [ARGS="[--long] [--jobs=N] [--table] [--json] [TEXT...]"]

Builds the package of the current commit, runs the checks that are too long for CI on its program, and prints one table.
Another run continues with the checks that have not passed. Needs root.

  TEXT      run only the checks with one of these texts in their name
  --long    add the long series and the less common set-ups, which take most of a day
  --jobs=N  run N labs at once; default: 4. The heavy ones, such as emulated guests, follow one at a time
  --table   run nothing
  --json    print the table as JSON lines

Exit code 0: all checks have passed. 1: a check has failed. 75: none has failed, and some have not run.
END
}
fail() { echo "release-check: $2" >&2 && exit "$1"; }

# Calls `check NAME COMMAND...` for each check that every release needs.
each_check() {
  local commit name
  check rpm chaos/scripts/rpm.sh "$deb"
  check shellcheck lint_scripts
  check licences nice chaos/scripts/deny.sh
  check advisories chaos/scripts/deny.sh advisories
  check "library interfaces" nice chaos/scripts/semver.sh "${releases[-1]}"
  check "conformance --nodes 3" "$chaos" conformance --nodes 3
  for commit in "${releases[@]}"; do check "upgrade from $commit" upgrade_from "$commit"; done
  check systemd under_systemd
  check linux chaos/scripts/linux/run.sh "$holdfast"
  for name in posix names programs; do check "linux $name" env HOLDFAST_LINUX_KERNEL=sid chaos/scripts/linux/run.sh "$holdfast" "$name"; done
  check "quic samba" chaos/scripts/transports/quic.sh "$state/bin" samba
  check "storage at a crash" "$chaos" storage --depth 32 --leave kill,power-loss
  check "real seeds 1 to 100" "$chaos" workload --kill --seeds 100
  for name in store journal; do check "$name seeds 1 to 200" nice "$chaos" simulate --program "$name" --seeds 200; done
  check "simulated seeds 1 to 1000" "${workload[@]}" --seeds 1000
  each_run "$deb"
  HOLDFAST_LINUX_KERNEL=sid check "newest kernel on nfs" machines "$chaos" --on nfs --fault two-nodes
}

# Calls `check` for each check that `--long` adds.
each_long_check() {
  local name from
  check "conformance --nodes 1" "$chaos" conformance --nodes 1
  for name in failover garbage conformance; do check "quic $name" chaos/scripts/transports/quic.sh "$state/bin" "$name"; done
  check rdma chaos/scripts/transports/rdma.sh "$holdfast"
  check soak "$chaos" soak --plot "$state/soak.svg"
  for name in fuse fuse-direct xfs ext4; do check "storage on $name" "$chaos" storage --on "$name"; done
  check "storage at the leader" "$chaos" storage --answer late,after-exit --seed 2 --hold 25
  check "storage without a fence" "$chaos" storage --no-fence --on fuse,fuse-direct,xfs,ext4 --answer late
  check "storage with one writer" "$chaos" storage --alone --answer lost-cache --leave power-loss
  check "real seeds 101 to 400" "$chaos" workload --kill --from 101 --seeds 300
  for name in store journal; do check "$name seeds 201 to 2000" nice "$chaos" simulate --program "$name" --from 201 --seeds 1800; done
  for from in $(seq 1001 1000 10000); do
    check "simulated seeds $from to $((from + 999))" "${workload[@]}" --from "$from" --seeds 1000
  done
  each_long_run "$deb"
}
run() { check "machines ${*/"$deb"/DEB}" machines "$chaos" "$@"; }

upgrade_from() {
  local program
  program=$(nice chaos/scripts/released.sh "$1")
  "$chaos" upgrade --from "$program"
}

under_systemd() {
  local released
  released=$(chaos/scripts/released-package.sh "${releases[-1]}")
  chaos/scripts/machines/systemd.sh "$deb" "$released"
}

# The shell scripts that are new since the last release.
lint_scripts() {
  command -v shellcheck >/dev/null || chaos/scripts/apt-install.sh shellcheck
  git diff -z --name-only --diff-filter=A "${releases[-1]}" HEAD |
    xargs -0 -r awk '/^#!\/bin\/(ba)?sh/ || FILENAME ~ /\.sh$/ {print FILENAME} {nextfile}' |
    xargs -r -t shellcheck --external-sources --severity=warning
}

is_selected() {
  local text
  for text in "${texts[@]:-}"; do [[ $1 != *"$text"* ]] || return 0; done
  return 1
}

# Prints the queue of a check. Labs mostly wait, so several share the processors. An emulated guest misses its time limits beside
# them, and so does a Ceph that recovers 100 large files. Compilers and simulations have no time limits.
queue_of() {
  case $1 in
    linux* | *"on lun"* | *"on drbd"* | *ceph-kernel* | *"on nfs"* | *"fault guest"* | rdma | *"--disks 100 --disk-gib"*) echo heavy ;;
    shellcheck | licences | advisories | "library interfaces" | upgrade* | store\ seeds* | journal\ seeds* | simulated*) echo computing ;;
    *) echo labs ;;
  esac
}

# Starts a function in the background, where Ctrl-C still ends it.
start() { (trap - INT && "$@") & }
wait_for_at_most() { while (($(jobs -rp | wc -l) > $1)); do wait -n || true; done; }

run_check() { # FILE NAME COMMAND...
  local file=$1 name=$2 began=$SECONDS result=passed code
  echo "started  $name" >&2
  # In a condition, the check itself would ignore `set -e`.
  set +e
  (set -e && "${@:3}") </dev/null >>"$file.log" 2>&1
  code=$?
  set -e
  ((code == 0)) || { result=FAILED && echo "exit code $code" >>"$file.failures"; }
  echo "$result $((SECONDS - began))" >"$file.result"
  echo "$result   $name, in $((SECONDS - began)) s$( ((code == 0)) || echo ": see $file.log")" >&2
}

# With a `queue`, runs a check if it belongs there and is due. Without one, adds its row to the table.
check() {
  local name=$1 file result=not-run seconds=0
  file=$state/$(printf %s "$name" | tr -cs 'A-Za-z0-9' -)
  [ ! -f "$file.result" ] || read -r result seconds <"$file.result"
  if [ -z "$queue" ]; then
    touch "$file.failures"
    rows+=$(jq -cn --arg check "$name" --arg result "$result" --argjson seconds "$seconds" \
      --argjson failures "$(wc -l <"$file.failures")" --arg log "$file.log" '$ARGS.named')
  elif [ "$result" != passed ] && [ "$(queue_of "$name")" = "$queue" ] && is_selected "$name"; then
    case $queue in
      labs) wait_for_at_most $((labs - 1)) && start run_check "$file" "$@" ;;
      heavy) wait_for_at_most $((labs > 1)) && run_check "$file" "$@" ;;
      computing) run_check "$file" "$@" ;;
    esac
  fi
}

visit_checks() {
  local queue
  for queue; do
    each_check
    [ -z "$long" ] || each_long_check
  done
  wait
}

# Later builds do not change what the checks run.
prepare() {
  local built
  [ "$(id -u)" = 0 ] || fail 77 "the checks make networks and mounts: run this as root"
  [ -z "$(git status --porcelain)" ] || fail 65 "the results belong to a commit: commit or stash your changes"
  [ ! -f "$deb" ] || return 0
  built=$(chaos/scripts/package.sh | sed -n 1p)
  dpkg-deb --extract "$built" "$state/files"
  install -D -t "$state/bin" "$state/files/usr/bin/holdfast" "$CARGO_TARGET_DIR/optimised/chaos"
  cp "$built" "$deb.part"
  mv "$deb.part" "$deb"
}

labs=4 table_only='' long='' json='' rows='' texts=()
for argument; do
  case $argument in
    --help | -h) usage && exit ;;
    --table) table_only=yes ;;
    --long) long=yes ;;
    --jobs=[1-9] | --jobs=[1-9][0-9]) labs=${argument#*=} ;;
    --json) json=yes ;;
    -*) usage >&2 && exit 64 ;;
    *) texts+=("$argument") ;;
  esac
done
read -ra releases <<<"${RELEASES:?run make release-check}"
# These two pages are written from the results.
state=$CARGO_TARGET_DIR/release-check/$(git log -1 --abbrev=12 --format=%h -- . ':!README.md' ':!docs/figures.md')
version=$(cargo pkgid -p holdfast)
deb=$state/holdfast_${version##*@}-1_$(dpkg --print-architecture).deb chaos=$state/bin/chaos holdfast=$state/bin/holdfast
workload=(nice "$chaos" simulate --program workload --nodes "3,3,3,3,3,3,5")
mkdir -p "$state"
trap 'exit 130' INT
# Several runs with different filters can share the work. Only one builds the package.
if [ -z "$table_only" ]; then
  (flock 9 && prepare) 9>"$state/lock"
  start visit_checks computing
  start visit_checks labs heavy
  wait
fi
visit_checks ''

if [ -n "$json" ]; then
  jq -c . <<<"$rows"
else
  echo "release check of ${state##*/}; the package and the logs are in $state"
  printf '%-8s %8s %9s  %s\n' result seconds failures check
  jq -r '[.result, .seconds, .failures, .check] | @tsv' <<<"$rows" | awk -F'\t' '{printf "%-8s %8d %9d  %s\n", $1, $2, $3, $4}'
fi
exit "$(jq -s 'if any(.result == "FAILED") then 1 elif all(.result == "passed") then 0 else 75 end' <<<"$rows")"
