# shellcheck shell=bash
# Sourced by ceph.sh: managed storage, disk space and the order of snapshots. Each check fails with a reason.

add_user() { at 1 "echo '$PASSWORD' | holdfast user add $1 --password-stdin"; }
add_pool() { ceph osd pool create "$1" 4 && ceph fs add_data_pool cephfs "$1"; }

# A storage with keys that Ceph's administrator has made, a directory and a pool of its own, and a closed share.
check_managed() {
  local add="holdfast storage add second --cephfs cephfs --client ${STORAGE#ceph-} --path /part --data-pool fast"
  expect_text 'no data pool' at 2 "$add $ADMIN_KEY"
  add_pool fast
  at 1 "mkdir $MOUNT/part"
  (cd "$LAB" && eval "$(at 2 "$add --print-commands")")
  at 2 "$add --ceph-conf $LAB/holdfast.conf --keyring $LAB/holdfast.keyring"
  add_user host && add_user guest1
  at 1 "holdfast group add hosts && holdfast group member add hosts host"
  at 3 "holdfast share add vms --storage second --for hyper-v --grant hosts && holdfast share add outer=/srv/second"
  USER_NAME=host await "write of a host" smb 2 vms 'put /etc/passwd disk'
  expect_text 'object_size=67108864 pool=fast' at 1 "getfattr -n ceph.file.layout /srv/second/vms/disk"
  USER_NAME=guest1 expect_text ACCESS_DENIED smb 2 vms 'put /etc/passwd disk'
  USER_NAME=guest1 expect_text ACCESS_DENIED smb 2 outer 'put /etc/passwd vms/disk'

  at 1 "holdfast export >/run/export.toml && holdfast support-bundle --output /run/bundle.tar.gz" >/dev/null
  at 1 "! { zcat /run/bundle.tar.gz; cat /run/export.toml; holdfast audit --json; } | grep -acF '$(awk '/key =/ {print $3}' "$LAB/holdfast.keyring")'"
  at 1 "! grep -rlF '$(ceph-authtool "$C/keyring" --print-key)' /var/lib/holdfast"
  expect_text 'remove its shares first' at 1 "holdfast storage remove second"
  at 1 "holdfast share remove vms && holdfast share remove outer && holdfast storage remove second"
  for n in 1 2 3; do await "unmount" at "$n" "! grep /srv/second /proc/mounts && ! test -e /var/lib/holdfast/ceph/second.keyring"; done
  expect_text 'add storage second' at 1 "CEPH_CONF=$C/ceph.conf holdfast apply /run/export.toml"
  expect_text 'the cluster matches' at 1 "holdfast apply /run/export.toml"
  USER_NAME=host await "file after apply" smb 3 vms 'get disk -'
}

# POSIX ACLs and supplementary groups apply, also after an upgrade. A mount without ACLs admits nobody by the mode alone.
check_acls() {
  local n file=$MOUNT/share/with-acl note=/var/lib/holdfast/ceph/shared.mounted
  for n in 4001 4002; do at 1 "echo '$PASSWORD' | holdfast user add u$n --uid $n --gid $n --password-stdin"; done
  at 1 "echo content >$file && chown 0:4002 $file && chmod 600 $file && setfacl -m u:4001:r $file &&
    echo content >$file.not && chown 0:4002 $file.not && chmod 604 $file.not"
  reads() { USER_NAME=u$2 expect_text "$3" smb "$1" share 'get with-acl -'; }
  await "ACL at node 2" reads 2 4001 content
  reads 2 4002 ACCESS_DENIED
  expect_text 'Permission denied' at 2 "setpriv --reuid 4003 --regid 4003 --groups 4002 cat $file.not"
  [ "$STORAGE" = ceph-fuse ] || return 0

  restart_node() { # COMMAND
    at 3 'kill $(cat /run/holdfast.pid)'
    has_stopped() { ! runs 3; }
    await "stop of node 3" has_stopped
    at 3 "$1 && $LAB/start-node"
  }
  restart_node "umount -l $MOUNT && ceph-fuse -c $C/ceph.conf $MOUNT 2>/dev/null"
  await "foreign mount at node 3" reads 3 4001 ACCESS_DENIED
  reads 3 4002 ACCESS_DENIED
  # The node's note of its own mount, as 0.5.0 writes it.
  restart_node "id=\$(getfattr --absolute-names --only-values -n ceph.client_id $MOUNT | tr -dc 0-9) &&
    sed -i -E \"s/^[0-9]+/\$id/\" $note && rm ${note%.*}.options"
  await "new mount at node 3" reads 3 4001 content
  await "node 3" serves 3
}

# A subvolume takes shares and snapshots. It is made by hand, because the lab's manager has no modules.
check_subvolume() {
  local path=/volumes/_nogroup/sub/data
  at 1 "mkdir -p $MOUNT$path && cd $MOUNT$path && setfattr -n ceph.dir.subvolume -v 1 .. &&
    setfattr -n ceph.quota.max_bytes -v $((1 << 30)) . && setfattr -n ceph.dir.layout.pool_namespace -v fsvolumens_sub ."
  at 1 "holdfast storage add sub --cephfs cephfs --path $path $ADMIN_KEY"
  at 2 "holdfast share add sub --storage sub --for sql --grant $USER_NAME"
  await "write" smb 3 sub 'put /etc/passwd disk'
  expect_text 'object_size=67108864 pool=data pool_namespace=fsvolumens' at 1 "getfattr -n ceph.file.layout /srv/sub/*/sub/disk"
  at 1 "holdfast snapshot create sub"
  await "size of the subvolume" expect_text "\"size_bytes\":$((1 << 30))" at 1 "holdfast share list --json"
}

