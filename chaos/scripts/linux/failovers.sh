# shellcheck shell=bash disable=SC2154
# Sourced by run.sh: real programs under failovers, and QEMU's images between two hosts.

holder_of() { at "$2" ip list --json | jq -e --arg address "$1" '.[] | select(.address | split("/")[0] == $address) | .node'; }

# `fail KIND NODE OTHER`: takes a node away, and brings it back when `has_left NODE OTHER` says that its clients have moved.
fail() {
  local node=$2 other=$3
  case $1 in
    kill) kill -9 "${pid[$node]}" ;;
    stop) kill "${pid[$node]}" ;;
    drain) at "$other" node drain "$node" >/dev/null ;;
    # Nothing tells the client or the other nodes, and an operator confirms the death.
    power)
      ip link set "node$node-1" down
      kill -9 $(pgrep -P "${pid[$node]}") "${pid[$node]}"
      until_so at "$other" node confirm-dead "$node" --yes
      ;;
  esac
  until_so has_left "$node" "$other"
  [ "$1" != power ] || { on "$node" ip address flush dev eth1 to "$public/32" && ip link set "node$node-1" up; }
  if [ "$1" = drain ]; then
    at "$other" node undrain "$node" >/dev/null
  else
    wait "${pid[$node]}" 2>/dev/null || true
    serve "$node"
  fi
}

# Under emulation, initdb would take many minutes.
prepare_postgres() {
  local data=$shares/postgres/postgres as=(setpriv --reuid postgres --regid postgres --clear-groups env -C / "PATH=$(echo /usr/lib/postgresql/*/bin):$PATH")
  chmod 711 "$work" && install -d -o postgres "$data"
  "${as[@]}" sh -ec "initdb -k --no-sync -A trust --locale C $data; export PGHOST=$data; pg_ctl start -D $data -l /dev/null -o '-k $data -h \"\"'
    pgbench -qi postgres; pg_ctl stop -D $data" >/dev/null 2>&1
  chmod -R a+rwX "$data"
}

check_programs() {
  local public=10.96.1.103
  at 1 ip add "$public/24" >/dev/null
  until_so holder_of $public 1
  serving() { holder_of $public 1; }
  has_left() { [[ $(holder_of $public "$2") = [^$1] ]]; }
  run_programs programs "//$public"
}

# The same without a floating IP: only the witness tells the client where to go.
check_witness() {
  local public=10.96.1.103
  guest "/usr/bin/python3 $here/witness.py 10.96.1.11 10.96.1.12 10.96.1.13 2>&1 | tee /run/witness >/dev/kmsg &"
  until_so guest "grep -q ready /run/witness"
  registered() { at "$1" witness list --json | jq '[.. | .address? // empty | .[-1:] | tonumber]'; }
  serving() { until_so has_left 0 1 && registered 1 | jq 'group_by(.) | max_by(length)[0]'; }
  has_left() { registered "$2" | jq -e "length == $(wc -w <<<"$names") and all(. != $1)"; }
  run_programs witness "-o witness,ip=10.96.1.11 //FILES"
  guest "grep -c ^moves /run/witness"
  echo "witness    $said moves of a mount"
}

# `run_programs CHECK SERVER`: the guest's one slow processor runs a group of programs at a time.
run_programs() {
  local group
  for group in ${HOLDFAST_LINUX_PROGRAMS:-postgres,qcow2 calls,locks,sqlite,signals git,rsync}; do run_group "$@" "${group//,/ }"; done
}

# Each program gets a share, because the kernel moves only one mount of a share.
run_group() {
  local check=$1 server=$2 kinds=(kill drain stop power) count=${HOLDFAST_LINUX_KILLS:-8} number name node failed=
  local names=$3 shares=$storage/$check
  mkdir -p "$shares"
  at 1 user map ann --uid 2001 --gid 2001 >/dev/null
  guest "rm -f /run/stop /run/*.code /run/*.log"
  for name in $names; do
    [ "$name" = qcow2 ] || mkdir -m 777 "$shares/$name"
    [ "$name" != postgres ] || prepare_postgres
    case $name in
      qcow2) at 1 share add "$check-$name=$shares/$name" --create --for qemu --grant ann ;;
      git | rsync) at 1 share add "$check-$name=$shares/$name,ca" --set map=on --set posix=on ;;
      *) at 1 share add "$check-$name=$shares/$name,ca" ;;
    esac >/dev/null
    guest "(bash $here/programs.sh $name '$MOUNT_CA $server/$check-$name'; echo \$? >/run/$name.code) >/run/$name.log 2>&1 &"
  done
  goes_on() { guest "bash $here/programs.sh go_on $names"; }
  for ((number = 0; number < count; number++)); do
    goes_on || return
    node=$(serving)
    fail "${kinds[number % 4]}" "$node" $((node % 3 + 1))
    printf '%-10s %s\n' "$check" "failover $((number + 1)) of $count: ${kinds[number % 4]} of node $node"
  done
  goes_on
  guest "touch /run/stop; for name in $names; do until [ -s /run/\$name.code ]; do sleep 0.5; done; done"
  for name in $names; do
    if guest "[ \$(cat /run/$name.code) = 0 ] || { tail -n 25 /run/$name.log; false; }"; then
      guest "echo \$(grep -cE '^([0-9]+\$|progress)' /run/$name.log) steps, \$(grep -c ^repeated /run/$name.log) repeated, no other error
        grep ^repeated /run/$name.log | sort | uniq -c"
      printf '%-10s %s\n' "$check" "$name: $said"
    else
      failed+=" $name"
    fi
  done
  [ -z "$failed" ] || { echo "$check: errors in:$failed" >&2 && return 1; }
  guest "umount /run/programs/* && rmdir /run/programs/*"
  check_lost_handles "$check"
}

# Linux drops a close while it reconnects (`_cifsFileInfo_put`), and that handle times out. So only the programs that keep their
# files open show whether the server loses one.
check_lost_handles() {
  local path name
  while read -r name path; do
    [ -f "$shares/$name/$path" ] || continue
    printf '%-10s %s\n' "$1" "$name: a handle of $path has timed out"
    [[ ! $name =~ ^(qcow2|calls|locks|signals)$ ]] || return
  done < <(sed -nE "s/.*persistent=true.* has lost (.*) on $1-(${names// /|}): .*/\2 \1/p" "$work"/?.log | tr -s '\\' / | sort -u)
  at 1 failovers --acknowledge >/dev/null
}

# Each of two mounts has its own connection, link and node. The options are those that `share add` prints.
check_qemu() {
  local options step
  options=$(at 1 share add "images=$work/images" --create --for qemu --grant ann --set ca-timeout=5 | sed -n 's/.*mount -t cifs .* -o //p' | tr -d \')
  [ "$options" = "username=ann,$CA_OPTIONS" ]
  guest "mkdir /run/a /run/b && mount -t cifs -o $options,password=$PASSWORD,nosharesock //10.96.1.11/images /run/a &&
    mount -t cifs -o $options,password=$PASSWORD,nosharesock //10.96.2.12/images /run/b"
  for step in create migrate take_over come_back; do
    case $step in
      take_over) ip link set tap2 nomaster ;;
      come_back) ip link set tap2 master bridge2 ;;
    esac
    guest "bash $here/qemu.sh $step"
    echo "qemu       $said"
  done
  guest "umount -l /run/a /run/b"
  at 1 failovers --acknowledge >/dev/null
}
