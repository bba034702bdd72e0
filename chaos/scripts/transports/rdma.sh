#!/bin/bash
# `rdma.sh PROGRAM [CHECK...]`: the Linux kernel's client with SMB Direct and compression against three nodes, as root.
# Client and nodes share one emulated guest with soft-RoCE, so times mean nothing. The checks are in rdma-guest.sh.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/sid.sh"
[ "$(id -u)" = 0 ] || { echo "rdma: only root can install the guest" >&2; exit 77; }

sid_install kmod cpio xz-utils make gcc libc6-dev qemu-system-x86 busybox-static iproute2 procps cifs-utils \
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

# The guest's root is the sid itself, read-only.
work=$(mktemp -d -p "$SID")
trap 'rm -rf "$work"' EXIT
inside=/${work##*/}
strip -o "$work/holdfast" "$1"
cp "$here/rdma-guest.sh" "$work/"
mkdir -p "$work"/initrd/{bin,root}
cat >"$work/initrd/init" <<END
#!/bin/busybox sh
/bin/busybox --install -s /bin
for module in \$(cat /order); do insmod "/\$module"; done
mount -t 9p -o ro,trans=virtio,cache=loose,msize=524288 root /root
exec switch_root /root /bin/bash $inside/rdma-guest.sh ${*:2}
END
in_sid KERNEL="$kernel" bash -euc 'cd "$0/initrd" && chmod 755 init && cp /usr/bin/busybox bin/
  modprobe -S "$KERNEL" -a --show-depends virtio_pci 9pnet_virtio 9p | awk "\$1 == \"insmod\" && !seen[\$2]++ {print \$2}" |
    while read -r path; do name=$(basename "$path" .xz) && xz -dcf "$path" >"$name" && echo "$name"; done >order
  find . | cpio -o -H newc --quiet >../initrd.cpio' "$inside"
unshare --mount --net sh -ec 'mount --bind /dev "$0/dev"; mount -t proc proc "$0/proc"; exec timeout 1800 chroot "$0" "$@"' \
  "$SID" "${SID_ENV[@]}" qemu-system-x86_64 -nodefaults -no-reboot -display none -nic none -machine q35 \
  -accel tcg,thread=multi -cpu max,la57=off -m 4096 -smp 2 -serial stdio \
  -kernel "/usr/lib/modules/$kernel/vmlinuz" -initrd "$inside/initrd.cpio" \
  -append 'console=ttyS0 quiet loglevel=1 panic=1 no_timer_check mitigations=off' \
  -virtfs local,path=/,mount_tag=root,readonly=on,security_model=none,multidevs=remap </dev/null |
  sed -u 's/\r$//' | tee "$work/output"
grep -qx 'all held' "$work/output"
