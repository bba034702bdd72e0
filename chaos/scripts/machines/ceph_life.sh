# shellcheck shell=bash
# Sourced by ceph.sh: what changes over the years of a managed storage. Each check fails with a reason.

storage_field() { at 1 "holdfast storage list --json" | jq -r ".[] | select(.name == \"${2:-shared}\") | .$1"; }
restart_daemon() { # NAME PROGRAM ARGUMENTS...
  local pid
  pid=$(cat "$C/run/$1.pid")
  kill -9 "$pid"
  await "end of $1" test ! -e "/proc/$pid/exe"
  daemon "$@"
}
all_serve() { local n; for n in 1 2 3; do await "service at node $n" serves "$n"; done; }

# A mount that has kept a deleted key would hang after these restarts.
rotate_keys() {
  local user old=("$(storage_field user)" "$(storage_field fence_user)")
  at 1 "holdfast storage rotate $ADMIN_KEY" >&2
  for user in "${old[@]}"; do expect_text ENOENT ceph auth get "client.$user"; done
  restart_daemon mon.a ceph-mon -i a
  restart_daemon osd.1 ceph-osd -i 1
  all_serve
}

# A rotation waits until Ceph has closed the session of a mount that was killed.
check_killed_mount() {
  local point=$LAB/killed pid
  ceph fs set cephfs session_timeout 30 && ceph fs set cephfs session_autoclose 30
  mkdir "$point"
  ceph-fuse -f -c "$C/ceph.conf" --keyring "$LAB/m1/lib/holdfast/ceph/shared.keyring" --id "$(storage_field user)" "$point" &
  pid=$!
  await "mount" mountpoint "$point"
  kill -9 $pid
  umount --lazy "$point"
  rotate_keys
}

# Prints the milliseconds from the boot until all nodes serve.
cut_site_power() {
  local n began
  for n in 1 2 3; do unplug "$n"; done
  for n in 1 2 3; do power_off "$n"; done
  for n in 1 2 3; do power_on "$n" && plug "$n" && prepare_machine "$n"; done
  began=$(date +%s%3N)
  for n in 1 2 3; do at "$n" "$LAB/start-node"; done
  for n in 1 2 3; do await "service at node $n" at "$n" "holdfast status --wait 60"; done
  echo $(($(date +%s%3N) - began))
}

# Moves the active MDS to machine N.
host_mds() {
  at 1 "holdfast storage renew shared --allow-mds-fail $ADMIN_KEY" >&2
  ceph auth get-or-create mds.c mon 'allow profile mds' osd 'allow *' mds allow >"$C/mds.c.keyring"
  at "$1" "setsid -f ceph-mds -f -c $C/ceph.conf -i c --keyring $C/mds.c.keyring --mds-join-fs cephfs </dev/null >>$C/log/mds.c.out 2>&1"
  is_there() { ceph mds stat | grep -F '{0=c=up:active}'; }
  await "MDS on machine $1" is_there >&2
}

