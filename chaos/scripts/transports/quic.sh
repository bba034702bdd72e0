#!/bin/bash
# `quic.sh FOLDER [CHECK...]`: SMB over QUIC and compression, with the holdfast and chaos of FOLDER, as root, in a network
# of its own. Checks: samba, failover, garbage, conformance, rates.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/sid.sh"
[ "$(id -u)" = 0 ] || { echo "quic: only root can make the network" >&2; exit 77; }
if [ -z "${HOLDFAST_QUIC_INSIDE:-}" ]; then
  sid_install smbclient samba-testsuite
  HOLDFAST_QUIC_INSIDE=1 exec unshare --net -- "$0" "$@"
fi
holdfast=$1/holdfast chaos=$1/chaos
shift
ip link set lo up
work=$(mktemp -d /tmp/holdfast-quic-XXXXXX)
trap 'kill ${node:-} 2>/dev/null || true; wait; rm -rf "$work"' EXIT

# The steps of docs/operations/quic.md, with Samba's client at port 443.
check_samba() {
  local password=Quic-only-1 new=(openssl req -x509 -days 90 -noenc -newkey rsa:2048 -batch) protection
  export HOLDFAST_CONFIG=$work/node.toml QUIC_CA=$work/ca.pem
  "${new[@]}" -subj /CN=authority -keyout "$work/ca.key" -out "$QUIC_CA" 2>/dev/null
  "${new[@]}" -subj /CN=files -CA "$QUIC_CA" -CAkey "$work/ca.key" -keyout "$work/files.key" -out "$work/files.pem" \
    -addext subjectAltName=DNS:files.holdfast.test -addext basicConstraints=CA:false 2>/dev/null
  mkdir -m 777 "$work/data" && head -c 20M /dev/urandom >"$work/sent"
  "$holdfast" setup --no-start --net-name FILES --name fs1 --address 127.0.0.1 --data-dir "$work/node" --user ann \
    --password-stdin --share "data=$work/data" <<<"$password" >/dev/null 2>&1
  "$holdfast" serve 2>"$work/node.log" &
  node=$!
  "$holdfast" status --wait 60 >/dev/null 2>&1
  "$holdfast" quic set --certificate "$work/files.pem" --key "$work/files.key"
  "$holdfast" cluster set encryption=offered >/dev/null
  client() { "$here/samba-quic.sh" smbclient //127.0.0.1/data -U "ann%$password" "$@"; }
  for protection in sign encrypt; do
    client --client-protection=$protection -c "put $work/sent file; get file $work/$protection" 2>/dev/null
    cmp "$work/sent" "$work/$protection"
  done
  if QUIC_NAME=other.holdfast.test client -c ls >/dev/null 2>&1; then return 1; fi
  echo "samba        20 MiB there and back, signed and encrypted; another name is refused"
  kill "$node" && wait "$node"
  unset HOLDFAST_CONFIG QUIC_CA
}

check_failover() { "$chaos" failover --quic; }
check_garbage() { "$chaos" garbage --quic; }

check_conformance() {
  printf '#!/bin/sh\nexec "%s" smbtorture "$@"\n' "$here/samba-quic.sh" | install /dev/stdin "$work/smbtorture"
  "$chaos" conformance --quic --nodes 1 --smbtorture "$work/smbtorture"
}

check_rates() {
  local bench=("$chaos" bench --only transports --seconds 1 --rounds 3)
  echo "on loopback" && "${bench[@]}"
  # Without offloads, so that single packets of an ordinary size are lost.
  ip link set lo mtu 1500 gso_max_segs 1
  echo "with 2 % of all packets lost" && iptables -A INPUT -m statistic --mode random --probability 0.02 -j DROP
  "${bench[@]}"
  iptables -F INPUT
  echo "at 100 Mbit/s" && tc qdisc add dev lo root tbf rate 100mbit burst 64k latency 50ms
  "${bench[@]}"
}

(($#)) || set -- samba failover garbage conformance rates
for check; do "check_$check"; done
echo "all held"
