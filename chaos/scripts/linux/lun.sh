# shellcheck shell=bash
# Sourced in the guest of devices.sh: three iSCSI initiators at one LUN of the kernel's target.

target=/sys/kernel/config/target
name=iqn.2027-01.invalid.holdfast
a=/dev/sda b=/dev/sdb c=/dev/sdc
CONFLICT='Invalid exchange'

# `pr register|reserve|preempt DEVICE KEY [VICTIM]`: the ioctls of <linux/pr.h>, with the type Write Exclusive,
# Registrants Only. A preemption aborts too. Prints `done`, `conflict` or `failed`.
pr() {
  perl -e 'my ($action, $path, $key, $victim) = @ARGV;
    my %calls = (register => [0x401870c8, pack "QQLL", 0, $key, 1, 0], reserve => [0x401070c9, pack "QLL", $key, 3, 0],
      preempt => [0x401870cc, pack "QQLL", $key, $victim, 3, 0]);
    open my $device, "<", $path or die "$path: $!";
    my $result = ioctl($device, $calls{$action}[0], $calls{$action}[1]) // die "$path: $!";
    print $result == 0 ? "done" : ($result & 0xff) == 0x18 ? "conflict" : "failed"' "$@"
}

# Each write of the LUN takes this many milliseconds.
slow_down() { echo "0 819200 delay /dev/loop0 0 0 /dev/loop0 0 $1" | dmsetup reload lun && dmsetup resume --noudevsync lun; }
writes_in_flight() { dmsetup status lun | awk '{print $5}'; }

set_up() {
  local group=$target/iscsi/$name/tpgt_1 lun=$target/core/iblock_0/lun number
  mount -t configfs configfs /sys/kernel/config
  mkdir -p /run/target /run/lock /run/old /run/new && echo /run/target >$target/dbroot
  truncate -s 400M /var/tmp/lun && losetup /dev/loop0 /var/tmp/lun
  dmsetup create --noudevsync --notable lun && slow_down 0
  mkdir -p $lun && echo udev_path=/dev/dm-0 >$lun/control && echo 1 >$lun/enable
  mkdir -p $group/lun/lun_0 && ln -s $lun $group/lun/lun_0/lun
  echo 0 >$group/attrib/authentication && echo 1 >$group/enable
  for number in 1 2 3; do
    mkdir -p "$group/np/127.0.0.$number:3260" "$group/acls/$name:$number/lun_0"
    ln -s $group/lun/lun_0 "$group/acls/$name:$number/lun_0/lun"
    iscsistart -i "$name:$number" -t $name -g 1 -a "127.0.0.$number" >/dev/null 2>&1
    await "$number" eval 'compgen -G "/dev/sd?" | wc -l'
  done
}
set_up

echo "lun: a registration fails if the target cannot store it, and yet has its effect"
expect failed pr register $a 1
expect 1 grep -c 'Key: 0x0*1 ' $target/core/iblock_0/lun/pr/res_pr_registered_i_pts
mkdir /run/target/pr
expect 'done' pr register $a 1
expect sa_res_key=1 grep -ah sa_res_key /run/target/pr/aptpl_*

echo "lun: without a reservation every machine writes; with one, only registrants do, and all read"
expect written put $b one
expect 'done' pr reserve $a 1
expect 'done' pr reserve $a 1
expect "$CONFLICT" put $b two
expect one get $b
expect 'done' pr register $b 3
expect written put $b two
expect conflict pr reserve $b 3

echo "lun: a preemption takes the reservation, and gets a conflict for a key that is not registered"
expect conflict pr preempt $b 3 2
expect 'done' pr preempt $b 3 1
expect 'done' pr reserve $b 3

echo "lun: the first command of the former owner fails with a unit attention, and later ones get conflicts"
expect failed pr reserve $a 1
expect conflict pr reserve $a 1
expect conflict pr preempt $a 1 3
expect "$CONFLICT" put $a three

echo "lun: a late owner cannot reserve, and an owner keeps the reservation when it changes its key"
expect 'done' pr register $c 2
expect conflict pr preempt $c 2 1
expect conflict pr reserve $c 2
expect 'done' pr register $b 4
expect 'done' pr reserve $b 4

echo "lun: no admitted write is under way when a preemption has ended"
slow_down 5000
put $b late >/dev/null &
await 1 writes_in_flight
expect 'done' pr register $a 5
expect 'done' pr preempt $a 5 4
expect 0 writes_in_flight
slow_down 0
wait

echo "lun: a preempted XFS reads and writes its cache, cannot flush, and unmounts"
mkfs.xfs -q $a && mount $a /run/old && echo kept >/run/old/flushed && sync /run/old/flushed /run/old
expect 'done' pr preempt $c 2 5
expect kept cat /run/old/flushed
echo lost >/run/old/cached
expect "sync: error syncing '/run/old/cached': $CONFLICT" sync /run/old/cached
umount /run/old

echo "lun: the new owner finds what was flushed, in a sound file system"
mount $c /run/new
expect flushed ls /run/new
expect kept cat /run/new/flushed
umount /run/new && xfs_repair -n $c >/dev/null 2>&1
