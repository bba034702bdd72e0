# Sourced: a Debian sid in $SID, for clients that Debian's releases lack. It is made once, as root.
SID=${HOLDFAST_SID:-$CARGO_TARGET_DIR/debian-sid}
SID_ENV=(/usr/bin/env -i PATH=/usr/sbin:/usr/bin HOME=/root LC_ALL=C.UTF-8 DEBIAN_FRONTEND=noninteractive)

in_sid() { unshare --mount sh -ec 'mount -t proc proc "$0/proc"; exec chroot "$0" "$@"' "$SID" "${SID_ENV[@]}" "$@"; }

# Runs a command there, with the project and its builds at their usual paths. Unlike a chroot, this lets it make mount namespaces.
with_sid_as_root() {
  unshare --mount bash -ec '
    mount --bind "$0" "$0"
    for place in /dev /proc /sys; do mount --rbind $place "$0$place"; done
    for place in "$1" "$CARGO_TARGET_DIR"; do mkdir -p "$0$place" && mount --bind "$place" "$0$place"; done
    cd "$0" && pivot_root . mnt && umount --lazy /mnt
    cd "$1" && exec "${@:2}"' "$SID" "$PWD" "${SID_ENV[@]}" "$@"
}

# Installs those of these packages that are missing.
sid_install() {
  mkdir -p "$SID" && { flock 9 && sid_install_alone "$@"; } 9>"$SID.lock"
}

sid_install_alone() {
  local mirror
  if [ ! -x "$SID/usr/bin/apt-get" ] || [ -d "$SID/debootstrap" ]; then
    mirror=$(apt-get indextargets --format '$(REPO_URI)' | grep -m1 '/debian/*$') || mirror=
    echo "installing Debian sid in $SID, once" >&2
    debootstrap --variant=minbase sid "$SID" ${mirror:+"$mirror"} >&2
    printf '#!/bin/sh\nexit 101\n' | install /dev/stdin "$SID/usr/sbin/policy-rc.d"
  fi
  ! in_sid dpkg -s "$@" >/dev/null 2>&1 || return 0
  # It uses this machine's mirror, and so needs its settings for that mirror.
  apt-config dump Acquire::Check-Valid-Until Acquire::http::Proxy >"$SID/etc/apt/apt.conf.d/90host"
  in_sid apt-get update -q >&2
  in_sid apt-get install -y -q --no-install-recommends "$@" >&2
}

# Prints the version of its kernel, which is installed once.
sid_kernel() {
  local kernel
  sid_install kmod || return
  kernel=$(ls "$SID/usr/lib/modules" 2>/dev/null | tail -n 1) || true
  if [ -z "$kernel" ]; then
    kernel=$(in_sid apt-cache depends linux-image-amd64 | sed -n 's/.*Depends: linux-image-\([0-9].*\)/\1/p')
    sid_install linux-{binary,modules}-"$kernel" || return
  fi
  echo "$kernel"
}
