# Sourced by lab.sh: the kernel's NFS server on a fourth guest, mounted as docs/operations/filesystems.md says.

start_server() {
  power_on 4
  plug 4
  # Recent kernels delegate timestamps.
  [ -z "${HOLDFAST_LINUX_KERNEL:-}" ] || at 4 "echo 0 >/proc/sys/fs/leases-enable"
  at 4 "mkdir -p /var/lib/export /var/lib/nfs/v4recovery && touch /var/lib/nfs/etab /var/lib/nfs/rmtab &&
    mount -t nfsd nfsd /proc/fs/nfsd &&
    exportfs -o rw,sync,no_root_squash,no_subtree_check,fsid=0 ${NETWORK[storage]}.0/24:/var/lib/export &&
    rpc.mountd --no-nfs-version 2 --no-nfs-version 3 --no-udp --no-tcp && rpc.nfsd --no-nfs-version 3 --no-udp 8"
}

install_client() { # N ETC
  local options=vers=4.2,hard,actimeo=0,lookupcache=none
  [ -z "${DEFAULT_OPTIONS:-}" ] || options=defaults
  echo "${NETWORK[storage]}.14:/ $MOUNT nfs4 $options 0 0" >"$2/fstab"
}

restart_server() { at 4 "rpc.nfsd 0 && sleep 1 && exportfs -f && rpc.nfsd --no-nfs-version 3 --no-udp 8"; }
