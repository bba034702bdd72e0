#!/bin/bash
# Installs what a fresh Debian or Ubuntu machine lacks: a C++ compiler and libclang (RocksDB), CMake (RDMA), MIT's Kerberos library, smbclient and
# smbtorture (tests).
# `setup.sh tests`: also a key distribution centre and a domain controller, ip and iptables, for tests in network namespaces, bindfs, for a mount of each node,
# Chromium, promtool, tshark, strace and Ceph.
# `setup.sh clusterfs`: also GlusterFS, bindfs and the programs that format file systems.
# `setup.sh linux`: also QEMU, and what its guest is made of.
# `setup.sh machines`: what `clusterfs` and `linux` need, Ceph, the NFS server, and what installs and boots a Debian in a container.
# Starts and enables no service. Says nothing and changes nothing when all of it is there.
set -euo pipefail
need=()
command -v clang++ >/dev/null || need+=(clang)
command -v cc >/dev/null || need+=(gcc libc6-dev)
command -v make >/dev/null || need+=(make)
command -v cmake >/dev/null || need+=(cmake)
ls /usr/lib/llvm-*/lib/libclang.so* /usr/lib/*/libclang*.so* >/dev/null 2>&1 || need+=(libclang-dev)
command -v smbclient >/dev/null || need+=(smbclient)
command -v smbtorture >/dev/null || need+=(samba-testsuite)
command -v jq >/dev/null || need+=(jq)
{ command -v krb5-config && pkg-config --exists mit-krb5-gssapi; } >/dev/null 2>&1 || need+=(libkrb5-dev pkg-config)
if [ "${1:-}" = tests ]; then
  PATH=$PATH:/usr/sbin:/sbin
  command -v ip >/dev/null || need+=(iproute2)
  command -v iptables >/dev/null || need+=(iptables)
  command -v krb5kdc >/dev/null || need+=(krb5-kdc)
  command -v kadmin.local >/dev/null || need+=(krb5-admin-server)
  command -v kinit >/dev/null || need+=(krb5-user)
  command -v setfattr >/dev/null || need+=(attr)
  command -v curl >/dev/null || need+=(curl)
  command -v lz4 >/dev/null || need+=(lz4)
  command -v tshark >/dev/null || need+=(tshark)
  command -v strace >/dev/null || need+=(strace)
  command -v bindfs >/dev/null || need+=(bindfs)
  command -v mkfs.xfs >/dev/null || need+=(xfsprogs)
  command -v mkfs.btrfs >/dev/null || need+=(btrfs-progs)
  # A browser that tests drive.
  command -v chromedriver >/dev/null || need+=(chromium chromium-driver)
  command -v promtool >/dev/null || need+=(prometheus)
  # A domain controller. Debian 13 has its program in samba-ad-dc.
  [ -e /usr/share/samba/setup/ad-schema ] || need+=(samba-ad-provision)
  [ -e /usr/lib/"$(uname -m)"-linux-gnu/samba/vfs/acl_xattr.so ] || need+=(samba-vfs-modules)
  [ -e /usr/lib/"$(uname -m)"-linux-gnu/samba/ldb/samba_dsdb.so ] || need+=(samba-dsdb-modules)
  command -v adcli >/dev/null || need+=(adcli)
  command -v ldapsearch >/dev/null || need+=(ldap-utils)
  ls /usr/lib/*/sasl2/libgssapiv2.so >/dev/null 2>&1 || need+=(libsasl2-modules-gssapi-mit)
  command -v samba >/dev/null || need+=(samba samba-ad-dc)
fi
if [[ ${1:-} =~ ^(tests|machines)$ ]]; then
  for program in ceph-mon ceph-mgr ceph-osd ceph-mds ceph-fuse; do command -v $program >/dev/null || need+=($program); done
  command -v ceph >/dev/null || need+=(ceph-common)
fi
if [ "${1:-}" = machines ]; then
  [ -e /usr/sbin/rpc.nfsd ] || need+=(nfs-kernel-server)
  [ -e /usr/sbin/debootstrap ] || need+=(debootstrap)
  command -v systemd-nspawn >/dev/null || need+=(systemd-container)
  command -v expect >/dev/null || need+=(expect)
  command -v fio >/dev/null || need+=(fio)
  command -v setfattr >/dev/null || need+=(attr)
fi
if [[ ${1:-} =~ ^(clusterfs|machines)$ ]]; then
  PATH=$PATH:/usr/sbin:/sbin
  command -v glusterd >/dev/null || need+=(glusterfs-server)
  command -v glusterfs >/dev/null || need+=(glusterfs-client)
  command -v bindfs >/dev/null || need+=(bindfs)
  command -v mkfs.xfs >/dev/null || need+=(xfsprogs)
  command -v mkfs.btrfs >/dev/null || need+=(btrfs-progs)
  command -v ip >/dev/null || need+=(iproute2)
fi
if [[ ${1:-} =~ ^(linux|machines)$ ]]; then
  PATH=$PATH:/usr/sbin:/sbin
  command -v qemu-system-x86_64 >/dev/null || need+=(qemu-system-x86)
  dpkg -s busybox-static >/dev/null 2>&1 || need+=(busybox-static)
  command -v mount.cifs >/dev/null || need+=(cifs-utils)
  command -v depmod >/dev/null || need+=(kmod)
  command -v xz >/dev/null || need+=(xz-utils)
  command -v rsync >/dev/null || need+=(rsync)
  [ -x /usr/bin/python3 ] || need+=(python3)
  command -v xfs_quota >/dev/null || need+=(xfsprogs)
  command -v cpio >/dev/null || need+=(cpio)
  command -v git >/dev/null || need+=(git)
  command -v tc >/dev/null || need+=(iproute2)
fi
if ((${#need[@]})); then
  command -v apt-get >/dev/null || {
    echo "setup: missing ${need[*]}, and there is no apt-get here: install them by hand, then run this again" >&2
    exit 69
  }
  echo "setup: installing ${need[*]}" >&2
  "$(dirname "$0")/apt-install.sh" "${need[@]}"
fi
command -v cargo >/dev/null || {
  echo "setup: no Rust toolchain (cargo): install Rust 1.95 or newer with rustup, then run this again" >&2
  exit 69
}
