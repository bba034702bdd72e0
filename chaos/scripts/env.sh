# Sourced after setup.sh, in the project's folder: where cargo builds, and the RocksDB that it links.
# `. env.sh optimised` is for the profiles `optimised` and `release`.
export HOLDFAST_TARGET_DIR="${HOLDFAST_TARGET_DIR:-${XDG_CACHE_HOME:-$HOME/.cache}/holdfast/target}"
export CARGO_TARGET_DIR="$HOLDFAST_TARGET_DIR"
# Cargo compares dates, not contents: what was built from another clone would count as built from this one.
if [ -f "$CARGO_TARGET_DIR/clone" ] && [ "$(<"$CARGO_TARGET_DIR/clone")" != "$PWD" ]; then
  for profile in dev optimised release; do cargo clean --quiet --workspace --profile $profile; done
fi
# Renamed, so that a command that starts at the same time never reads an empty file.
mkdir -p "$CARGO_TARGET_DIR" && echo "$PWD" >"$CARGO_TARGET_DIR/clone.$$" && mv -f "$CARGO_TARGET_DIR"/clone{.$$,}
if ROCKSDB_LIB_DIR=$(chaos/scripts/rocksdb.sh "$([ "${1:-}" = optimised ] && echo 2 || echo 0)"); then
  export ROCKSDB_LIB_DIR ROCKSDB_STATIC=1
else
  unset ROCKSDB_LIB_DIR
  echo "env: RocksDB did not compile in one go (above): its crate compiles it, which takes half an hour on two cores" >&2
fi
