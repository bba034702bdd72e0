# Sourced: a Linux machine under QEMU, with Debian's kernel and this machine's programs (read-only).
# It has an interface at each of tap1 and tap2, and runs the lines that `guest` gives it.

# With `system=DEVICE` as well, the guest boots the Debian on that device.
GUEST_KERNEL_OPTIONS='console=ttyS0 panic=-1 mitigations=off'
# QEMU's options for the machine itself.
GUEST_MACHINE=(-accel tcg -cpu max -m 1024 -nodefaults -display none -no-reboot -append "$GUEST_KERNEL_OPTIONS"
  -virtfs local,path=/,mount_tag=host,security_model=none,readonly=on,multidevs=remap)
# Beside the modules of every guest: those of network file systems, or those of a failover storage.
CLIENT_MODULES=(aesni-intel cmac ccm gcm ctr ecb ghash sha512 md4 nls_utf8 cifs nbd cbc ceph nfsv4 nfsd)
DEVICE_MODULES=(sd_mod iscsi_tcp iscsi_target_mod target_core_iblock dm-delay drbd)
GUEST_NETWORK=(-nic "tap,ifname=tap1,script=no,downscript=no,model=virtio-net-pci"
  -nic "tap,ifname=tap2,script=no,downscript=no,model=virtio-net-pci")

# Prints the module for this version of sid's kernel.
cifs_with_witness() {
  local source=linux-source-$(cut -d. -f1,2 <<<"$1")
  sid_install "linux-headers-$1" "$source" make gcc libc6-dev xz-utils || return
  in_sid sh -ec "cd /usr/src
    [ -d $source/scripts ] || tar xf $source.tar.xz $source/fs/smb $source/fs/nls $source/include/linux $source/scripts
    cd $source; gcc -w -idirafter include -o ../linux-headers-$1/scripts/asn1_compiler scripts/asn1_compiler.c
    make -s -j\$(nproc) -C ../linux-headers-$1 M=\$PWD/fs/smb/client CONFIG_CIFS_SWN_UPCALL=y CONFIG_DEBUG_INFO_BTF_MODULES= \
      KCFLAGS='-DCONFIG_CIFS_SWN_UPCALL=1 -g0' modules >&2
    cat fs/smb/client/cifs.ko"
}

