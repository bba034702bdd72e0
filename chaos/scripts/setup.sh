#!/bin/bash
# Installs what a fresh Debian or Ubuntu machine lacks for a build: Clang (RocksDB), CMake (RDMA), jq and MIT's Kerberos library.
# Without apt, or without root and sudo, it names what is missing.
# `setup.sh client`: also smbclient, for `make test`.
# `setup.sh tests`: also what `make test-system` needs: smbtorture, a domain controller, Ceph, Chromium and smaller tools.
# `setup.sh clusterfs`: also GlusterFS, bindfs and the programs that format file systems.
# `setup.sh linux`: also QEMU, what its guest is made of, and the programs that run there.
# `setup.sh devices`: what `linux` needs, and the programs of iSCSI, DRBD and the device mapper.
# `setup.sh machines`: what `clusterfs` and `devices` need, Ceph, the NFS server, and what installs and boots a Debian in a container.
# Starts and enables no service. Says nothing and changes nothing when all of it is there.
set -euo pipefail
# Where bindgen looks for it.
has_libclang() {
  local directory
  [ ! -f "${LIBCLANG_PATH:-}" ] || return 0
  for directory in "${LIBCLANG_PATH:-}" "$("${LLVM_CONFIG_PATH:-llvm-config}" --libdir 2>/dev/null)" \
    $(tr : ' ' <<<"${LD_LIBRARY_PATH:-} ${LIBRARY_PATH:-}") /usr{,/local}/lib*{,/*,/*/lib*} /usr/local/llvm*/lib*; do
    if compgen -G "$directory/libclang.so*" || compgen -G "$directory/libclang-[0-9]*.so*"; then return 0; fi
  done >/dev/null
  return 1
}
need=()
{ command -v clang++ >/dev/null && has_libclang; } || need+=(clang)
command -v cc >/dev/null || need+=(gcc libc6-dev)
command -v make >/dev/null || need+=(make)
command -v cmake >/dev/null || need+=(cmake)
[ -z "${1:-}" ] || command -v smbclient >/dev/null || need+=(smbclient)
command -v jq >/dev/null || need+=(jq)
{ command -v krb5-config && pkg-config --exists mit-krb5-gssapi; } >/dev/null 2>&1 || need+=(libkrb5-dev pkg-config)
if [ "${1:-}" = tests ]; then
  PATH=$PATH:/usr/sbin:/sbin
  command -v ip >/dev/null || need+=(iproute2)
  command -v smbtorture >/dev/null || need+=(samba-testsuite)
  command -v iptables >/dev/null || need+=(iptables)
  command -v krb5kdc >/dev/null || need+=(krb5-kdc)
  command -v kadmin.local >/dev/null || need+=(krb5-admin-server)
  command -v kinit >/dev/null || need+=(krb5-user)
  command -v setfattr >/dev/null || need+=(attr)
  command -v setfacl >/dev/null || need+=(acl)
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
  # The machines join a domain, and have firewalls.
  "$0" tests
  [ -e /usr/sbin/rpc.nfsd ] || need+=(nfs-kernel-server)
  [ -e /usr/sbin/debootstrap ] || need+=(debootstrap)
  command -v systemd-nspawn >/dev/null || need+=(systemd-container)
  command -v expect >/dev/null || need+=(expect)
  command -v fio >/dev/null || need+=(fio)
  command -v setfattr >/dev/null || need+=(attr)
  command -v setfacl >/dev/null || need+=(acl)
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
if [[ ${1:-} =~ ^(linux|devices|machines)$ ]]; then
  PATH=$PATH:/usr/sbin:/sbin
  command -v qemu-system-x86_64 >/dev/null || need+=(qemu-system-x86)
  command -v qemu-img >/dev/null || need+=(qemu-utils)
  compgen -G '/usr/lib/postgresql/*/bin/pgbench' >/dev/null || need+=(postgresql)
  dpkg -s busybox-static >/dev/null 2>&1 || need+=(busybox-static)
  command -v mount.cifs >/dev/null || need+=(cifs-utils)
  command -v depmod >/dev/null || need+=(kmod)
  command -v xz >/dev/null || need+=(xz-utils)
  command -v rsync >/dev/null || need+=(rsync)
  /usr/bin/python3 -c 'import samba' 2>/dev/null || need+=(python3-samba)
  command -v xfs_quota >/dev/null || need+=(xfsprogs)
  command -v cpio >/dev/null || need+=(cpio)
  command -v git >/dev/null || need+=(git)
  command -v tc >/dev/null || need+=(iproute2)
fi
if [[ ${1:-} =~ ^(devices|machines)$ ]]; then
  command -v iscsistart >/dev/null || need+=(open-iscsi)
  command -v drbdsetup >/dev/null || need+=(drbd-utils)
  command -v dmsetup >/dev/null || need+=(dmsetup)
fi
if ((${#need[@]})); then
  {
    command -v apt-get >/dev/null && { [ "$(id -u)" = 0 ] || command -v sudo >/dev/null; } &&
      echo "setup: installing ${need[*]}" >&2 && "$(dirname "$0")/apt-install.sh" "${need[@]}"
  } || {
    echo "setup: these Debian packages, or your distribution's equivalents, are missing: ${need[*]}" >&2
    echo "setup: install them, or add their programs to PATH, then run this again" >&2
    exit 69
  }
fi
command -v cargo >/dev/null || {
  echo "setup: no Rust toolchain (cargo): install Rust 1.100 or newer with rustup, then run this again" >&2
  exit 69
}
