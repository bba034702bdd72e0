# shellcheck shell=bash
# Sourced by ceph.sh: faults that leave a machine or the Ceph cluster half working.

# Drops packets between machine N and Ceph, in both directions: N RULE...
drop_packets() { at "$1" "iptables -A OUTPUT -d $SERVER ${*:2} -j DROP && iptables -A INPUT -s $SERVER ${*:2} -j DROP"; }
cut_osd() { drop_packets "$1" -p tcp -m multiport --ports 7400:7499; }
break_mtu() { drop_packets "$1" -m length --length 1400:65535; }
repair_network() { at "$1" 'iptables -F'; }

# Gives the fence's key these capabilities at the monitors.
fence_may() { ceph auth caps "client.$(fence_user)" mon "$1" mds 'allow * fsname=none'; }
fence_user() { ceph auth ls 2>/dev/null | sed -n 's/^client\.\(holdfast-fence.*\)/\1/p'; }
break_fence() {
  local n
  fence_may 'allow r'
  # Their connections still have the old capabilities.
  for n in 1 2 3; do ! is_on "$n" || at "$n" 'pkill -f "^/proc/self/exe ceph-connection"' || true; done
}
repair_fence() {
  fence_has_failed() { for n in 1 2 3; do ! is_on "$n" || status "$n"; done | grep fence_failed; }
  await "failed fence" fence_has_failed
  restore_fence
}
restore_fence() { fence_may 'allow r, allow command "osd blocklist"'; }

# Clears the blocklist, and prints how long it took until machine N was in it again.
clear_blocklist() {
  local began
  ceph osd blocklist clear
  began=$SECONDS
  await "finding" expect_text blocklist_restored status $(($1 % 3 + 1))
  echo $((SECONDS - began))
  expect_text "${NETWORK[storage]}.1$1:" ceph osd blocklist ls
}

# An orderly shutdown of all machines. They boot again while Ceph is unreachable.
restart_site() {
  local n
  has_stopped() { ! runs "$1"; }
  for n in 1 2 3; do at "$n" 'kill $(cat /run/holdfast.pid)'; done
  for n in 1 2 3; do
    await "end of node $n" has_stopped "$n"
    await "unmount" at "$n" "umount $MOUNT"
    await "end of the mount" at "$n" '! pgrep -x ceph-fuse'
  done
  for n in 1 2 3; do power_off "$n"; done
  for n in 1 2 3; do
    power_on "$n" && plug "$n" && disconnect storage "$n"
    prepare_machine "$n"
    restart_if_dead "$n"
  done
  await "finding about the mount" expect_text storage_not_mounted status 1
}
