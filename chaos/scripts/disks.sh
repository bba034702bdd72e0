#!/bin/bash
# `disks.sh CHAOS [STORAGE...] [-- ARGUMENTS OF chaos bench]`: virtual disks beside fio and smbd. As root.
# STORAGE: newest-20 (the newest Ceph), cephfs-20, cephfs-2 and glusterfs-2 (milliseconds away), xfs.
# Default: all.
# MOUNT_OPTIONS: further arguments of ceph-fuse, such as '-o max_background=256,max_threads=256'.
set -uo pipefail
export PATH=$PATH:/usr/sbin:/sbin
chaos=$1 storages=()
shift
while (($#)) && [ "$1" != -- ]; do storages+=("$1") && shift; done
shift
((${#storages[@]})) || storages=(newest-20 cephfs-20 cephfs-2 glusterfs-2 xfs)
[[ $* == *--seconds* ]] || set -- "$@" --seconds 3
. chaos/scripts/machines/runs.sh
bench=$(printf '%q ' "$chaos" bench --only disks "$@")

# On the mount of the lab's first machine, whose own nodes are ended first.
in_lab() { # STORAGE MILLISECONDS COMMAND-BEFORE
  local inside="$3 && $bench --shares-on /srv/shared --delay-on storage --delay-ms $2"
  "$chaos" machines --on "$1" --fstab --exec "for n in 1 2 3; do \$LAB_SH crash \$n; done; \$LAB_SH at 1 ${inside@Q}"
}

on_xfs() {
  local dir device rc
  dir=$(mktemp -d) && mkdir "$dir/mount" && truncate -s 4G "$dir/image" && mkfs.xfs -q "$dir/image" || return
  # The image's own pages are not cached either.
  device=$(losetup --find --show --direct-io=on "$dir/image") || return
  unshare --mount bash -c "mount $device $dir/mount && chmod 755 $dir && $bench --shares-on $dir/mount"
  rc=$?
  losetup --detach "$device"
  rm -r "$dir"
  return $rc
}

# The files are small, so ceph-fuse's cache is, too.
remount="umount -l /srv/shared && mount /srv/shared -o ceph.client_oc_size=8388608"
[ -z "${MOUNT_OPTIONS+set}" ] ||
  remount="umount -l /srv/shared && ceph-fuse --id holdfast --client_oc_size=8388608 $MOUNT_OPTIONS /srv/shared"
rc=0
for storage in "${storages[@]}"; do
  echo "== $storage" >&2
  case $storage in
    newest-[0-9]*) bench_on_newest_ceph "$chaos" "${storage#*-}" 8 --only disks "$@" ;;
    cephfs-[0-9]*) in_lab ceph-fuse "${storage#*-}" "ceph-fuse --version >&2 && $remount" ;;
    glusterfs-[0-9]*) in_lab glusterfs "${storage#*-}" true ;;
    xfs) on_xfs ;;
    *) sed -n '2,/^set /s/^# \?//p' "$0" >&2 && exit 64 ;;
  esac || rc=1
done
exit $rc
