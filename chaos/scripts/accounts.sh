#!/bin/bash
# `accounts.sh CHAOS [ROUNDS]`: what Kerberos logons, quotas and the domain commands cost three nodes of the holdfast beside CHAOS,
# and smbd. All run in a Debian sid, in a network of their own. The clients are Samba's. As root.
set -euo pipefail
export PATH=$PATH:/usr/sbin:/sbin
if [ -z "${HOLDFAST_ACCOUNTS_INSIDE:-}" ]; then
  . chaos/scripts/transports/sid.sh
  sid_install samba samba-ad-dc samba-ad-provision winbind smbclient ldb-tools krb5-user adcli libsasl2-modules-gssapi-mit iproute2 procps
  with_sid_as_root env HOLDFAST_ACCOUNTS_INSIDE=1 unshare --net --pid --fork --mount-proc "$0" "$@"
  exit
fi
holdfast=${1%/*}/holdfast rounds=${2:-100} password=Bench-only-1 scripts=$PWD/chaos/scripts
node=127.0.0.11 controller=127.0.0.2 standalone=127.0.0.3
work=$(mktemp -d /tmp/holdfast-accounts-XXXXXX)
# The servers end with this process, which is the first of its namespace.
trap 'rm -rf "$work"' EXIT
chmod 755 "$work" && cd "$work"
ip link set lo up
mount -t tmpfs run /run && mkdir /run/samba
mkdir -m 777 ours smbd
# Programs stand for the file system's quotas, which not every kernel has.
script() { printf '#!/bin/sh\n%s\n' "$2" | install /dev/stdin "$1"; }
script our-quota "[ \$1 = set ] || cat $work/limits"
script smbd-quota 'echo 2 4 0 1048576 0 0 0'
script start-node "sed -i '1i programs.quota = \"$work/our-quota\"' $work/demo/node-\$1/holdfast.toml; shift; exec \"\$@\""
: >limits
cp /etc/passwd passwd && mount --bind passwd /etc/passwd
echo "127.0.0.1 localhost $(hostname)" >hosts && mount --bind hosts /etc/hosts
export KRB5_CONFIG=$work/krb5.conf KRB5CCNAME=$work/tickets HOLDFAST_CONFIG=$work/demo/node-1/holdfast.toml HOLDFAST_YES=1

await() {
  for _ in $(seq 600); do if "$@" >said 2>&1; then return; else sleep 0.1; fi; done
  cat said >&2 && return 1
}

# The processor ms of processes, with those of their children that have exited: NAME-PATTERN
busy() {
  { pgrep "$1" | sed 's|.*|/proc/&/stat|' | xargs cat 2>/dev/null || true; } |
    sed 's/.*) //' | awk '{ticks += $12 + $13 + $14 + $15} END {print 10 * ticks}'
}

# The processor ms for one run of a client: NAME-PATTERN COMMAND...
cost() {
  local before
  await "${@:2}" || return
  before=$(busy "$1")
  for _ in $(seq "$rounds"); do "${@:2}" >said 2>&1 || { cat said >&2 && return 1; }; done
  awk -v ms=$(($(busy "$1") - before)) -v rounds="$rounds" 'BEGIN {print ms / rounds}'
}

compare() { # NAME FUNCTION ARGUMENT
  local ours smbd
  ours=$(cost holdfast "$2" ours "$3")
  smbd=$(cost '^(smbd|winbindd|wb)' "$2" smbd "$3")
  awk -v name="$1" -v ours="$ours" -v smbd="$smbd" \
    'BEGIN {printf "%-40s ours %6.1f   smbd %6.1f (%.2fx)\n", name, ours, smbd, ours / smbd}'
}

elapsed() { # ARGUMENTS OF holdfast
  local began=${EPOCHREALTIME/./}
  "$holdfast" "$@" <<<"$password" >said 2>&1 || { cat said >&2 && return 1; }
  printf '%-40s ours %6d elapsed\n' "holdfast $1 $2" $(((${EPOCHREALTIME/./} - began) / 1000))
}

# smbd is that of the controller.
log_on() {
  local host=holdfast address=$node
  [ "$1" = ours ] || host=dc1 address=$controller
  smbclient "//$host.hold.test/IPC\$" -I $address -s client.conf --use-krb5-ccache="$KRB5CCNAME" --use-kerberos=required \
    --client-protection=encrypt -c quit
}

quotas() { smbcquotas "//$([ "$1" = ours ] && echo $node || echo $standalone)/data" -U "root%$password" --numeric "$2"; }

lists() { [ "$(quotas "$1" -L | wc -l)" -ge "$2" ]; }

echo "root:$password" | install -m 600 /dev/stdin users
"$holdfast" demo --dir "$work/demo" --well-known-ports --users-file users --start-with "$work/start-node" \
  --share "data=$work/ours" >demo.log 2>&1 &
{
  echo '[global]'
  for directory in 'private dir' {lock,state,cache,pid}' directory' 'ncalrpc dir'; do echo "$directory = $work/samba"; done
  printf '%s\n' "interfaces = $standalone/8" 'bind interfaces only = yes' 'load printers = no' {get,set}" quota command = $work/smbd-quota" \
    '[data]' "path = $work/smbd" 'read only = no'
} >smb.conf
mkdir samba
printf '%s\n' $password $password | smbpasswd -c smb.conf -s -a root >/dev/null
smbd --daemon --configfile "$work/smb.conf" --log-basename "$work/samba"
await "$holdfast" share set data map=yes
await "$holdfast" user map root --uid 1999

smbd --version
echo 'Processor ms of all servers for one run of a client, with its logon.'
before=0
for users in 10 1000; do
  for uid in $(seq $((before + 2001)) $((users + 2000))); do
    echo "u$uid:x:$uid:$uid::/:/bin/false" >>passwd
    echo "$uid 4096 0 1073741824" >>limits
  done
  before=$users
  await lists ours "$users"
  compare "quotas listed, $users users" quotas -L
  compare "a quota set, $users users" quotas -SUQLIM:S-1-22-1-2001:4194304/8388608
done

# Last, because the other smbd would ask the controller's winbindd for its users.
"$scripts/domain.sh" $controller $password 's3fs, winbindd' >said 2>&1 || { cat said >&2 && exit 1; }
samba-tool user create ann $password --configfile=dc/etc/smb.conf >/dev/null
samba --configfile="$work/dc/etc/smb.conf" --log-basename "$work"
await sh -c "echo $password | kinit ann"
await log_on smbd
await bash -c ": </dev/tcp/$controller/389"
elapsed domain join hold.test --dc $controller --user Administrator --password-stdin
before=0
for groups in 5 500; do
  for number in $(seq $((before + 1)) $groups); do
    printf 'dn: CN=g%s,CN=Users,DC=hold,DC=test\nobjectClass: group\nmember: CN=ann,CN=Users,DC=hold,DC=test\n\n' "$number"
  done | ldbadd -H dc/private/sam.ldb >/dev/null
  before=$groups
  kinit ann <<<$password >/dev/null
  compare "Kerberos logon, $groups groups" log_on -
done
for command in status rotate; do elapsed domain $command; done
elapsed domain leave --user Administrator --password-stdin
