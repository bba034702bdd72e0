#!/bin/bash
# `run.sh PROGRAM [CHECK...]`: the SMB client of the Linux kernel against three nodes, as root, in a network of its own.
# Checks: trees, junctions, versions, links, watch, address, demo, anonymous, quotas, qemu, posix, names, programs, witness. The guest is
# emulated: only the rates of the limited links mean anything. HOLDFAST_LINUX_KERNEL names another kernel metapackage than
# linux-image-amd64, or sid, or sid-witness. HOLDFAST_LINUX_KILLS is the number of failovers in the last three checks.
# HOLDFAST_LINUX_PROGRAMS has their groups of programs, and HOLDFAST_LINUX_STORAGE an empty directory for their shares.
set -euo pipefail
export HOLDFAST_YES=1
here=$(cd "$(dirname "$0")" && pwd)
. "$here/guest.sh"
. "$here/failovers.sh"
[ "$(id -u)" = 0 ] || { echo "linux: only root can make the guest's network" >&2; exit 77; }
if [ -z "${HOLDFAST_LINUX_IMAGE:-}" ]; then
  HOLDFAST_LINUX_IMAGE=$(guest_image "${HOLDFAST_LINUX_KERNEL:-}")
  export HOLDFAST_LINUX_IMAGE
  exec unshare --net -- "$0" "$@"