# Prints the folder with `vmlinuz` and `initrd`, which are made once: of the kernel that a package depends on, or with `sid`
# of Debian sid's. With `sid-witness`, its SMB client is compiled again with the mount option `witness`, which Debian leaves out.
# Further arguments name the modules to load instead of CLIENT_MODULES.
guest_image() {
  local package=${1:-linux-image-amd64} out work version vmlinuz module name modules=("${@:2}")
  (($# > 1)) || modules=("${CLIENT_MODULES[@]}")
  out=$CARGO_TARGET_DIR/linux-$(cat "${BASH_SOURCE[0]}" - <<<"$package ${*:2}" | sha256sum | cut -c1-12)
  [ -f "$out/initrd" ] && { echo "$out"; return; }
  work=$(mktemp -d)
  if [[ $package =~ ^sid(-witness)?$ ]]; then
    # shellcheck source=chaos/scripts/transports/sid.sh
    . "$(dirname "${BASH_SOURCE[0]}")/../transports/sid.sh"
    version=$(sid_kernel) || return
    ln -s "$SID" "$work/kernel"
    vmlinuz=$SID/usr/lib/modules/$version/vmlinuz
  else
    name=$(apt-cache depends "$package" | awk '/Depends/ {print $2; exit}')
    [ -n "$name" ] || { echo "linux: apt knows no $package: this needs Debian on amd64" >&2; return 69; }
    (cd "$work" && apt-get download -qq -o APT::Sandbox::User=root "$name" && dpkg-deb -x ./*.deb kernel) >&2
    [ -e "$work/kernel/lib" ] || ln -s usr/lib "$work/kernel/lib"
    version=$(ls "$work/kernel/lib/modules")
    vmlinuz=$work/kernel/boot/vmlinuz-$version
  fi
  depmod -b "$work/kernel" "$version"
  mkdir -p "$out" "$work"/root/{bin,dev,host,modules}
  cp "$(command -v busybox)" "$work/root/bin/"
  for name in virtio_pci virtio_net 9pnet_virtio 9p crc32c loop quota_v2 ext4 xfs virtio_blk overlay "${modules[@]}"; do
    modprobe -d "$work/kernel" -S "$version" --show-depends "$name" 2>/dev/null || true
  done | awk '$1 == "insmod" && !seen[$2]++ {print $2}' | while read -r module; do
    name=$(basename "$module" .xz)
    xz -dcf "$module" >"$work/root/modules/$name" && echo "/modules/$name"
  done >"$work/root/order"
  [ "$package" != sid-witness ] || cifs_with_witness "$version" >"$work/root/modules/cifs.ko" || return
  cat >"$work/root/init" <<'INIT'
#!/bin/busybox sh
/bin/busybox --install /bin
mount -t devtmpfs dev /dev
for module in $(cat /order); do insmod "$module"; done
if [ -n "$system" ]; then
  mount -t ext4 "$system" /host
  # As after any boot, DRBD is not loaded yet.
  modules=/host/usr/lib/modules/$(uname -r)
  rmmod drbd; mkdir -p "$modules"; cp /modules/drbd.ko "$modules"; chroot /host /usr/sbin/depmod; sync
  exec switch_root /host /sbin/init
fi
mount -t 9p -o ro,trans=virtio,cache=loose,msize=262144 host /host
mount -t proc proc /host/proc; mount -t devtmpfs dev /host/dev; mount -t sysfs sys /host/sys
mount -t tmpfs run /host/run; mount -t tmpfs tmp /host/var/tmp
ip link set lo up
for link in 1 2; do
  ip address add 10.96.$link.2/24 dev eth$((link - 1)); ip link set eth$((link - 1)) up
done
exec <>/dev/ttyS1 >&0 2>&0
stty raw -echo
echo ready
# As the root of its mounts, not by chroot: programs there can make mount namespaces.
exec switch_root /host /usr/bin/env -i PATH=/usr/sbin:/usr/bin HOME=/run /bin/sh -c 'cat | sh'
INIT
  chmod 755 "$work/root/init"
  cp "$vmlinuz" "$out/vmlinuz"
  (cd "$work/root" && find . | cpio --quiet -o -H newc) >"$work/initrd" && mv "$work/initrd" "$out/initrd"
  rm -rf "$work"
  echo "$out"
}

# Starts it from that folder; its kernel's messages go to a file.
guest_start() {
  local image=$1 log=$2
  coproc GUEST {
    exec qemu-system-x86_64 "${GUEST_MACHINE[@]}" -kernel "$image/vmlinuz" -initrd "$image/initrd" \
      -serial "file:$log" -serial stdio "${GUEST_NETWORK[@]}"
  }
  read -r -t 600 <&"${GUEST[0]}" || { echo "linux: the guest does not start" >&2; tail "$log" >&2; return 1; }
}

# Runs one line there. Its output is in $said, or with GUEST_ECHO is printed, and its exit code is ours.
guest() {
  local line
  said=
  printf '{ %s\n} </dev/null 2>&1; echo "\n@done $?"\n' "$1" >&"${GUEST[1]}"
  while read -r -t 900 line <&"${GUEST[0]}"; do
    case $line in
      "@done 0") said=${said%$'\n'} && return ;;
      "@done "*) echo "in the guest: $1"$'\n'"$said" >&2 && return 1 ;;
      ?*) if [ -n "${GUEST_ECHO:-}" ]; then echo "$line"; else said+=$line$'\n'; fi ;;
    esac
  done
  echo "in the guest, no end: $1"$'\n'"$said" >&2
  return 1
}
