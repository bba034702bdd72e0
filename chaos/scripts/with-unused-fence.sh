#!/bin/sh
# Runs a command with mounts of its own, and with the fence program `unused`, which always fails.
# `chaos bench --failover-storage` needs one, because its loop device has no reservations.
exec unshare --mount sh -ec '
  mount -t tmpfs etc /mnt
  mkdir -p /mnt/upper/holdfast/fence /mnt/work
  ln -s /bin/false /mnt/upper/holdfast/fence/unused
  mount -t overlay -o lowerdir=/etc,upperdir=/mnt/upper,workdir=/mnt/work etc /etc
  umount /mnt
  exec "$@"' sh "$@"
