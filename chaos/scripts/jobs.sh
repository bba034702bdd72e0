#!/bin/bash
# `jobs.sh CHAOS [ARGUMENTS OF chaos bench]`: whole jobs on the newest Ceph, 10 ms away, beside both ways to run the newest Samba
# there. As root.
set -euo pipefail
export PATH=$PATH:/usr/sbin:/sbin
chaos=$1
shift
[[ $* == *--seconds* ]] || set -- "$@" --seconds 4
. chaos/scripts/transports/sid.sh
. chaos/scripts/machines/runs.sh
sid_install samba samba-vfs-ceph
# The mount has the options of managed storage. The files are small, so the caches of both Ceph clients are, too.
inside="printf '[client]\nclient_oc_size = $((32 << 20))\n' >>/etc/ceph/ceph.conf && umount -l /srv/shared &&
  ceph-fuse --id holdfast -o max_background=256,max_threads=1024 /srv/shared && ceph-fuse --version >&2 && smbd --version >&2 &&
  $(printf '%q ' "$chaos" bench --only jobs --shares-on /srv/shared --ceph-user holdfast --delay-on storage --delay-ms 10 "$@")"
machines "$chaos" --sid --fstab --exec "for n in 1 2 3; do \$LAB_SH crash \$n; done
  \$LAB_SH at 1 ${inside@Q}\"--mds-socket \$LAB/ceph/run/mds.a.asok\""
