# Sourced by run.sh: real programs under failovers, and QEMU's images between two hosts.

holder_of() { at "$2" ip list --json | jq -e --arg address "$1" '.[] | select(.address | split("/")[0] == $address) | .node'; }

# `fail KIND NODE OTHER`: takes a node away, and brings it back when another one has the address $public.
fail() {
  local node=$2 other=$3
  has_moved() { [[ $(holder_of "$public" "$other") = [^$node] ]]; }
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
  until_so has_moved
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
  local data=$work/programs/postgres as=(setpriv --reuid postgres --regid postgres --clear-groups env -C / "PATH=$(echo /usr/lib/postgresql/*/bin):$PATH")
  chmod 711 "$work" && install -d -o postgres "$data"
  "${as[@]}" sh -ec "initdb -k --no-sync -A trust --locale C $data; export PGHOST=$data; pg_ctl start -D $data -l /dev/null -o '-k $data -h \"\"'
    pgbench -qi postgres; pg_ctl stop -D $data" >/dev/null 2>&1
  chmod -R a+rwX "$data"
}

check_programs() {
  local public=10.96.1.103 kinds=(kill drain stop power) count=${HOLDFAST_LINUX_KILLS:-8} number name node share failed=
  local names=${HOLDFAST_LINUX_PROGRAMS:-calls locks sqlite qcow2 postgres}
  mkdir -m 777 "$work/programs"
  [[ $names != *postgres* ]] || prepare_postgres
  at 1 share add "programs=$work/programs,ca" >/dev/null
  at 1 share add "disks=$work/disks" --create --for qemu --grant ann >/dev/null
  at 1 ip add "$public/24" >/dev/null
  until_so holder_of $public 1
  guest "rm -f /run/stop"
  for name in $names; do
    [ "$name" = qcow2 ] && share=disks || share=programs
    guest "(bash $here/programs.sh $name '$MOUNT_CA //$public/$share'; echo \$? >/run/$name.code) >/run/$name.log 2>&1 &"
  done
  goes_on() { guest "bash $here/programs.sh go_on $names"; }
  for ((number = 0; number < count; number++)); do
    goes_on || return
    node=$(holder_of $public 1)
    fail "${kinds[number % 4]}" "$node" $((node % 3 + 1))
    echo "programs   failover $((number + 1)) of $count: ${kinds[number % 4]} of node $node"
  done
  goes_on
  guest "touch /run/stop; for name in $names; do until [ -s /run/\$name.code ]; do sleep 0.5; done; done"
  for name in $names; do
    if guest "[ \$(cat /run/$name.code) = 0 ] || { tail -n 25 /run/$name.log; false; }"; then
      guest "echo \$(grep -vc EAGAIN /run/$name.log) steps, \$(grep -c EAGAIN /run/$name.log) repeated calls"
      echo "programs   $name: $said, no error"
    else
      failed+=" $name"
    fi
  done
  [ -z "$failed" ] || { echo "programs   errors in:$failed" >&2 && return 1; }
  guest "umount /run/programs/*"
  at 1 status --json | jq -e '[.. | objects | select(.code? == "handles_lost")] == []' >/dev/null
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
