# shellcheck shell=bash
# Sourced in the guest of devices.sh: the machines 0 and 1 of a DRBD 8.4 resource, with `fencing resource-and-stonith`.

# Prints a machine's role, the states of its own disk and its peer's, and `frozen` if its I/O is.
state() { sed -nE "s|^ *$1: .*ro:(\w+)/\w+ ds:(\S+) . (.).*|\1 \2 \3|; T; s/ r$//; s/ s$/ frozen/; p" /proc/drbd; }
link() { sed -nE "s|^ *$1: cs:(\w+).*|\1|p" /proc/drbd; }
connect() { drbdsetup connect "r$1" "127.0.0.1:770$1" "127.0.0.1:770$((1 - $1))" --protocol=C --connect-int=1 "${@:2}"; }
disconnect() { drbdsetup disconnect "127.0.0.1:770$1" "127.0.0.1:770$((1 - $1))" "${@:2}"; }
attach() {
  drbdmeta "$1" v08 "/dev/loop1$1" internal apply-al >/dev/null 2>&1
  drbdsetup attach "$1" "/dev/loop1$1" "/dev/loop1$1" internal --fencing=resource-and-stonith --on-io-error=detach
}
detach() { drbdsetup detach "$1" --force && await 1 grep -cE "^ *$1: .*(ds:Diskless|cs:Unconfigured)" /proc/drbd; }
promote() { drbdsetup primary "$1" 2>/dev/null && echo promoted || echo refused; }
in_sync() { await 2 grep -c UpToDate/UpToDate /proc/drbd; }
# The handler's exit code: 4 says that the peer is outdated, and 1 that it has failed.
answer() { echo "$1" >/run/answer && : >/run/asked; }
asked() { sort -u /run/asked | xargs; }

# Begins a check with a new resource, whose primary 0 has written `one`.
check() {
  local machine
  echo "drbd: $1"
  answer 1
  for machine in 0 1; do drbdsetup down "r$machine" 2>/dev/null || true; done
  for machine in 0 1; do
    drbdmeta --force $machine v08 /dev/loop1$machine internal create-md >/dev/null 2>&1
    drbdsetup new-resource r$machine && drbdsetup new-minor r$machine $machine 0 && attach $machine && connect $machine
  done
  await Connected link 0
  drbdsetup new-current-uuid --clear-bitmap 0 && in_sync
  expect promoted promote 0
  expect written put /dev/drbd0 one
}

mount -t tmpfs drbd /var/lib/drbd && mkdir -p /run/lock
cat >/run/handler <<'END'
#!/bin/sh
[ "$1" = fence-peer ] || exit 0
read -r answer </run/answer; echo "$2" >>/run/asked; exit "$answer"
END
chmod +x /run/handler && printf /run/handler >/sys/module/drbd/parameters/usermode_helper
for machine in 0 1; do truncate -s 4M /var/tmp/disk$machine && losetup /dev/loop1$machine /var/tmp/disk$machine; done

check "a primary that loses its peer freezes, and the peer is promoted only with the handler's consent"
expect refused promote 1
disconnect 1 --force
await r0 asked
expect 'Primary UpToDate/DUnknown frozen' state 0
put /dev/drbd0 frozen >/run/result &
expect refused promote 1
answer 4
expect promoted promote 1
expect written put /dev/drbd1 two

echo "drbd: the frozen I/O fails after a forced detach, and that disk returns as only consistent"
detach 0 && drbdsetup resume-io 0 && wait
expect 'Input/output error' cat /run/result
drbdsetup secondary 0 && attach 0
expect 'Secondary Consistent/DUnknown' state 0
connect 1 && in_sync
expect two get /dev/loop10

check "a write that had reached the primary's disk before the freeze is acknowledged even after that detach"
ip link set lo down
put /dev/drbd0 pending >/run/result &
await pending get /dev/loop10
disconnect 1 --force
ip link set lo up
await 'Primary UpToDate/DUnknown frozen' state 0
expect '' cat /run/result
detach 0 && drbdsetup resume-io 0 && wait
expect written cat /run/result
expect one get /dev/loop11

check "without that detach, resuming acknowledges a write that the peer lacks"
disconnect 1 --force
await r0 asked
drbdsetup resume-io 0
expect written put /dev/drbd0 two
expect 'Secondary UpToDate/DUnknown' state 1

check "a secondary that leaves in order outdates itself, and the primary writes on without the handler"
disconnect 1
await 'Primary UpToDate/Outdated' state 0
expect written put /dev/drbd0 two
expect '' asked
answer 4
expect refused promote 1

check "a primary writes on without the handler when its peer loses the disk"
detach 1
await 'Primary UpToDate/Diskless' state 0
expect written put /dev/drbd0 two
expect '' asked

echo "drbd: that disk returns as only consistent, and the handler's consent would promote its old data"
disconnect 1 --force
await r0 asked
attach 1
expect 'Secondary Consistent/DUnknown' state 1
answer 4
expect promoted promote 1
expect one get /dev/drbd1

echo "drbd: a disk that has outdated its peer returns as up to date"
drbdsetup down r1 && drbdsetup new-resource r1 && drbdsetup new-minor r1 1 0 && attach 1
expect 'Secondary UpToDate/Outdated' state 1

echo "drbd: after a split brain they connect only if one discards its data"
drbdsetup resume-io 0 && connect 1
await StandAlone link 0
await StandAlone link 1
connect 0 && connect 1 --discard-my-data && in_sync
expect two get /dev/loop11

check "a primary without its disk writes to the peer's"
detach 0
expect written put /dev/drbd0 two
expect two get /dev/loop11

check "a former primary thaws at a peer without a disk, but cannot write to that disk when it returns"
disconnect 1 --force
await r0 asked
answer 4
expect promoted promote 1
expect written put /dev/drbd1 two
drbdsetup secondary 1 && detach 1 && connect 1
await 'Primary UpToDate/Diskless' state 0
expect written put /dev/drbd0 late
detach 0
attach 1 2>/dev/null || true
expect 'Primary Diskless/Diskless' state 0
expect 'Input/output error' put /dev/drbd0 later
expect two get /dev/loop11
