#!/bin/bash
# Prints the root directory of a bare Debian with systemd, of this machine's release; makes it first if it is missing. The
# packages that its machines install are downloaded and not installed: the lab has no network but its own.
set -euo pipefail
. /etc/os-release
[ "$ID" = debian ] || { echo "debian: installed machines need a Debian host, whose package they install" >&2; exit 69; }
root=$CARGO_TARGET_DIR/debian-$VERSION_CODENAME
packages='ceph-common ceph-fuse libgssapi-krb5-2 adcli udev kmod procps expect xfsprogs drbd-utils open-iscsi'
exec 9>"$root.lock" && flock 9
if ! grep -qsxF "$packages" "$root/.complete"; then
  echo "debian: installing $VERSION_CODENAME in $root, once" >&2
  mirror=$(apt-get indextargets --format '$(REPO_URI)' "Codename: $VERSION_CODENAME" 'Origin: Debian' | sed -n 1p)
  rm -rf "$root"
  debootstrap --variant=minbase --include=systemd-sysv,dbus,iproute2,attr "$VERSION_CODENAME" "$root" "$mirror" >/dev/null
  chroot "$root" sh -c "apt-get update -qq && apt-get install -y -qq --download-only $packages" >&2
  # Each machine makes its own at its first start.
  : >"$root/etc/machine-id"
  echo "$packages" >"$root/.complete"
fi
echo "$root"