fi
program=$1
shift
work=$(mktemp -d)
storage=${HOLDFAST_LINUX_STORAGE:-$work}
declare -A pid
finish() {
  (($? == 0)) || tail -n 20 "$work"/*.log >&2 || true
  kill -9 "${pid[@]}" ${GUEST_PID:-} 2>/dev/null || true
  wait 2>/dev/null
  rm -rf "$work"
}
trap finish EXIT

PASSWORD=Linux-only-1
MOUNT="mount -t cifs -o username=ann,password=$PASSWORD,vers=3.1.1,hard"
# As the manual says for a continuously available share.
CA_OPTIONS=$(sed -n 's|^mount -t cifs //FILES/vms /mnt -o username=ann,||p' "$here/../../../docs/operations/linux.md")
MOUNT_CA="mount -t cifs -o username=ann,password=$PASSWORD,${CA_OPTIONS:?}"
# The node's command: `at NODE ARGUMENTS...`.
at() { on "$1" "$program" "${@:2}" --config "$work/$1.toml"; }
# A command in the network of a node.
on() { nsenter -t "${pid[network$1]}" -n "${@:2}"; }
# A Samba client at a node, with the commands that follow.
samba() { smbclient "//10.96.1.1$1/files" -s /dev/null -U "ann%$PASSWORD" -c "$2" >/dev/null 2>&1; }
until_so() {
  local end=$((SECONDS + 120))
  until "$@" >/dev/null 2>&1; do
    ((SECONDS < end)) || { echo "linux: not so after two minutes: $*" >&2; "$@" >&2; return 1; }
    sleep 0.1
  done
}
all_up() { at "$1" status --json | jq -e '.serving and all(.nodes[]; .state == "up")'; }
serve() {
  nsenter -t "${pid[network$1]}" -n "$program" serve --config "$work/$1.toml" >>"$work/$1.log" 2>&1 &
  pid[$1]=$!
  until_so all_up "$1"
}

# Two bridges, each with the guest, this script and the three nodes. A node has a network of its own.
connect() {
  local link node
  ip link set lo up
  for link in 1 2; do
    ip link add "bridge$link" up type bridge && ip address add "10.96.$link.1/24" dev "bridge$link"
    ip tuntap add "tap$link" mode tap && ip link set "tap$link" master "bridge$link" up
  done
  for node in 1 2 3; do
    unshare --net sleep infinity &
    pid[network$node]=$!
    until_so eval "[ \$(readlink /proc/$!/ns/net) != $(readlink /proc/$$/ns/net) ]"
    on $node ip link set lo up
    for link in 1 2; do
      ip link add "node$node-$link" up master "bridge$link" type veth peer "eth$link" netns "${pid[network$node]}"
      on $node sh -ec "ip address add 10.96.$link.1$node/24 dev eth$link; ip link set eth$link up"
    done
  done
}

start_cluster() {
  connect
  mkdir -m 777 "$work/files" "$work/vms"
  for node in 1 2 3; do
    cat >"$work/$node.toml" <<END
name = "node-$node"
data_dir = "$work/data-$node"
[listen]
smb = ["10.96.1.1$node:445", "10.96.2.1$node:445"]
mapper = "10.96.1.1$node:135"
witness = "10.96.1.1$node:13501"
admin = "10.96.1.1$node:8450"
raft = "10.96.1.1$node:7450"
[smb]
announce = false
# Some checks kill one node many times.
[takeover]
quarantine_s = 0
END
    if ((node == 1)); then
      at 1 init --net-name FILES --user ann --password-stdin \
        --share "files=$work/files" --share "vms=$work/vms,ca" <<<"$PASSWORD"
    else
      at 1 token | at "$node" join --token-stdin
    fi >/dev/null 2>&1
    serve "$node"
  done
}

# What developers do: an archive unpacked, a repository cloned and checked, both removed.
check_trees() {
  guest "$MOUNT,mfsymlinks //10.96.1.11/files /run/mnt && cd /run/mnt"
  guest "tar cf /run/tree.tar -C $here/../../.. docs && tar xf /run/tree.tar --no-same-owner && diff -r docs $here/../../../docs"
  guest "mkdir /run/source && tar xf /run/tree.tar --no-same-owner -C /run/source && cd /run/source && git init -q &&
    git add . && git -c user.name=ann -c user.email=ann@example.com commit -qm tree && cd /run/mnt"
  guest 'git clone -q --no-hardlinks /run/source clone && git -C clone fsck --no-progress && diff -r clone/docs docs &&
    git -C clone ls-files | wc -l'
  local files=$said
  guest "rm -r docs && rm -rf clone && cd / && umount /run/mnt"
  [ -z "$(ls "$work/files")" ]
  echo "trees      tar x, git clone, fsck and rm -r of $files files"
}

# A Unix link to a folder is a junction, and an ordinary mount can use the folder through it.
check_junctions() {
  at 1 share set files follow-folder-links=on >/dev/null
  mkdir -m 777 "$work"/files/{folder,above} && echo kept >"$work/files/folder/file" && ln -s ../folder "$work/files/above/link"
  guest "$MOUNT //10.96.1.11/files /run/mnt && cd /run/mnt/above && ls -lR >/dev/null && test -d link &&
    echo new >link/new && mv link/new link/other && cat link/file link/other && ls -1 link && rm link/other"
  [ "$said" = $'kept\nnew\nfile\nother' ]
  guest "cd / && umount -R /run/mnt"
  rm -r "$work"/files/{folder,above}
  at 1 share set files follow-folder-links=off >/dev/null
  echo "junctions  a folder is listed, read and written through a link"
}

# A file as it was, from a snapshot that another node has made.
check_versions() {
  guest "$MOUNT //10.96.1.11/files /run/mnt && echo yesterday >/run/mnt/report && sync"
  at 2 snapshot create files >/dev/null
  local name
  name=$(at 3 snapshot list | grep -om1 '@GMT-[0-9.-]*')
  guest "echo today >/run/mnt/report && $MOUNT,ro,snapshot=$name //10.96.1.13/files /run/old &&
    cp /run/old/report /run/mnt/restored && cat /run/mnt/restored /run/mnt/report"
  [ "$said" = $'yesterday\ntoday' ]
  guest "rm /run/mnt/restored /run/mnt/report && umount /run/old /run/mnt"
  echo "versions   a file restored from $name"
}

# Milliseconds in $said for reading the file over so many channels.
read_over() {
  guest "$MOUNT,cache=none,rsize=262144$1 //10.96.1.11/files /run/mnt"
  [ -z "$1" ] || until_so guest "grep -q 'Extra Channels: 1' /proc/fs/cifs/DebugData"
  # The client takes one channel for each read of a program: sixteen programs read side by side.
  guest 'began=$(date +%s%N) &&
    seq 0 8 120 | xargs -P16 -I@ dd if=/run/mnt/large of=/dev/null bs=256K skip=@ count=8 status=none &&
    echo $((($(date +%s%N) - began) / 1000000)) && umount /run/mnt'
}

bytes_sent_over() { ip -j -s link show "tap$1" | jq '.[0].stats64.tx.bytes'; }

# The times are only printed: on a busy machine, the emulation limits them.
check_links() {
  local one link before=() mib=()
  head -c 32M /dev/urandom >"$work/files/large"
  for link in 1 2; do tc qdisc add dev "tap$link" root tbf rate 16mbit burst 32k limit 2m; done
  read_over "" && one=$said
  for link in 1 2; do before[link]=$(bytes_sent_over $link); done
  read_over ,multichannel,max_channels=2
  for link in 1 2; do mib[link]=$((($(bytes_sent_over $link) - before[link]) >> 20)); done
  for link in 1 2; do tc qdisc del dev "tap$link" root; done
  rm "$work/files/large"
  echo "links      32 MiB over one link of 16 Mbit/s $one ms, over two $said ms: $(jq -n "$one * 100 / $said | round / 100") times"
  echo "links      the two links carried ${mib[1]} and ${mib[2]} MiB"
  ((mib[1] >= 12 && mib[2] >= 12))
}

# A watch at node 1 hears of changes at the others; and again when node 1 was killed and is back.
hears() {
  local node=$1 name=$2
  guest "rm -f /run/heard; perl $here/watch.pl /run/mnt/watched >/run/heard &"
  # Nothing tells when the watch has reached the server: changes go on until one is heard.
  change() { samba "$node" "mkdir watched\\$name; rmdir watched\\$name" && guest "grep -q $name /run/heard"; }
  until_so change
  echo "watch      $name: heard of a change at node $node"
}

check_watch() {
  guest "$MOUNT //10.96.1.11/files /run/mnt && mkdir /run/mnt/watched"
  hears 2 before-a-kill
  kill -9 "${pid[2]}" && wait "${pid[2]}" 2>/dev/null || true
  hears 3 another-node-killed
  serve 2
  kill -9 "${pid[1]}" && wait "${pid[1]}" 2>/dev/null || true
  serve 1
  guest "ls /run/mnt/watched"
  hears 2 its-own-node-killed
  guest "umount -l /run/mnt"
}

# A program that writes to one address while its holder is killed, three times.
check_address() {
  local public=10.96.1.100 holder lines
  at 1 ip add "$public/24" >/dev/null
  guest "$MOUNT_CA //$public/vms /run/old"
  guest "perl $here/write.pl /run/old/lines /run/stop >/run/written 2>/dev/kmsg & writer=\$!"
  has_grown() { (($(wc -l <"$work/vms/lines") > lines + 20)); }
  for _ in 1 2 3; do
    holder=$(at 1 ip list --json | jq '.[0].node')
    lines=0 && until_so has_grown
    kill -9 "${pid[$holder]}" && wait "${pid[$holder]}" 2>/dev/null || true
    lines=$(wc -l <"$work/vms/lines") && until_so has_grown
    serve "$holder"
  done
  guest 'touch /run/stop; wait $writer; failed=$?; cat /run/written; [ $failed = 0 ] && umount /run/old'
  seq "$said" | cmp - "$work/vms/lines"
  echo "address    $said synced writes over three kills of its holder, none lost, no error"
}

# `demo --listen`, with the password, the mount command and the processes to kill that it prints.
check_demo() {
  local said_there=$work/demo.log lines file victim killed=
  ip address add 10.96.1.50/24 dev bridge1
  TMPDIR=$work "$program" demo --drill --listen 10.96.1.50 >"$said_there" 2>&1 &
  pid[demo]=$!
  until_so grep -q Ctrl-C "$said_there"
  file=$(awk '$1 == "share" && $2 == "share" {print $NF}' "$said_there")/lines
  guest "PASSWD=$(awk '$1 == "user" {print $4}' "$said_there") $(grep 'mount .*//10.96' "$said_there")$OLD_KERNEL_OPTIONS"
  guest "rm -f /run/stop; perl $here/write.pl /mnt/lines /run/stop >/run/written 2>/dev/kmsg & writer=\$!"
  has_grown() { (($(wc -l <"$file") > lines + 20)); }
  names_victim() {
    victim=$(tail -n 1 "$said_there" | sed -n 's/.*serving.*serving.*serving.*(pid \(.*\))/\1/p') && [[ $victim && $victim != "$killed" ]]
  }
  for _ in 1 2 3; do
    lines=0 && until_so has_grown
    until_so names_victim
    kill -9 "$victim" && killed=$victim
    lines=$(wc -l <"$file") && until_so has_grown
  done
  guest 'touch /run/stop; wait $writer; failed=$?; cat /run/written; [ $failed = 0 ] && umount /mnt'
  seq "$said" | cmp - "$file"
  echo "demo       $said synced writes through one address over three kills, none lost, no error"
  kill "${pid[demo]}" && wait "${pid[demo]}" && unset 'pid[demo]'
}

