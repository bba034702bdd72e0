# shellcheck shell=bash
# Sourced in the guest of devices.sh.

# `expect TEXT COMMAND...`: the command prints this text.
expect() {
  local said
  said=$("${@:2}" 2>&1) || true
  [ "$said" = "$1" ] || { echo "FAILED: ${*:2}: expected '$1', got '$said'"; exit 1; }
}

# The same, within a minute.
await() {
  local end=$((SECONDS + 60))
  until [ "$("${@:2}" 2>&1)" = "$1" ] || ((SECONDS > end)); do sleep 0.1; done
  expect "$@"
}

# `put DEVICE WORD`: writes the first block past the caches. Prints `written`, or the error.
put() {
  local said
  said=$(printf '%-4096s' "$2" | dd of="$1" bs=4k iflag=fullblock oflag=direct conv=nocreat status=none 2>&1) || true
  said=${said##*: }
  echo "${said:-written}"
}

# Prints the word in a device's first block.
get() { dd if="$1" bs=4k count=1 iflag=direct status=none | tr -d ' \0'; }
