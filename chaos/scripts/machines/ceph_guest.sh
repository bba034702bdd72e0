# shellcheck shell=bash disable=SC2154
# Sourced by ceph.sh: a Linux guest with ext4 in a dynamic VHDX. lab.sh sets `here`, and `guest` sets `said`.

. "$here/../linux/guest.sh"

# Each block of 256 MiB that the guest touches extends the file, so Ceph soon needs seconds to recover it: PATH
make_guest_image() {
  need_pools
  rm -f "$LAB"/guest.*
  qemu-img create -q -f vhdx -o subformat=dynamic,block_size=256M "$LAB/guest.vhdx" 500G
  at 1 "install -m 666 $LAB/guest.vhdx $MOUNT/share/$1 && sync $MOUNT/share/$1"
}

boot_guest() { # FILE
  local image
  image=$(guest_image "${HOLDFAST_LINUX_KERNEL:-}")
  coproc GUEST {
    exec qemu-system-x86_64 "${GUEST_MACHINE[@]}" -kernel "$image/vmlinuz" -initrd "$image/initrd" \
      -serial "file:$LAB/guest.console" -serial stdio -drive "file=$1,format=vhdx,if=virtio,werror=report,rerror=report"
  }
  read -r -t 600 <&"${GUEST[0]}"
}

# The guest must have seen no error of its disk.
halt_guest() {
  guest "! dmesg | grep -E 'I/O error|EXT4-fs (error|warning)'"
  echo 'echo b >/proc/sysrq-trigger' >&"${GUEST[1]}"
  wait "$GUEST_PID"
}

# Writes directories of files, and deletes some files of earlier ones, until stop_guest. The checksums stay outside the guest: FILE
run_guest() {
  local round=0
  boot_guest "$1"
  guest "mkfs.ext4 -q -N 64000 -J size=64 -E nodiscard,lazy_journal_init /dev/vda && mkdir /run/disk &&
    mount -o noinit_itable,errors=remount-ro /dev/vda /run/disk && cd /run/disk"
  until [ -e "$LAB/guest.stop" ]; do
    round=$((round + 1))
    # The spacer moves the next files into a new block of the image.
    guest "mkdir $round && fallocate -l 256M $round/spacer &&
      head -c 1000000 /dev/urandom >/run/data && split -d -b 123457 /run/data $round/kept &&
      cp /run/data $round/doomed && rm -f ./$((round - 2))/doomed && md5sum $round/kept* && sync"
    echo "$said" >>"$LAB/guest.sums"
  done
  guest "cd / && umount /run/disk"
  halt_guest
}

stop_guest() { await_guest_round && : >"$LAB/guest.stop"; }

await_guest_round() {
  local before
  touch "$LAB/guest.sums" && before=$(wc -l <"$LAB/guest.sums")
  has_more() { (($(wc -l <"$LAB/guest.sums") > before)); }
  await "files of the guest" has_more
}

# Checks the image, its file system and its files, through a new mount: PATH
check_guest_image() {
  local summary
  mount_freshly
  qemu-img check -q -f vhdx "$LAB/fresh/share/$1"
  boot_guest "$LAB/fresh/share/$1"
  guest "e2fsck -fn /dev/vda"
  summary=$(tail -n 1 <<<"$said")
  guest "mkdir /run/disk && mount -o ro /dev/vda /run/disk && cd /run/disk && md5sum */kept*"
  diff <(sort <<<"$said") <(sort "$LAB/guest.sums") >&2
  halt_guest
  unmount_freshly
  echo "e2fsck is clean ($summary), and $(wc -l <"$LAB/guest.sums") files have their checksums"
}
