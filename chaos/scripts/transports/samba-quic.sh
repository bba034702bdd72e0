#!/bin/bash
# `samba-quic.sh PROGRAM ARGUMENTS...`: a Samba client of Debian sid that speaks QUIC alone. It takes the arguments of a
# TCP client: //ADDRESS/SHARE and -p PORT. QUIC_CA names the authority to trust; without it no certificate is checked.
set -euo pipefail
. "$(dirname "$0")/sid.sh"
name=${QUIC_NAME:-files.holdfast.test} address=127.0.0.1 port=443 arguments=()
while (($#)); do
  case $1 in
    //*) address=${1#//} && arguments+=("//$name/${address#*/}") && address=${address%%/*} ;;
    -p) port=$2 && shift ;;
    *) arguments+=("$1") ;;
  esac
  shift
done
trust=("--option=tls verify peer=no_check")
[ -z "${QUIC_CA:-}" ] || trust=("--option=tls verify peer=ca_and_name" "--option=tls cafile=$QUIC_CA")
# The client needs a name for the address, and sees this machine's temporary files.
exec unshare --mount sh -ec 'mount --rbind /tmp "$0/tmp"; mount --bind /dev "$0/dev"; mount -t tmpfs run "$0/run"
  printf "127.0.0.1 localhost $(hostname)\n%s\n" "$1" >"$0/run/hosts"; mount --bind "$0/run/hosts" "$0/etc/hosts"
  shift; exec chroot "$0" "$@"' "$SID" "$address $name" "${SID_ENV[@]}" "${arguments[@]}" -s /dev/null "${trust[@]}" \
  "--option=client smb transports=quic:$port" "--option=client smb transport:force_ngtcp2_quic=yes" \
  "--option=name resolve order=host"
