#!/bin/bash
# `clients.sh CHAOS [ROUNDS]`: what Samba's own clients get from the holdfast beside CHAOS, and from smbd. Both servers and the clients
# run in a Debian sid, in a network of their own. Rounds alternate, and the medians are printed. As root.
set -euo pipefail
export PATH=$PATH:/usr/sbin:/sbin
if [ -z "${HOLDFAST_CLIENTS_INSIDE:-}" ]; then
  . chaos/scripts/transports/sid.sh
  sid_install samba smbclient samba-testsuite iproute2
  with_sid_as_root env HOLDFAST_CLIENTS_INSIDE=1 unshare --net --pid --fork --mount-proc "$0" "$@"
  exit
fi
holdfast=${1%/*}/holdfast rounds=${2:-7} password=Bench-only-1 mib=512
work=$(mktemp -d /tmp/holdfast-clients-XXXXXX)
# The servers end with this process, which is the first of its namespace.
trap 'rm -rf "$work"' EXIT
ip link set lo up
chmod 755 "$work"
mkdir -m 777 "$work/ours" "$work/smbd"
head -c ${mib}M /dev/urandom | tee "$work/ours/file" >"$work/smbd/file"

export HOLDFAST_CONFIG=$work/node.toml
"$holdfast" setup --no-start --net-name FILES --name fs1 --address 127.0.0.1 --data-dir "$work/node" --user nobody \
  --password-stdin --share "data=$work/ours" <<<"$password" >/dev/null 2>&1
"$holdfast" serve 2>"$work/node.log" &
"$holdfast" status --wait 60 >/dev/null 2>&1
"$holdfast" cluster set encryption=offered >/dev/null

{
  echo '[global]'
  for directory in 'private dir' {lock,state,cache,pid}' directory' 'ncalrpc dir'; do echo "$directory = $work/samba"; done
  printf '%s\n' 'smb ports = 4450' 'load printers = no' 'vfs objects = acl_xattr streams_xattr' '[data]' "path = $work/smbd" 'read only = no' \
    '[synchronous]' 'copy = data' 'aio write size = 0'
} >"$work/smb.conf"
mkdir "$work/samba"
printf '%s\n' "$password" "$password" | smbpasswd -c "$work/smb.conf" -s -a nobody >/dev/null
smbd --daemon --configfile "$work/smb.conf" --log-basename "$work/samba"
for _ in $(seq 100); do if (: </dev/tcp/127.0.0.1/4450) 2>/dev/null; then break; else sleep 0.1; fi; done

# MiB per second of a cached file: PORT PROTECTION SIGNING-ALGORITHM
download() {
  smbclient //127.0.0.1/data -p "$1" -U "nobody%$password" --client-protection="$2" \
    --option="client smb3 signing algorithms=$3" -c 'get file /dev/null' 2>&1 |
    sed -n 's/.*(average \([0-9.]*\) .*/\1/p' | awk '{print $1 / 1024} END {exit !NR}'
}

# Opens and closes of the share's root per second: PORT CONNECTIONS
opens() {
  smbtorture //127.0.0.1/data -p "$1" -U "nobody%$password" --client-protection=sign --option="torture:nprocs=$2" \
    --option='client smb3 signing algorithms=AES-128-CMAC' --option=torture:qdepth=1 --option=torture:timelimit=2 \
    smb2.bench.path-contention-shared 2>&1 | tr '\r' '\n' | sed -n 's/.*open\[num\/s=\([^;]*\);.*/\1/p' |
    awk '{gsub(/[^0-9]/, ""); last = $0} END {print last; exit !NR}'
}

# Encrypted WRITEs per second, four in progress. smbd's share has synchronous I/O: PORT BYTES
writes() {
  smbtorture "//127.0.0.1/$([ "$1" = 445 ] && echo data || echo synchronous)" -p "$1" -U "nobody%$password" --client-protection=encrypt \
    --option=torture:nprocs=1 --option=torture:qdepth=4 --option="torture:io_size=$2" --option=torture:timelimit=2 smb2.bench.write 2>&1 |
    tr '\r' '\n' | sed -n 's/.*num\/s=\([0-9,]*\).*/\1/p' | awk '{gsub(/,/, ""); last = $0} END {print last; exit !NR}'
}

median() { sort -n "$1" | awk '{all[NR] = $1} END {print all[int((NR + 1) / 2)]}'; }

compare() { # NAME FUNCTION ARGUMENTS...
  local port
  rm -f "$work"/{445,4450}
  for _ in $(seq "$rounds"); do
    for port in 445 4450; do "$2" $port "${@:3}" >>"$work/$port"; done
  done
  awk -v name="$1" -v ours="$(median "$work/445")" -v smbd="$(median "$work/4450")" \
    'BEGIN {printf "%-40s ours %6.0f   smbd %6.0f (%.2fx)\n", name, ours, smbd, ours / smbd}'
}

smbd --version
compare 'download, MiB/s, AES-CMAC' download sign AES-128-CMAC
compare 'download, MiB/s, AES-GMAC' download sign AES-128-GMAC
compare 'download, MiB/s, encrypted' download encrypt AES-128-CMAC
compare 'opens per second, 1 connection' opens 1
compare 'opens per second, 4 connections' opens 4
compare 'encrypted WRITEs of 64 KiB per second' writes 65536
compare 'encrypted WRITEs of 1 MiB per second' writes 1048576