# Neither key reaches a neighbour in another namespace, also after a rotation.
check_tenants() {
  local round words mount fence keys=$LAB/m1/lib/holdfast/ceph/tenant
  at 1 "cd $MOUNT && for name in own other; do mkdir -m 777 \$name && setfattr -n ceph.dir.layout.pool_namespace -v \$name \$name &&
    echo secret >\$name/file && sync \$name/file; done"
  at 1 "holdfast storage add tenant --cephfs cephfs --path /own $ADMIN_KEY && holdfast share add tenant=/srv/tenant,ca"
  as() { timeout 30 "$2" -c "$C/ceph.conf" --keyring "$keys.keyring" --id "$1" "${@:3}"; }
  for round in added rotated; do
    mount=$(storage_field user tenant) fence=$(storage_field fence_user)
    await "write" smb 2 tenant 'put /etc/passwd copy'
    as "$mount" rados -p data -N own ls | grep -q .
    expect_text 'not permitted' as "$mount" rados -p data -N other stat "$(rados -c "$C/ceph.conf" -p data -N other ls)"
    mkdir -p "$LAB/stolen"
    case $(ceph --version) in
      *' 16.'*) echo "not checked: Ceph 16 lets the fence's key mount" ;;
      *) expect_text 'Permission denied' as "$fence" ceph-fuse "$LAB/stolen" ;;
    esac
    for words in 'add 198.18.0.1' 'add 198.18.0.1:0/0' 'range add 198.18.0.0/24' clear; do
      expect_text 'access denied' as "$fence" /usr/bin/ceph osd blocklist $words
    done
    expect_text 'access denied' as "$fence" /usr/bin/ceph mds fail 0
    [ "$round" = rotated ] || at 1 "holdfast storage rotate $ADMIN_KEY"
  done
  await "ready cluster" expect_text 'failover: ready' at 2 "holdfast status"
}

# Replaces the only monitor by one at these addresses, and waits until the nodes know.
move_monitor() {
  local new=$1 old n
  old=$(cat "$C/run/mon.a.pid")
  ceph mon getmap -o "$C/monmap"
  ceph-mon -c "$C/ceph.conf" --mkfs -i b --monmap "$C/monmap" --keyring "$C/keyring" --mon-data "$C/mon.b"
  daemon mon.b ceph-mon -i b --mon-data "$C/mon.b" --public-addrv "$new"
  await "second monitor" expect_text 'quorum 0,1' ceph mon stat
  sed -i "s/^mon_host.*/mon_host = $new/" "$C/ceph.conf"
  ceph mon remove a
  kill -9 "$old" 2>/dev/null || true
  for n in 1 2 3; do
    await "new list" at "$n" "grep :3301 /var/lib/holdfast/ceph/shared.conf && ! grep :3300 /var/lib/holdfast/ceph/shared.conf"
  done
}
moved_addresses() { echo "[v2:$SERVER:3301,v1:$SERVER:6790]"; }

# `systemctl stop` also succeeds if the process stays, as with a call that hangs in Ceph.
stop_service() { # N
  local name
  at "$1" "systemctl stop holdfast && ! systemctl -q is-failed holdfast" && return
  echo "lab: node $1 did not stop in order"
  ps -eLo pid,stat,wchan:32,comm | awk '$2 ~ /^D/'
  ceph status || true
  for name in mds.a mds.b; do timeout 10 /usr/bin/ceph daemon "$C/run/$name.asok" ops || true; done
  return 1
}

# What an operator does over the years, on installed machines.
life() {
  local n
  tar -c -C "$C/admin" . | at 1 "tar -x --no-overwrite-dir"
  echo "life: new keys; a monitor and an OSD restart"
  ADMIN_KEY='--ceph-conf ceph.conf --admin-keyring ceph.client.admin.keyring' rotate_keys
  at 1 "rm ceph.conf ceph.client.admin.keyring"
  echo "life: the MDS restarts, and the monitor moves"
  restart_server
  move_monitor "$(moved_addresses)"
  all_serve
  echo "life: a node is removed and purged"
  at 1 "holdfast node drain 3 && holdfast node remove 3"
  at 3 "apt-get purge -y -qq holdfast"
  await "unmount" at 3 "! grep $MOUNT /proc/mounts && ! pidof ceph-fuse && ! ls /var/lib/holdfast/ceph/*"
  echo "life: the cluster is restored"
  stop_service 2 &
  stop_service 1
  wait $!
  at 1 'holdfast store backup /var/lib/holdfast --to /var/backups/last
    mv /var/lib/holdfast /var/lib/holdfast.old; holdfast restore --from /var/backups/last --keep-handles
    systemctl enable --now holdfast; holdfast status --wait 120'
  at 3 "apt-get install -y -qq ./holdfast_*.deb"
  for n in 2 3; do
    at "$n" "! test -e /var/lib/holdfast || mv /var/lib/holdfast /var/lib/holdfast.old
      echo $(at 1 'holdfast token') | holdfast setup --join --token-stdin"
  done
  all_serve
} >&2

