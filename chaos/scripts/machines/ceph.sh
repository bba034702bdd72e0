# Sourced by lab.sh: the smallest real CephFS, with one monitor and manager, two OSDs, an MDS and its standby.
# Metadata is on osd.0 alone, so a stopped osd.1 delays half of the data and nothing else.

C=$LAB/ceph
ceph() { timeout 120 /usr/bin/ceph -c "$C/ceph.conf" "$@"; }
daemon() { # NAME PROGRAM ARGUMENTS...
  setsid "${@:2}" -f -c "$C/ceph.conf" </dev/null >>"$C/log/$1.out" 2>&1 &
  echo $! >"$C/run/$1.pid"
  disown
}
# From the daemons' logs, which costs no start of Python: when the last MDS became active, in seconds since 1970, and its name.
last_active_mds() {
  local name time
  read -r time name < <(grep -H ' active_start$' "$C"/log/mds.?.log | sed -E 's/^.*(mds\..)\.log:([^ ]*) .*/\2 \1/' | sort | tail -n 1)
  echo "$(date -d "$time" +%s.%N) $name"
}
mds_is_active() { ceph mds stat | grep -q 'up:active}'; }
kill_mds() {
  local name
  read -r _ name < <(last_active_mds)
  kill -9 "$(cat "$C/run/$name.pid")" && rm "$C/run/$name.pid"
}
# The MDS of Ceph 16 crashes if a client connects in the instant of its start. systemd would start it again.
start_mds() {
  local id
  for id in a b; do
    [ ! -e "$C/run/mds.$id.pid" ] || continue
    daemon "mds.$id" ceph-mds -i "$id"
    restart_if_crashed "$id" "$!" </dev/null &>/dev/null &
    disown
  done
}
restart_if_crashed() { # ID PROCESS
  sleep 2
  [ -e "/proc/$2/exe" ] || [ "$(cat "$C/run/mds.$1.pid")" != "$2" ] || { rm "$C/run/mds.$1.pid" && start_mds; }
}
signal_osd() { kill "-$1" "$(cat "$C/run/osd.1.pid")"; }
. "$here/ceph_checks.sh"
. "$here/ceph_storage_checks.sh"
. "$here/ceph_faults.sh"
. "$here/ceph_journal.sh"
. "$here/ceph_guest.sh"
. "$here/ceph_life.sh"

# Creates an OSD in the background.
add_osd() {
  local uuid
  uuid=$(cat /proc/sys/kernel/random/uuid)
  mkdir "$C/osd.$1"
  ceph osd create "$uuid"
  { ceph-osd -c "$C/ceph.conf" -i "$1" --mkfs --osd-uuid "$uuid" >"$C/log/mkfs.$1.out" 2>&1 && daemon "osd.$1" ceph-osd -i "$1"; } &
}

start_server() {
  local n
  mkdir -p "$C"/{admin,run,log,mon,mds,mgr/no-modules}
  cat >"$C/ceph.conf" <<END
[global]
fsid = $(cat /proc/sys/kernel/random/uuid)
mon_host = [v2:$SERVER:3300,v1:$SERVER:6789]
public_network = ${NETWORK[storage]}.0/24
keyring = $C/keyring
run_dir = $C/run
admin_socket = $C/run/\$name.asok
log_file = $C/log/\$name.log
mon_cluster_log_file = $C/log/cluster.log
crash_dir = $C/log
mon_data = $C/mon
osd_data = $C/\$name
osd_class_update_on_start = false
mds_data = $C/mds
mgr_data = $C/mgr
mgr_module_path = $C/mgr/no-modules
bluestore_block_create = true
bluestore_block_size = $((20 << 30))
osd_op_queue = wpq
osd_pool_default_size = 1
osd_pool_default_pg_autoscale_mode = off
# In Ceph 16, a placement group with one replica can stay "laggy" for ever once its read lease has run out. This one outlasts a stopped OSD.
osd_pool_default_read_lease_ratio = 10
osd_crush_chooseleaf_type = 0
mon_allow_pool_size_one = true
mon_data_avail_crit = 1
# The entries that Ceph makes by itself expire while a machine is away, as they would after an hour.
mon_osd_blocklist_default_expire = 20
auth_allow_insecure_global_id_reclaim = false
[osd.1]
ms_bind_port_min = 7400
ms_bind_port_max = 7499
END
  ceph-authtool --create-keyring "$C/keyring" --gen-key -n mon. --cap mon 'allow *'
  key() { ceph-authtool "$C/keyring" --gen-key -n "$1" --cap mon "$2" --cap osd 'allow *' --cap mds "$3" "${@:4}"; }
  key client.admin 'allow *' 'allow *' --cap mgr 'allow *'
  for n in 0 1 2; do key "osd.$n" 'allow profile osd' 'allow'; done
  for n in a b; do key "mds.$n" 'allow profile mds' 'allow'; done
  key mgr.a 'allow profile mgr' 'allow *'
  ceph-mon -c "$C/ceph.conf" --mkfs -i a --keyring "$C/keyring"
  cp "$C/keyring" "$C/mon/keyring"
  daemon mon.a ceph-mon -i a
  add_osd 0
  add_osd 1
  wait
  # Without a manager the file system has a size of 0.
  daemon mgr.a ceph-mgr -i a
  start_mds
  await "OSD" ceph osd crush set-device-class metadata osd.0
  ceph osd crush rule create-replicated metadata default osd metadata
  ceph osd pool create meta 4 4 replicated metadata
  ceph osd pool create data 16
  ceph fs new cephfs meta data
  await "active MDS" mds_is_active
  if is_managed; then
    grep -E '^(.global|fsid|mon_host)' "$C/ceph.conf" >"$C/admin/ceph.conf"
    cp "$C/keyring" "$C/admin/ceph.client.admin.keyring"
  else
    (cd "$C/admin" && eval "$(page_commands 1 cephfs)")
  fi
}

ADMIN_KEY="--ceph-conf $C/admin/ceph.conf --admin-keyring $C/keyring"
add_storage() { at 1 "holdfast storage add shared --cephfs cephfs --client ${STORAGE#ceph-} $ADMIN_KEY --tune-ceph"; }

install_client() { # N ETC
  ! is_managed || return 0
  mkdir -p "$2/ceph"
  cp "$C"/admin/* "$2/ceph/"
  page_commands 3 cephfs | if [ "$STORAGE" = ceph-fuse ]; then grep fuse.ceph; else grep -v fuse.ceph; fi >"$2/fstab"
}

restart_server() {
  local before
  before=$(last_active_mds)
  kill_mds
  sleep 1
  start_mds
  is_new() { [ "$(last_active_mds)" != "$before" ]; }
  await "active MDS" is_new
}
