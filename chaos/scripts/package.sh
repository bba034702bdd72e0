#!/bin/bash
# Builds the Debian package and the RPM. Prints where the Debian package is, its size, what it needs at run time, how long the compiler took
# and what systemd makes of the rights of its service.
# Runs on the oldest distribution that is to have it: the C library is that of the machine. Installs cargo-deb beside the builds where it
# is missing.
set -euo pipefail
cd "$(dirname "$0")/../.."
PATH=$PATH:$CARGO_TARGET_DIR/tools/bin
command -v cargo-deb >/dev/null || {
  echo "package: compiling cargo-deb, once" >&2
  CARGO_TARGET_DIR=$CARGO_TARGET_DIR/tools/target CARGO_PROFILE_DEV_DEBUG=false \
    cargo install --quiet --debug --locked --root "$CARGO_TARGET_DIR/tools" cargo-deb@3.8.0
  rm -rf "$CARGO_TARGET_DIR/tools/target"
}
began=$SECONDS
cargo build --release --features holdfast/jemalloc --bin holdfast
took=$((SECONDS - began))
release=$CARGO_TARGET_DIR/release
rm -rf "$release/manual"
"$release/holdfast" manual "$release/manual"
out=$CARGO_TARGET_DIR/package
rm -rf "$out" && mkdir -p "$out"
cargo deb --quiet -p holdfast --no-build --strip --output "$out" >&2
cp smb-server/node/package/Containerfile "$out"
deb=$(echo "$out"/holdfast_*.deb)
echo "$deb"
echo "  $(du -h "$deb" | cut -f1), installed $(dpkg-deb -f "$deb" Installed-Size) KiB, the program $(($(stat -c %s "$release/holdfast") >> 20)) MiB before its symbols are removed"
echo "  needs $(dpkg-deb -f "$deb" Depends)"
echo "  compiled in $took s"
if command -v systemd-analyze >/dev/null; then
  # Before systemd 250 it reads no unit from a file.
  systemd-analyze security --offline=true --no-pager smb-server/node/package/deb/holdfast.service ||
    echo "  this systemd-analyze cannot judge the unit"
fi
# 69: this machine's libraries are too new for an RPM.
chaos/scripts/rpm.sh "$deb" || [ $? = 69 ]

# The same for arm64, where Rust's target, Debian's cross compiler and libkrb5-dev:arm64 are installed.
arm=aarch64-unknown-linux-gnu
[ "$(uname -m)" != aarch64 ] || exit 0
if [ -d "$(rustc --print target-libdir --target $arm)" ] && command -v aarch64-linux-gnu-g++ >/dev/null &&
  [ -e /usr/lib/aarch64-linux-gnu/libgssapi_krb5.so ]; then
  # The RocksDB of all other builds is this machine's.
  env -u ROCKSDB_LIB_DIR CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc \
    PKG_CONFIG_ALLOW_CROSS=1 PKG_CONFIG_LIBDIR=/usr/lib/aarch64-linux-gnu/pkgconfig CARGO_PROFILE_RELEASE_STRIP=true \
    cargo build --release --target $arm -p holdfast --bin holdfast
  cp -rT "$release/manual" "$CARGO_TARGET_DIR/$arm/release/manual"
  mkdir "$out/arm64"
  cargo deb -p holdfast --target $arm --no-build --no-strip --output "$out/arm64"
else
  echo "  no arm64 package: that needs \`rustup target add $arm\`, g++-aarch64-linux-gnu and libkrb5-dev:arm64"
fi
