#!/bin/bash
# The package under a real systemd, on two file servers and a voter in containers: late addresses and ports, a boot
# without quorum, the first machine replaced, a moved data directory, disaster recovery, and upgrade and rollback.
# As root: systemd.sh PACKAGE PACKAGE-OF-THE-LAST-RELEASE
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
export PATH=/usr/sbin:/usr/bin:/sbin:/bin LC_ALL=C.UTF-8
if [ -z "${LAB:-}" ]; then
  "$here/debian.sh" >/dev/null
  LAB=$(mktemp -d)
  trap 'rm -rf "$LAB"' EXIT
  LAB=$LAB unshare --net --mount --pid --fork --kill-child --mount-proc "$0" "$(realpath "$1")" "$(realpath "$2")"
  exit
fi
PACKAGE=$1 RELEASED=$2 PASSWORD=Only-a-test-1
declare -A NETWORK=([clients]=192.0.2 [storage]=)
link_of() { echo "port$2"; }
await() { # WHAT COMMAND...
  local what=$1 end=$((SECONDS + 180))
  shift
  until "$@" >"$LAB/await.out" 2>&1; do
    ((SECONDS < end)) || { echo "FAILED: no $what: $(tail -n 20 "$LAB/await.out")" >&2; return 1; }
    sleep 0.2
  done
}
. "$here/namespace.sh"
. "$here/installed.sh"

apt_install() { at "$1" "apt-get install -y -qq --no-install-recommends --allow-downgrades ./${2:-holdfast_*.deb} >/dev/null 2>&1"; }
install() { # MACHINE [PACKAGE]
  install_machine "$1"
  cp "$RELEASED" "$LAB/m$1/upper/root/released.deb"
  boot "$1"
  apt_install "$@"
}
# The voter mounts no share.
start() { if (($2 == 3)); then SHARED='' "$@"; else SHARED=$LAB/shared "$@"; fi; }
# The crashes are deliberate, and so frequent that they start quarantines.
healthy() {
  local forgive='holdfast failovers --acknowledge; holdfast status | grep -A1 node_quarantined | grep -o "holdfast node undrain [0-9]*" | sh'
  await "healthy cluster" at "$1" "{ $forgive; } >/dev/null 2>&1 || true; holdfast status --check" && cat "$LAB/await.out"
}
waits_for() { await "wait for $2" at "$1" "systemctl is-active holdfast && systemctl show -p StatusText holdfast | grep '$2'" && tail -n 1 "$LAB/await.out"; }
reads_at() { smbclient "//192.0.2.1$1/data" -U "ann%$PASSWORD" -c 'get hostname -' 2>/dev/null | grep -c .; }
new_cluster() { # [PACKAGE]
  for n in 1 2 3; do start install "$n" "$@"; done
  at 1 "echo $PASSWORD | holdfast setup --net-name FILES --user ann --password-stdin --share data=/srv/shared/data,ca" >/dev/null
  at 2 "echo $(at 1 'holdfast token') | holdfast setup --token-stdin" >/dev/null
  at 3 "echo $(at 2 'holdfast token') | holdfast setup --token-stdin --voter-only" >/dev/null
  healthy 3
}
trap 'for n in 1 2 3; do ! is_on $n || node_log $n | tail -n 15; done' ERR

ip link set lo up
ip link add clients up type bridge
ip address add 192.0.2.1/24 dev clients
mkdir -p "$LAB/shared/data"
export SHARED

echo "== two file servers and a voter"
new_cluster
at 1 'holdfast ip add 192.0.2.20/24 && holdfast status && holdfast doctor'
smbclient //192.0.2.20/data -U "ann%$PASSWORD" -c 'put /etc/hostname hostname'
at 3 '! ss -ltn | grep -E ":(445|135) "'

echo "== a drill that restarts the service, and one whose node is killed"
drill="echo $PASSWORD | holdfast drill data --user ann --password-stdin"
at 1 "$drill --restart"
healthy 1
at 1 "$drill --at 2 --wait 120" >"$LAB/drill.out" 2>&1 &
writer=$!
await writer grep 'fail node' "$LAB/drill.out"
at 2 'systemctl kill --kill-whom=main --signal=KILL holdfast'
wait $writer || { cat "$LAB/drill.out"; false; }
tail -n 5 "$LAB/drill.out"
healthy 2

echo "== reload, programs that mount and change the user, a disabled unit"
at 1 'pid=$(systemctl show -P MainPID holdfast); systemctl reload holdfast; test $pid = $(systemctl show -P MainPID holdfast)
  test $(readlink /proc/$pid/ns/mnt) = $(readlink /proc/1/ns/mnt); grep -q "NoNewPrivs:.0" /proc/$pid/status
  systemctl -q disable holdfast'
at 2 'holdfast status | grep service_disabled; holdfast doctor | grep -q service_disabled; ! holdfast status --check'
web() { curl -fsSkL --noproxy '*' -c "$LAB/cookies" -H 'Sec-Fetch-Site: same-origin' "https://192.0.2.12:8450$1" "${@:2}"; }
web /metrics | grep 'code="service_disabled".* 1$'
web /login -d "user=ann&password=$PASSWORD" | grep -o '>service_disabled<'
at 1 'systemctl -q enable holdfast'

