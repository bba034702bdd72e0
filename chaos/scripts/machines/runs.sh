# shellcheck shell=bash
# Sourced in the project's folder: the runs of `make machines` and of `make release-check`.

# Runs `chaos machines`: CHAOS ARGUMENTS... The guests' kernel and Debian are fetched first: the lab has no network but its own.
# With `--sid` as the first argument, the lab runs in a Debian sid, which has the newest Ceph.
machines() {
  if [ "${2:-}" = --sid ]; then
    . chaos/scripts/transports/sid.sh
    sid_install ceph-{mon,mgr,mgr-modules-core,osd,mds,fuse,common} fuse3 acl attr curl iproute2 iptables jq procps smbclient strace &&
      with_sid_as_root "$1" machines "${@:3}"
    return
  fi
  # shellcheck source=/dev/null
  case "${*:2}" in *ceph-kernel* | *nfs* | *guest*) . chaos/scripts/linux/guest.sh && guest_image "${HOLDFAST_LINUX_KERNEL:-}" >/dev/null ;; esac
  # shellcheck source=/dev/null
  case "${*:2}" in *"on lun"* | *"on drbd"*) . chaos/scripts/linux/guest.sh && guest_image "${HOLDFAST_LINUX_KERNEL:-}" "${DEVICE_MODULES[@]}" >/dev/null ;; esac
  case "${*:2}" in *--package*) chaos/scripts/machines/debian.sh >/dev/null ;; esac
  "$1" machines "${@:2}"
}

# Runs `chaos bench` on a mount of the newest Ceph, with the options of managed storage, but without the callers' groups: CHAOS MILLISECONDS CACHE-MIB ARGUMENTS...
# The files are small, so Ceph's cache is, too. Samba's libcephfs gets the same settings. The lab's own nodes are ended first.
bench_on_newest_ceph() {
  local settings="[client]\nclient_oc = ${CLIENT_OC:-true}\nclient_oc_size = $(($3 << 20))\nfuse_set_user_groups = false\nfuse_splice_read = false\ndebug_client = 0/0\n"
  local inside
  inside="printf '$settings' >>/etc/ceph/ceph.conf && umount -l /srv/shared &&
    ceph-fuse --id holdfast --fuse_disable_pagecache=true -o max_background=256,max_threads=1024 /srv/shared &&
    ceph-fuse --version >&2 && smbd --version >&2 &&
    $(printf '%q ' "$1" bench --shares-on /srv/shared --ceph-user holdfast --delay-on storage --delay-ms "$2" "${@:4}")"
  . chaos/scripts/transports/sid.sh
  sid_install samba samba-vfs-ceph fio &&
    machines "$1" --sid --fstab --exec "for n in 1 2 3; do \$LAB_SH crash \$n; done
      \$LAB_SH at 1 ${inside@Q}\"--mds-socket \$LAB/ceph/run/mds.a.asok\""
}

# Calls the function `run` with the arguments of each run that every release needs: PACKAGE
each_run() {
  local check
  run --on ceph-fuse
  run --sid
  run --package "$1"
  run --package "$1" --fault life --disks 1
  for check in hard_links replacements sizes remount late_recovery blocked_neighbours interrupted_restripe shadow_copy fence_key \
    managed acls tenants killed_mount other_storage moved_monitor removal read_only_mds tuning journal_readiness \
    subvolume entry_removal snapshot_order; do
    run --on ceph-fuse --exec "\$LAB_SH check $check"
  done
  for check in managed tenants blocked_neighbours; do run --sid --exec "\$LAB_SH check $check"; done
  run --fault journal --runs 8
  run --fault power-loss --disks 100 --disk-gib 1024
  run --sid --fault power-loss --disks 100 --disk-gib 1024
  run --sid --buffered --disks 1 --depth 32 --fault crash --fault power-loss --fault stuck-writes --fault late-return
  run --on glusterfs
  run --on glusterfs --default-options --disks 1
  # The MDS needs seconds to recover the size of so large a file: the first reads after the failover meet the old size.
  run --on ceph-kernel --fault power-loss --fence ceph --disks 1 --disk-gib 900 --no-journal
  run --on lun --disks 4
  run --on drbd --disks 4
  run --on loop --disks 100
  run --on lun --package "$1"
  run --on drbd --package "$1"
}

# Calls `run` for the long series and the less common set-ups: PACKAGE
each_long_run() {
  local lease power_loss size disks on check
  for lease in 1000 2000; do
    power_loss=(--on ceph-fuse --fault power-loss --lease-ms "$lease")
    run "${power_loss[@]}" --runs 9
    for size in 127 900; do run "${power_loss[@]}" --runs 6 --disks 1 --disk-gib $size; done
    run "${power_loss[@]}" --runs 3 --disks 20
  done
  for on in ceph-fuse glusterfs; do run --on $on --disks 1 --depth 32; done
  run --on ceph-fuse --fault freeze --runs 3
  for check in blocked_plain_share blocked_by_network full_load; do run --on ceph-fuse --exec "\$LAB_SH check $check"; done
  for check in subvolume_name fence_key entry_removal snapshot_order; do run --sid --exec "\$LAB_SH check $check"; done
  run --fault recovery-queue
  for check in inner_mount remount takeover; do run --on ceph-fuse --fstab --exec "\$LAB_SH check $check"; done
  run --on ceph-fuse --fstab --fault site-restart --fault stopped-mount --fault osd-network
  run --on ceph-fuse --random 3600 --disks 20
  run --fault journal --runs 100
  run --sid --fault journal --runs 24
  run --fault guest
  for disks in '1 900' '1 4096' '24 127'; do
    power_loss=(--fault power-loss --disks "${disks% *}" --disk-gib "${disks#* }")
    run "${power_loss[@]}"
    run --sid "${power_loss[@]}"
  done
  run --no-journal --fault power-loss --disks 1 --disk-gib 900
  run --on ceph-fuse --fault switch --runs 50
  run --on ceph-fuse --workload 100
  run --on ceph-fuse --quic
  run --on ceph-fuse --fence none
  run --on ceph-kernel --fence ceph
  run --on ceph-kernel --fault power-loss --fence ceph --disks 1 --disk-gib 8192
  run --on ceph-kernel --fence none
  for on in lun drbd; do
    run --on $on --disks 4 --runs 10
    run --on $on --disks 100 --fault power-loss --fault move --runs 3
    run --on $on --disks 4 --ext4
    run --on $on --exec "\$LAB_SH check life"
  done
  run --on nfs
  run --on nfs --default-options --disks 1
  run --package "$1" --quic
}