# A program that changes names while the holder of its address is killed again and again.
check_names() {
  local public=10.96.1.102 kills=${HOLDFAST_LINUX_KILLS:-10} kill holder round
  mkdir -m 777 "$work/vms/names"
  at 1 ip add "$public/24" >/dev/null
  until_so guest "$MOUNT_CA,handletimeout=20000 //$public/vms /run/old"
  guest "rm -f /run/stop; perl $here/names.pl /run/old/names /run/stop >/run/names 2>&1 & looper=\$!"
  has_gone_on() { (($(ls "$work/vms/names" | sort -n | tail -1) > round + 2)); }
  for ((kill = 1; kill <= kills; kill++)); do
    holder=$(at 1 ip list --json | jq --arg address $public '.[] | select(.address | startswith($address)) | .node')
    kill -9 "${pid[$holder]}" && wait "${pid[$holder]}" 2>/dev/null || true
    serve "$holder"
    until_so eval 'round=$(ls "$work/vms/names" | sort -n | tail -1) && [ -n "$round" ]'
    until_so has_gone_on
    ((kill % 20)) || echo "names      $kill of $kills kills"
  done
  guest 'touch /run/stop; wait $looper; failed=$?; cat /run/names; [ $failed = 0 ]'
  sed 's/^/names      /' <<<"$said"
  [ -z "$(ls "$work/vms/names")" ]
  echo "names      nothing is left after $kills kills"
  guest "umount /run/old"
}

