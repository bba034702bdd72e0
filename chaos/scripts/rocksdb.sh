#!/bin/bash
# `rocksdb.sh LEVEL`: compiles RocksDB once at this optimisation level, and prints the folder with librocksdb.a.
# The crate compiles each file by itself, and so spends most of its time on the same headers. This joins them into four files.
# Same sources, same definitions as the crate's build.rs (whose version the folder's name carries).
set -euo pipefail
cd "$(dirname "$0")/../.."
level=${1:?name an optimisation level: 0 or 2}
crates=$(cargo metadata --quiet --format-version 1 --all-features --filter-platform "$(rustc --print host-tuple)" |
  jq -r '.packages[] | select(.name == "librocksdb-sys" or .name == "lz4-sys") | [.name, .version, .manifest_path] | @tsv')
sys=$(awk -F'\t' '$1 == "librocksdb-sys" {sub("/Cargo.toml$", "", $3); print $3}' <<<"$crates")
lz4=$(awk -F'\t' '$1 == "lz4-sys" {sub("/Cargo.toml$", "", $3); print $3}' <<<"$crates")
key=$({ cat chaos/scripts/rocksdb.sh; echo "$crates"; clang++ --version; } | sha256sum | cut -c1-12)
out=$CARGO_TARGET_DIR/rocksdb-O$level-$key
if [ ! -f "$out/librocksdb.a" ]; then
  work=$(mktemp -d)
  trap 'rm -rf "$work"' EXIT
  sed 's/ //g; /^$/d; /^util\/build_version.cc$/d' "$sys/rocksdb_lib_sources.txt" | split -l 88 -d - "$work/part."
  for part in "$work"/part.*; do sed 's|.*|#include "&"|' "$part" >"$part.cc"; done
  cp "$sys/build_version.cc" "$work/version.cc"
  flags=(-std=c++20 "-O$level" -ffunction-sections -fdata-sections -fPIC -w -include cstdint -DNDEBUG=1 -DLZ4=1 -DHAVE_ALIGNED_NEW -DHAVE_UINT128_EXTENSION
    -DOS_LINUX -DROCKSDB_PLATFORM_POSIX -DROCKSDB_LIB_IO_POSIX -DROCKSDB_SCHED_GETCPU_PRESENT
    -DROCKSDB_AUXV_GETAUXVAL_PRESENT -DROCKSDB_FALLOCATE_PRESENT -DROCKSDB_RANGESYNC_PRESENT
    -I"$sys/rocksdb/include" -I"$sys/rocksdb" -I"$sys" -I"$lz4/liblz4/lib" -I"$lz4/liblz4")
  echo "rocksdb: compiling $(wc -l <"$sys/rocksdb_lib_sources.txt") files, once; this takes a few minutes" >&2
  printf '%s\0' "$work"/*.cc | xargs -0 -P "$(nproc)" -I{} clang++ "${flags[@]}" -c {} -o {}.o >&2
  # GCC 12 gave condition_variable::wait a symbol version that RHEL 9 lacks, so it is linked statically. All of libstdc++
  # would need a newer glibc.
  (cd "$work" && ar x "$(clang++ -print-file-name=libstdc++.a)" condition_variable.o) ||
    echo "rocksdb: there is no static libstdc++, so the program may not run on RHEL 9" >&2
  mkdir -p "$out"
  ar rcs "$work/librocksdb.a" "$work"/*.o
  mv "$work/librocksdb.a" "$out/librocksdb.a"
fi
echo "$out"
