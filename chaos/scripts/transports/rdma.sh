#!/bin/bash
# `rdma.sh PROGRAM [CHECK...]`: the Linux kernel's client with SMB Direct and compression against three nodes, as root.
# Client and nodes share one emulated guest with soft-RoCE, so times mean nothing. The checks are in rdma-guest.sh.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/sid.sh"
[ "$(id -u)" = 0 ] || { echo "rdma: only root can install the guest" >&2; exit 77; }

sid_install kmod xz-utils make gcc libc6-dev iproute2 procps cifs-utils \
  ibverbs-providers librdmacm1t64 linux-source strace
kernel=$(sid_kernel)
sid_install "linux-headers-$kernel"

# Debian builds the client without SMB Direct and without compression.
[ -e "$SID/usr/lib/modules/$kernel/updates/cifs.ko" ] || in_sid KERNEL="$kernel" bash -eu >&2 <<'END'
cd "$(mktemp -d)"
tar xf /usr/src/linux-source-*.tar.xz --strip-components=1 --wildcards \
  '*/fs/smb' '*/fs/nls/*.h' '*/fs/internal.h' '*/include/uapi/linux/cifs' '*/scripts/asn1_compiler.c' '*/include/linux/asn1*.h'
headers=/usr/lib/modules/$KERNEL/build
gcc -w -I include -o "$headers/scripts/asn1_compiler" scripts/asn1_compiler.c
make -s -j"$(nproc)" -C "$headers" M="$PWD/fs/smb" CONFIG_SMBFS= CONFIG_SMB_SERVER= CONFIG_DEBUG_INFO_BTF_MODULES= \
  CONFIG_SMBDIRECT=m CONFIG_CIFS_SMB_DIRECT=y CONFIG_CIFS_COMPRESSION=y modules \
  KCFLAGS="-g0 -I$PWD/include/uapi -DCONFIG_SMBDIRECT_MODULE=1 -DCONFIG_CIFS_SMB_DIRECT=1 -DCONFIG_CIFS_COMPRESSION=1"
install -D -m 644 -t "/usr/lib/modules/$KERNEL/updates" fs/smb/{smbdirect/smbdirect,client/cifs}.ko
depmod "$KERNEL"
END

. "$here/../linux/guest.sh"
image=$(guest_image sid)
work=$(mktemp -d -p "$SID")
trap 'rm -rf "$work"' EXIT
strip -o "$work/holdfast" "$1"
cp "$here/rdma-guest.sh" "$work/"
# The guest's image may have loaded Debian's own client.
unshare --net --pid --fork --kill-child bash -ec '
  . "$0/../linux/guest.sh"
  GUEST_MACHINE+=(-cpu max,la57=off -m 4096 -smp 2)
  guest_start "$1" "$2/console"
  GUEST_ECHO=1 guest "rmmod cifs && chroot ${2%/*} bash /${2##*/}/rdma-guest.sh $3"' "$here" "$image" "$work" "${*:2}"