# Jobs that need Unix semantics, with the SMB3 POSIX extensions; then again, with their node killed in each job.
check_posix() {
  local public=10.96.1.101 job holder
  mkdir -m 777 "$work/unix"
  at 1 share add "unix=$work/unix,ca" >/dev/null && at 1 share set unix map=on posix=on >/dev/null
  at 1 user map ann --uid 2001 --gid 2001 >/dev/null
  at 1 ip add "$public/24" >/dev/null
  until_so guest "$MOUNT_CA,posix //$public/unix /run/mnt"
  guest "bash $here/posix.sh prepare"
  mkdir -m 777 "$work"/unix/on-disk{,/old,/uploads} && echo kept >"$work/unix/on-disk/uploads/file"
  ln -s ../uploads "$work/unix/on-disk/old/uploads" && ln -s /nowhere "$work/unix/on-disk/old/broken"
  for job in semantics links git rsync venv sqlite; do
    guest "bash $here/posix.sh $job /run/mnt/$job"
    echo "posix      $job: $said"
  done
  for job in git rsync venv sqlite; do
    holder=$(at 1 ip list --json | jq --arg address $public '.[] | select(.address | startswith($address)) | .node')
    guest "bash $here/posix.sh $job /run/mnt/$job-killed >/run/job 2>&1 & job=\$!"
    has_begun() { (($(find "$work/unix/$job-killed" | wc -l) > 2)); }
    until_so has_begun
    kill -9 "${pid[$holder]}" && wait "${pid[$holder]}" 2>/dev/null || true
    guest 'wait $job; failed=$?; cat /run/job; [ $failed = 0 ]'
    echo "posix      $job over a kill of its node: $said"
    serve "$holder"
  done
  # Symbolic links and special files are stored as reparse points.
  [ -z "$(find "$work/unix" ! -type f ! -type d)" ]
  guest "umount /run/mnt"
}

# Mounts the guest share with these options, and copies a file through the client.
copy_as_guest() {
  guest "mount -t cifs -o $1 //10.96.1.12/public /run/mnt && ls /run/mnt && cat /run/mnt/data >/run/mnt/copy && umount /run/mnt" &&
    cmp "$work/public/data" "$work/public/copy" && rm "$work/public/copy"
}

