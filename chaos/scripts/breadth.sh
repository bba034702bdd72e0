#!/bin/bash
# `breadth.sh CHAOS [ARGUMENTS OF chaos bench]`: every feature at two sizes, beside the newest Samba. As root.
set -euo pipefail
export PATH=$PATH:/usr/sbin:/sbin
. chaos/scripts/transports/sid.sh
sid_install samba samba-vfs-modules strace
with_sid_as_root "$1" bench --only breadth "${@:2}"
