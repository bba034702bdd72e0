#!/bin/bash
# Compiles RocksDB once for every profile, some twenty source files at a time, and prints the folder with librocksdb.a.
# The crate compiles each file for itself: most of those 40 CPU-minutes go into the same headers again and again; this takes six.
# Same sources, same definitions as the crate's build.rs (whose version the folder's name carries).
set -euo pipefail
cd "$(dirname "$0")/../.."
cargo fetch --quiet
crates=$(cargo metadata --format-version 1 --offline | jq -r '.packages[] | select(.name == "librocksdb-sys" or .name == "lz4-sys") | [.name, .version, .manifest_path] | @tsv')
sys=$(awk -F'\t' '$1 == "librocksdb-sys" {sub("/Cargo.toml$", "", $3); print $3}' <<<"$crates")
lz4=$(awk -F'\t' '$1 == "lz4-sys" {sub("/Cargo.toml$", "", $3); print $3}' <<<"$crates")
key=$({ cat chaos/scripts/rocksdb.sh; echo "$crates"; clang++ --version; } | sha256sum | cut -c1-12)
out=$CARGO_TARGET_DIR/rocksdb-$key
if [ ! -f "$out/librocksdb.a" ]; then
  work=$(mktemp -d)
  trap 'rm -rf "$work"' EXIT
  sed 's/ //g; /^$/d; /^util\/build_version.cc$/d' "$sys/rocksdb_lib_sources.txt" | split -l 22 -d - "$work/part."
  for part in "$work"/part.*; do sed 's|.*|#include "&"|' "$part" >"$part.cc"; done
  cp "$sys/build_version.cc" "$work/version.cc"
  flags=(-std=c++20 -O2 -fPIC -w -include cstdint -DNDEBUG=1 -DLZ4=1 -DHAVE_ALIGNED_NEW -DHAVE_UINT128_EXTENSION
    -DOS_LINUX -DROCKSDB_PLATFORM_POSIX -DROCKSDB_LIB_IO_POSIX -DROCKSDB_SCHED_GETCPU_PRESENT
    -DROCKSDB_AUXV_GETAUXVAL_PRESENT -DROCKSDB_FALLOCATE_PRESENT -DROCKSDB_RANGESYNC_PRESENT
    -I"$sys/rocksdb/include" -I"$sys/rocksdb" -I"$sys" -I"$lz4/liblz4/lib" -I"$lz4/liblz4")
  echo "rocksdb: compiling $(wc -l <"$sys/rocksdb_lib_sources.txt") files, once: three to seven minutes on two cores" >&2
  find "$work" -name '*.cc' -print0 | xargs -0 -P "$(nproc)" -I{} clang++ "${flags[@]}" -c {} -o {}.o >&2
  # GCC 12 gave condition_variable::wait a symbol version that RHEL 9 lacks, so it is linked statically. All of libstdc++
  # would need a newer glibc.
  (cd "$work" && ar x "$(clang++ -print-file-name=libstdc++.a)" condition_variable.o) ||
    echo "rocksdb: there is no static libstdc++, so the program may not run on RHEL 9" >&2
  mkdir -p "$out"
  ar rcs "$work/librocksdb.a" "$work"/*.o
  mv "$work/librocksdb.a" "$out/librocksdb.a"
fi
echo "$out"