# A subvolume that Ceph's manager has made. Needs --sid: the manager's modules fail on Debian 12.
check_subvolume_name() {
  kill -9 "$(cat "$C/run/mgr.a.pid")"
  daemon mgr.a ceph-mgr -i a --mgr-module-path /usr/share/ceph/mgr
  await "manager" ceph fs subvolumegroup create cephfs smb
  ceph fs subvolume create cephfs named --group_name smb --namespace-isolated
  expect_text 'does not exist' at 1 "holdfast storage add named --cephfs cephfs --subvolume named $ADMIN_KEY"
  at 1 "holdfast storage add named --cephfs cephfs --subvolume smb/named $ADMIN_KEY"
  at 2 "holdfast share add named --storage named --for sql --grant $USER_NAME"
  await "write" smb 3 named 'put /etc/passwd disk'
  at 1 "cmp /etc/passwd $MOUNT$(ceph fs subvolume getpath cephfs named smb)/named/disk && holdfast snapshot create named"
}

# Holdfast takes mounts over from fstab, node by node. Needs --fstab.
check_takeover() {
  local n
  smb 1 share 'put /etc/passwd before'
  expect_text 'fs3: mounted outside Holdfast' add_storage
  for n in 1 2 3; do
    at "$n" "holdfast node drain $n && : >/etc/fstab && rm /etc/ceph/ceph.c* && umount -l $MOUNT"
    await "mount at node $n" at "$n" "holdfast storage list | grep -x '  fs$n: mounted'"
    at "$n" "holdfast node undrain $n"
    await "file at node $n" smb "$n" share 'get before -'
  done
  unplug 2 && power_off 2
  await "eviction" expect_text "${NETWORK[storage]}.12:" ceph osd blocklist ls
}

# The entry of an evicted mount is removed after that mount is gone.
check_entry_removal() {
  is_listed() { ceph osd blocklist ls 2>/dev/null | grep -F "${NETWORK[storage]}.12:"; }
  # A node records its mount when it opens a share.
  await "write" smb 2 share 'put /etc/passwd written'
  unplug 2 && power_off 2
  await "eviction" is_listed
  recover 2
  await "removal" expect_text 'blocklist entry removed' node_log 2
  is_unlisted() { ! is_listed; }
  await "empty blocklist" is_unlisted
}

# A share shows its quota and its pool, and health names what cannot grow.
check_space() {
  local small=$MOUNT/small
  add_pool small && ceph osd pool set-quota small max_bytes $((1 << 30))
  at 1 "mkdir -m 777 $small && setfattr -n ceph.dir.layout.pool -v small $small && holdfast share add small=$small,ca"
  await "size of the pool" expect_text "\"size_bytes\":$((1 << 30))" at 2 "holdfast share list --json"
  at 1 "truncate -s 700M $small/a $small/b"
  await "finding about the pool" expect_text pool_overcommitted status 3
  at 1 "rm $small/b && setfattr -n ceph.quota.max_bytes -v $((704 << 20)) $small"
  await "finding about the quota" expect_text 'share small is 99 % full' status 3
  at 1 "rm $small/a && setfattr -n ceph.quota.max_bytes -v 0 $small"
}

# No snapshot has a write that follows it, although the writer's node has lost the MDS. A long loss fails the snapshot.
check_snapshot_order() {
  local directory=$MOUNT/share/ordered ports seconds said
  ports=$(ceph fs dump 2>/dev/null | grep up:active | grep -oE "$SERVER:[0-9]+" | cut -d: -f2 | paste -sd,)
  # The writer keeps its file open, and so needs no MDS.
  at 2 "mkdir $directory && mkfifo /run/go /run/done && setsid -f python3 -c '
import os
file = os.open(\"$directory/file\", os.O_CREAT | os.O_WRONLY | os.O_DIRECT)
while True:
    os.pwrite(file, open(\"/run/go\", \"rb\").read(), 0); open(\"/run/done\", \"w\").close()' </dev/null >/dev/null 2>&1"
  write() { at 2 "echo $1 >/run/go && cat /run/done"; }
  # An earlier loss would stop the creator before its snapshot. So it pauses in that call, and the loss begins then.
  at 1 "setsid -f strace -qq -f -p \$(cat /run/holdfast.pid) -P $MOUNT/share/.snap -e trace=mkdirat \
    -e inject=mkdirat:delay_enter=2s -A -o /run/calls </dev/null >/dev/null 2>&1"
  await "strace" at 1 '! grep "TracerPid:.0" /proc/$(cat /run/holdfast.pid)/task/*/status'
  for seconds in 4 12; do
    write before
    at 1 ': >/run/calls'
    { await "snapshot" at 1 'grep mkdirat /run/calls' && drop_packets 2 -p tcp -m multiport --ports "$ports" && sleep "$seconds" && repair_network 2; } &
    if said=$(at 1 "holdfast snapshot create share" 2>&1); then write later!; fi
    echo "$said"
    wait $!
    at 3 "grep -q before $directory/.snap/*/file && ! grep later $directory/.snap/*/file" >&2
  done
  at 1 'pkill -x strace'
  expect_text 'node 2 has not seen the snapshot' echo "$said"
}
