# Sourced by lab.sh: the smallest real CephFS, with one monitor, manager, OSD and MDS, and a key for each machine.

C=$LAB/ceph
ceph() { timeout 120 /usr/bin/ceph -c "$C/ceph.conf" "$@"; }
daemon() { # NAME PROGRAM ARGUMENTS...
  setsid "${@:2}" -f -c "$C/ceph.conf" </dev/null >>"$C/log/$1.out" 2>&1 &
  echo $! >"$C/run/$1.pid"
  disown
}
# The Nth block of commands in the manual's page.
page_commands() { awk -v n="$1" '/^ *```/ {fences++; next} fences == 2 * n - 1 {sub(/^ +/, ""); print}' "$here/../../../docs/operations/cephfs.md"; }
mds_is_active() { ceph daemon "$C/run/mds.a.asok" status | grep -q '"state": "up:active"'; }

start_server() {
  local osd
  mkdir -p "$C"/{admin,run,log,mon,osd,mds,mgr/no-modules}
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
osd_data = $C/osd
mds_data = $C/mds
mgr_data = $C/mgr
mgr_module_path = $C/mgr/no-modules
bluestore_block_create = true
bluestore_block_size = $((20 << 30))
osd_op_queue = wpq
osd_pool_default_size = 1
osd_pool_default_pg_autoscale_mode = off
osd_crush_chooseleaf_type = 0
mon_allow_pool_size_one = true
mon_data_avail_crit = 1
auth_allow_insecure_global_id_reclaim = false
END
  ceph-authtool --create-keyring "$C/keyring" --gen-key -n mon. --cap mon 'allow *'
  key() { ceph-authtool "$C/keyring" --gen-key -n "$1" --cap mon "$2" --cap osd 'allow *' --cap mds "$3"; }
  key client.admin 'allow *' 'allow *'
  key osd.0 'allow profile osd' 'allow'
  key mds.a 'allow profile mds' 'allow'
  key mgr.a 'allow profile mgr' 'allow *'
  ceph-mon -c "$C/ceph.conf" --mkfs -i a --keyring "$C/keyring"
  cp "$C/keyring" "$C/mon/keyring"
  daemon mon.a ceph-mon -i a
  osd=$(cat /proc/sys/kernel/random/uuid)
  ceph osd create "$osd"
  ceph-osd -c "$C/ceph.conf" -i 0 --mkfs --osd-uuid "$osd" >"$C/log/mkfs.out" 2>&1
  daemon osd.0 ceph-osd -i 0
  # Without a manager the file system has a size of 0.
  daemon mgr.a ceph-mgr -i a
  daemon mds.a ceph-mds -i a
  ceph osd pool create meta 4
  ceph osd pool create data 4
  ceph fs new cephfs meta data
  await "active MDS" mds_is_active
  (cd "$C/admin" && eval "$(page_commands 1)")
}

install_client() { # N ETC
  mkdir -p "$2/ceph"
  cp "$C"/admin/* "$2/ceph/"
  page_commands 3 | if [ "$STORAGE" = ceph-fuse ]; then grep fuse.ceph; else grep -v fuse.ceph; fi >"$2/fstab"
}

restart_server() {
  kill -9 "$(cat "$C/run/mds.a.pid")"
  sleep 1
  daemon mds.a ceph-mds -i a
  await "active MDS" mds_is_active
}
