#!/bin/bash
# How many logons a second a cluster takes as a member of a domain, beside Samba's smbd as a member of the same domain; prints a table.
# `logons.sh PROGRAM [SECONDS]`: PROGRAM is holdfast, SECONDS (5) how long each figure is measured. As root, in namespaces of its own.
set -euo pipefail
scripts=$(cd "$(dirname "$0")" && pwd)
if [ -z "${HOLDFAST_LOGONS_INSIDE:-}" ]; then
  [ "$(id -u)" = 0 ] || { echo "logons: needs root, for namespaces of its own: run it with sudo" >&2; exit 77; }
  if ! command -v winbindd >/dev/null && command -v apt-get >/dev/null; then
    echo "logons: installing winbind" >&2
    "$scripts/apt-install.sh" winbind
  fi
  # Whatever is started in here ends with it.
  HOLDFAST_LOGONS_INSIDE=1 exec unshare --net --mount --pid --fork --kill-child --mount-proc "$scripts/logons.sh" "$@"
fi
program=$(realpath "$1") seconds=${2:-5}
dir=$(mktemp -d); chmod 711 "$dir"; trap 'rm -rf "$dir"' EXIT
cd "$dir"
ip link set lo up
password=Person-Password-1
controller=127.0.107.1 holdfast=127.0.108.11 samba=127.0.109.1
printf '%s\n' "127.0.0.1 localhost $(hostname)" "$controller dc1.hold.test dc1" "$holdfast holdfast.hold.test" "$samba member.hold.test member" >hosts
mount --bind hosts /etc/hosts
export KRB5_CONFIG=$dir/krb5.conf KRB5CCNAME=$dir/tickets

until_ok() { # until_ok WHAT COMMAND...: within a minute. Samba does not say when all of it serves: its clients find out.
  local what=$1 end=$((SECONDS + 60)); shift
  until "$@" >until.log 2>&1; do
    ((SECONDS < end)) || { echo "logons: $what: $(tail -n 3 until.log)" >&2; exit 1; }
  done
}

echo "logons: making a domain" >&2
"$scripts/domain.sh" $controller $password "s3fs, winbindd" >provision.log 2>&1 ||
  { tail -n 5 provision.log >&2; exit 1; }
samba-tool user create ann $password --configfile=dc/etc/smb.conf >/dev/null
# Both have a winbindd at the place that Samba's packages have built in.
mkdir -p /run/samba && mount -t tmpfs none /run/samba
unshare --mount sh -ec 'mount -t tmpfs none /run/samba; exec samba --foreground --no-process-group --configfile="$0"' \
  "$dir/dc/etc/smb.conf" >dc.log 2>&1 </dev/null &
log_on() { : <>/dev/tcp/$controller/135 && : <>/dev/tcp/$controller/389 && echo $password | kinit ann; }
until_ok "the domain controller does not answer" log_on

echo "logons: a cluster and smbd join it" >&2
# Its first line says that all nodes serve.
exec {demo}< <(exec "$program" demo --dir "$dir/demo" --loopback 127.0.108 --well-known-ports --json 2>demo.log)
read -r -t 60 -u "$demo" _ || { tail -n 3 demo.log >&2; exit 1; }
(umask 077; echo $password >password)
HOLDFAST_CONFIG=$dir/demo/node-1/holdfast.toml "$program" domain join hold.test --user Administrator --password-file password --dc $controller >/dev/null
mkdir -p member/{private,lock,state,cache,pid,ncalrpc,share}
# smbd wants an account of the machine for each user.
rid=$(samba-tool user show ann --attributes=objectSid --configfile=dc/etc/smb.conf | grep -o '[0-9]*$')
{ cat /etc/passwd; echo "ann:x:$((1000000 + rid)):65534::/:/bin/false"; } >passwd
mount --bind passwd /etc/passwd
chmod 755 member member/share
cat >member.conf <<CONF
[global]
 netbios name = MEMBER
 workgroup = HOLD
 realm = HOLD.TEST
 security = ads
 interfaces = $samba/8
 bind interfaces only = yes
 private dir = $dir/member/private
 lock directory = $dir/member/lock
 state directory = $dir/member/state
 cache directory = $dir/member/cache
 pid directory = $dir/member/pid
 ncalrpc dir = $dir/member/ncalrpc
 log file = $dir/member/log
 idmap config * : backend = tdb
 idmap config * : range = 3000000-3999999
 idmap config HOLD : backend = rid
 idmap config HOLD : range = 1000000-1999999
 kerberos method = secrets only
 password server = dc1.hold.test
 disable spoolss = yes
 load printers = no
 smb ports = 445
[plain]
 path = $dir/member/share
 read only = no
CONF
until_ok "smbd cannot join" net ads join -S dc1.hold.test --configfile="$dir/member.conf" -U "Administrator%$password" --no-dns-updates
winbindd --foreground --no-process-group --configfile="$dir/member.conf" >/dev/null 2>&1 </dev/null &
smbd --foreground --no-process-group --configfile="$dir/member.conf" >/dev/null 2>&1 </dev/null &
for server in $holdfast $samba; do
  until_ok "$server lets nobody in" smbclient "//$server/plain" -U "HOLD\\ann%$password" -c ls
done

cat >logons.py <<'PYTHON'
"""Sessions that are set up and end, one after the other in each of several processes: the first one's time, then how many a second."""
import multiprocessing, sys, time
from samba import credentials, param
from samba.samba3 import libsmb_samba_internal as libsmb, param as s3param

def run(work):
    host, kerberos, seconds, password, tickets = work
    old, new = s3param.get_context(), param.LoadParm()
    old.load("client.conf"), new.load("client.conf")
    who = credentials.Credentials()
    who.guess(new)
    who.set_username("ann"), who.set_domain("HOLD"), who.set_password(password)
    who.set_kerberos_state(credentials.MUST_USE_KERBEROS if kerberos else credentials.DONT_USE_KERBEROS)
    if kerberos:
        who.set_named_ccache(tickets, credentials.SPECIFIED, new)
    count, end = 0, time.monotonic() + seconds
    while count == 0 or time.monotonic() < end:
        libsmb.Conn(host, "plain", old, who)
        count += 1
    return count

host, how, seconds, clients, password, tickets = sys.argv[1:]
start = time.monotonic()
run((host, how == "kerberos", 0, password, tickets))
first = time.monotonic() - start
with multiprocessing.Pool(int(clients)) as pool:
    start = time.monotonic()
    counts = pool.map(run, [(host, how == "kerberos", float(seconds), password, tickets)] * int(clients), chunksize=1)
print(f"{sum(counts) / (time.monotonic() - start):.0f} {first * 1000:.0f}")
PYTHON
printf '%-10s %8s  %22s  %22s  %5s\n' "" clients "Holdfast /s (first ms)" "smbd /s (first ms)" ratio
for how in password kerberos; do
  for clients in 1 4; do
    row=()
    for server in holdfast member; do
      row+=($(/usr/bin/python3 logons.py $server.hold.test $how "$seconds" $clients $password "$KRB5CCNAME"))
    done
    printf '%-10s %8s  %14s (%5s)  %14s (%5s)  %5s\n' $how $clients "${row[@]}" "$(jq -n "${row[0]} / ${row[2]} * 100 | round / 100")"
  done
done
echo "By Kerberos the client's own work, a ticket for each session, sets the pace."
