#!/bin/bash
# `jobs.sh CHAOS [ARGUMENTS OF chaos bench]`: whole jobs on the newest Ceph, 10 ms away, beside both ways to run the newest Samba
# there. As root.
set -euo pipefail
export PATH=$PATH:/usr/sbin:/sbin
chaos=$1
shift
[[ $* == *--seconds* ]] || set -- "$@" --seconds 4
. chaos/scripts/machines/runs.sh
bench_on_newest_ceph "$chaos" 10 32 --only jobs "$@"