echo "== a late address, then a port that is taken"
power_off 2
mv "$LAB/m2/upper/etc/systemd/network/eth0.network" "$LAB/m2/upper/root/"
start power_on 2 && plug 2
waits_for 2 'not an address of this machine'
at 2 "systemd-run -q --unit taker perl -MIO::Socket::INET -e 'my \$s = IO::Socket::INET->new(LocalPort => 445, Listen => 1); sleep'"
await "taken port" at 2 'ss -ltn | grep :445'
at 2 'mv eth0.network /etc/systemd/network/ && networkctl reload'
waits_for 2 'SMB'
at 2 'systemctl stop taker'
healthy 2
reads_at 2
at 2 'test $(systemctl show -P NRestarts holdfast) = 0'

echo "== a boot and a package upgrade without quorum"
for n in 1 2 3; do power_off "$n"; done
start boot 2
await "multi-user.target" at 2 'systemctl is-active multi-user.target holdfast'
at 2 'timeout 120 apt-get install -y -qq --reinstall ./holdfast_*.deb >/dev/null 2>&1'
await "exit code 75" at 2 'holdfast status || test $? = 75'
cat "$LAB/await.out"
start boot 3
await "file server" at 2 'holdfast status'
await "file" reads_at 2

echo "== the first machine is replaced"
rm -rf "$LAB/m1"
start install 1
await "node 1 to be down" at 2 'holdfast status | grep "fs1 is down"'
at 1 "echo $(at 2 'holdfast node replace 1' | grep -o 'join2-[^ ]*' | head -n 1) | holdfast setup --token-stdin" >/dev/null
at 2 'holdfast certificate rotate'
healthy 1
reads_at 1
at 1 'holdfast status'

echo "== a moved data directory, as in docs/operations/trouble.md"
at 1 'systemctl stop holdfast; mkdir /mnt/ssd; cp -a /var/lib/holdfast /mnt/ssd/holdfast; cp /etc/holdfast/holdfast.toml .
  sed -i "/^data_dir/d; 1i data_dir = \"/mnt/ssd/holdfast\"" /etc/holdfast/holdfast.toml
  systemctl start holdfast; holdfast status --wait 60; rm -r /var/lib/holdfast'
healthy 1
at 1 'systemctl stop holdfast; mv /mnt/ssd/holdfast /var/lib; mv holdfast.toml /etc/holdfast; systemctl start holdfast'
healthy 1

echo "== disaster recovery from one surviving node, as in docs/operations/backup.md"
for n in 1 3; do power_off "$n"; done
at 2 'systemctl stop holdfast; holdfast store check /var/lib/holdfast
  holdfast store backup /var/lib/holdfast --to /var/backups/last
  mv /var/lib/holdfast /var/lib/holdfast.old; holdfast restore --from /var/backups/last
  systemctl enable --now holdfast; holdfast status --wait 60'
for n in 1 3; do
  start boot "$n"
  at "$n" 'systemctl stop holdfast; mv /var/lib/holdfast /var/lib/holdfast.old'
  at "$n" "echo $(at 2 'holdfast token') | holdfast setup --join --token-stdin" >/dev/null
done
healthy 1
reads_at 1
at 3 'holdfast status'

echo "== the last release: upgrade and rollback of one node, as in docs/operations/upgrades.md"
id_of() { at "$1" 'holdfast status --json' | jq .node; }
upgrade() {
  at "$1" "holdfast node drain $(id_of "$1")"
  apt_install "$1"
  at "$1" 'holdfast status --wait 120'
}
runs() { # MACHINE PACKAGE
  local version
  version=$(dpkg-deb --field "$2" Version)
  at "$1" '/proc/$(systemctl show -P MainPID holdfast)/exe --version' | grep -F "${version%-*}"
}
for n in 1 2 3; do power_off "$n" && rm -rf "$LAB/m$n"; done
rm -r "$LAB/shared/data" && mkdir "$LAB/shared/data"
new_cluster released.deb
smbclient //192.0.2.11/data -U "ann%$PASSWORD" -c 'put /etc/hostname hostname'
upgrade 1
runs 1 "$PACKAGE"
await "mixed versions" at 2 'holdfast status | grep upgrade_incomplete'
await "file" reads_at 1
at 2 "holdfast node remove $(id_of 1)"
at 1 'systemctl disable --now holdfast; mv /var/lib/holdfast /var/lib/holdfast.newer'
apt_install 1 released.deb
at 1 "holdfast config check; echo $(at 2 'holdfast token') | holdfast setup --join --token-stdin" >/dev/null
at 1 'systemctl restart holdfast'
healthy 1
runs 1 "$RELEASED"
reads_at 1

echo "== the rolling upgrade of all nodes, and its rollback from a backup"
at 2 'holdfast backup --to /var/backups/before'
for n in 1 2 3; do upgrade "$n"; done
healthy 1
runs 2 "$PACKAGE"
reads_at 2
for n in 1 2 3; do
  at "$n" 'systemctl disable --now holdfast; mv /var/lib/holdfast /var/lib/holdfast.old'
  apt_install "$n" released.deb
done
at 2 'holdfast restore --from /var/backups/before; systemctl enable --now holdfast; holdfast status --wait 60'
at 1 "echo $(at 2 'holdfast token') | holdfast setup --join --token-stdin" >/dev/null
at 3 "echo $(at 2 'holdfast token') | holdfast setup --voter-only --token-stdin" >/dev/null
healthy 1
runs 1 "$RELEASED"
reads_at 1
echo "all held"