# A machine boots after the monitor has moved, and the fence works.
check_moved_monitor() {
  local new
  new=$(moved_addresses)
  move_monitor "$new"
  unplug 2 && power_off 2
  await "eviction" expect_text "${NETWORK[storage]}.12:" ceph osd blocklist ls
  start 2
  await "write" smb 2 share 'put /etc/passwd copy'
  expect_text 'reaches the monitors' at 1 "holdfast storage renew shared --monitors $SERVER:3300"
  at 1 "holdfast storage renew shared --monitors '$new'"
}

# A node that is removed while it runs unmounts and forgets its keys. The mount of one that is down is evicted.
check_removal() {
  at 1 "holdfast node remove 3"
  await "unmount" at 3 "! grep $MOUNT /proc/mounts && ! ls /var/lib/holdfast/ceph/*"
  at 3 "rm -r /var/lib/holdfast && echo $(at 1 'holdfast token') | holdfast join --token-stdin && $LAB/start-node"
  await "third voter" at 1 "holdfast status --json | jq -e '[.nodes[] | select(.voter)] | length == 3'"
  crash 2
  await "removal" at 1 "holdfast node remove 2"
  expect_text "${NETWORK[storage]}.12:" ceph osd blocklist ls
}

check_read_only_mds() {
  ceph daemon "$C/run/$(last_active_mds | cut -d' ' -f2).asok" force_readonly
  await "finding" expect_text 'nothing can be written' at 2 "holdfast status"
  restart_server
  all_serve
}

# A value of Ceph's administrator stays, and an addition that fails sets nothing.
check_tuning() {
  ceph config set mds mds_max_file_recover 7 && ceph config rm mon paxos_propose_interval
  expect_text overlaps at 1 "holdfast storage add inner --cephfs cephfs --mount-point $MOUNT/inner --tune-ceph $ADMIN_KEY"
  ! ceph config dump | grep paxos || return
  add_storage
  [ "$(ceph config get mds mds_max_file_recover)" = 7 ] && ceph config dump | grep -q paxos
}

# Ceph's administrator makes the new keys. Then the old keys are lost, and a restore gets a copy of the files.
check_other_storage() {
  local n user users
  await "write" smb 2 share 'put /etc/passwd before'
  (cd "$LAB" && eval "$(at 1 "holdfast storage rotate --print-commands")")
  at 1 "holdfast storage rotate --ceph-conf $LAB/holdfast.conf --keyring $LAB/holdfast.keyring || test \$? = 69"
  [[ $(storage_field user) == *.2 ]]
  for n in 1 2 3; do at "$n" "pgrep -f '^ceph-fuse .*$(storage_field user)'"; done
  at 1 "mkdir $MOUNT/copy && cp -a $MOUNT/share $MOUNT/copy/ && echo copied >$MOUNT/copy/share/after && sync $MOUNT/copy/share/*"
  at 1 "holdfast backup --to /var/lib/backup"
  users=("$(storage_field user)" "$(storage_field fence_user)")
  for n in 1 2 3; do crash "$n" && await "unmount" at "$n" "umount $MOUNT"; done
  for n in 1 2 3; do unplug "$n" && power_off "$n"; done
  for user in "${users[@]}"; do ceph auth rm "client.$user"; done
  boot 1
  at 1 "rm -r /var/lib/holdfast && holdfast restore --from /var/lib/backup && $LAB/start-node"
  await "finding" expect_text storage_not_mounted status 1
  at 1 "holdfast storage add shared --cephfs cephfs --path /copy --replace $ADMIN_KEY && holdfast share adopt share"
  await "copy" expect_text copied smb 1 share 'get after -'
}
