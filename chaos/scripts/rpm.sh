#!/bin/bash
# `rpm.sh DEB`: builds an RPM for RHEL 9 from the files of a Debian package, beside it, and prints where it is.
# Exits with 69 if the program needs a symbol version that RHEL 9 lacks.
set -euo pipefail
deb=$(realpath "${1:?name the Debian package}")
cd "$(dirname "$0")/../.."
# The newest symbol versions of glibc 2.34 and GCC 11.
declare -A NEWEST=([GLIBC]=2.34 [GLIBCXX]=3.4.29 [CXXABI]=1.3.13 [GCC]=7.0.0)

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
dpkg-deb --extract "$deb" "$work/files"
versions=$(readelf --version-info --wide "$work/files/usr/bin/holdfast")
needs=()
for library in GLIBC GLIBCXX CXXABI GCC; do
  needed=$(grep -oP "Name: ${library}_\K\S+" <<<"$versions" | sort -V | tail -n 1)
  if ! printf '%s\n' "$needed" "${NEWEST[$library]}" | sort -V -C; then
    echo "rpm: not built: the program needs ${library}_$needed, and RHEL 9 has ${NEWEST[$library]}; build on Debian 12" >&2
    exit 69
  fi
  needs+=("${library}_$needed")
done

command -v rpmbuild >/dev/null || chaos/scripts/apt-install.sh rpm >&2
version=$(dpkg-deb --field "$deb" Version)
rpmbuild -bb --quiet --define "_topdir $work" --define "_dbpath $work/database" --define "deb_files $work/files" \
  --define "deb_version ${version%-*}" --define "deb_revision ${version##*-}" smb-server/node/package/holdfast.spec >&2
rpm=$(find "$work/RPMS" -name '*.rpm')
mv "$rpm" "${deb%/*}/"
echo "${deb%/*}/${rpm##*/}"
echo "  needs ${needs[*]}"