# Guests mount as the manual says: with `signloosely` while the cluster requires signing, and without it otherwise.
check_anonymous() {
  mkdir -m 777 "$work/public" && head -c 3M /dev/urandom >"$work/public/data"
  at 1 share add "public=$work/public" --set guest=on 2>&1 | grep 'signing=required.*signloosely' >/dev/null
  copy_as_guest guest,signloosely
  copy_as_guest guest,signloosely,vers=3.0
  copy_as_guest guest,signloosely,vers=2.1
  guest "! mount -t cifs -o guest,signloosely //10.96.1.12/files /run/mnt"
  at 1 cluster set map-to-guest=on >/dev/null
  copy_as_guest username=stranger,password=any,signloosely
  at 1 cluster set map-to-guest=off signing=offered >/dev/null
  copy_as_guest guest
  at 1 cluster set signing=required >/dev/null && at 1 share remove public >/dev/null
  echo "anonymous  guests read and write with signloosely or signing=offered; other shares refuse them"
}

# Not every kernel has quotas, Debian's has: here the node runs in the guest, on file systems of its own.
check_quotas() {
  local samba="-s /dev/null -U" kind share
  guest "cd /run && truncate -s 64M ext4.disk && truncate -s 320M xfs.disk && mkfs.ext4 -q -O quota ext4.disk &&
    mkfs.xfs -q xfs.disk && mkdir ext4 xfs && mount -o loop,usrquota ext4.disk ext4 && mount -o loop,uquota,pquota xfs.disk xfs &&
    mkdir xfs/home xfs/team ext4/home && chmod 777 xfs/* ext4/home && head -c 3M /dev/zero >large &&
    xfs_quota -x -c 'project -s -p /run/xfs/team 7' -c 'limit -p bhard=5m 7' /run/xfs"
  guest "export HOLDFAST_CONFIG=/run/node.toml TMPDIR=/var/tmp && echo $PASSWORD | $program setup --no-start --net-name HOME \
    --name guest --address 127.0.0.1 --data-dir /run/data --user admin --password-stdin \
    --share ext4=/run/ext4/home --share xfs=/run/xfs/home --share team=/run/xfs/team"
  guest "$program serve >/run/node.log 2>&1 &"
  until_so guest "$program share set ext4 map=yes && $program share set xfs map=yes"
  guest "echo $PASSWORD | $program user add ann --password-stdin && $program user map ann --uid 2001"
  # Of two files of 3 MiB the second does not fit, and the drive has the size of the limit.
  is_limited() {
    guest "smbclient //127.0.0.1/$1 $samba $2%$PASSWORD -c 'put /run/large one; put /run/large two; rm two; ls' || true"
    [[ $said =~ NT_STATUS_DISK_FULL.*$'\n'([0-9]+)\ blocks\ of\ size\ ([0-9]+) ]] &&
      ((BASH_REMATCH[1] * BASH_REMATCH[2] == 5 << 20)) || { echo "$said"; return 1; }
  }
  for kind in ext4 xfs; do
    share=//127.0.0.1/$kind
    guest "smbcquotas $share $samba admin%$PASSWORD -S UQLIM:ann:4194304/5242880"
    is_limited "$kind" ann
    guest "smbcquotas $share $samba ann%$PASSWORD -u ann | tr -d ' ' | grep -x '.*ann:3[0-9]*/4194304/5242880'"
    echo "quotas     $kind refuses the second 3 MiB; used, warning and limit of $said"
  done
  is_limited team admin
  echo "quotas     so does a project quota of XFS"
}

start_cluster
guest_start "$HOLDFAST_LINUX_IMAGE" "$work/guest.log"
guest "mkdir /run/mnt /run/old && uname -r"
# As the manual says for older kernels.
OLD_KERNEL_OPTIONS=
((${said%%.*} >= 7)) || OLD_KERNEL_OPTIONS=,nostrictsync
MOUNT_CA+=$OLD_KERNEL_OPTIONS
echo "Linux $said against three nodes"
if (($# == 0)); then
  set -- trees junctions versions links watch address demo anonymous quotas qemu
  # Linux 6.12 mounts with the extensions, but git finds changes in a fresh clone.
  if ((${said%%.*} >= 7)); then set -- "$@" posix names programs; else echo "posix, names and programs NOT RUN: they need Linux 7 (HOLDFAST_LINUX_KERNEL=sid)"; fi
  if [ "${HOLDFAST_LINUX_KERNEL:-}" = sid-witness ]; then set -- "$@" witness; else echo "witness NOT RUN: it needs HOLDFAST_LINUX_KERNEL=sid-witness"; fi
fi
for check; do "check_$check"; done
echo "all held"
