#!/bin/bash
# In the guest: `programs.sh PROGRAM MOUNT`. Runs a program until /run/stop exists, and then that program's own checker.
# It prints a line now and then while it makes progress. Any error ends it. MOUNT is a command that takes further options.
set -Eeuo pipefail
trap 'echo "line $LINENO failed: $BASH_COMMAND"; dmesg | tail -5' ERR
here=$(dirname "$0") program=$1 mount=$2 folder=/run/programs/$1

# Each program has a connection of its own, as it would on a machine of its own.
mount_with() { mkdir -p "$folder" && $mount -o "nosharesock${1:+,$1}" "$folder" && mkdir -p "$folder/$program" && cd "$folder/$program"; }
python() { /usr/bin/python3 "$here/calls.py" "$1" "$PWD" /run/stop; }

run_calls() { mount_with && python calls; }
run_locks() { mount_with && python locks; }
run_signals() { mount_with cache=none && python signals; }
run_sqlite() { mount_with nobrl && python sqlite; }

run_postgres() {
  local bin=(setpriv --reuid postgres --regid postgres --clear-groups env PGHOST=/var/tmp "PATH=$(echo /usr/lib/postgresql/*/bin)")
  mount_with cache=none,uid=postgres,gid=postgres,dir_mode=0700,file_mode=0600
  "${bin[@]}" pg_ctl start -s -t 900 -D . -l /var/tmp/postgres.log -o '-k /var/tmp -h "" -c dynamic_shared_memory_type=sysv'
  "${bin[@]}" pgbench -n -c 2 -T 100000 -P 1 postgres 2>&1 | grep --line-buffered -v ' 0.0 tps' &
  until [ -e /run/stop ]; do
    "${bin[@]}" psql -qc checkpoint
    timeout 20 sh -c 'until [ -e /run/stop ]; do sleep 1; done' || true
  done
  pkill -x pgbench
  "${bin[@]}" psql -tAc 'select (select sum(abalance) from pgbench_accounts) = (select sum(delta) from pgbench_history)' | grep -x t
  if grep -E 'WARNING|ERROR|FATAL|PANIC|abort' /var/tmp/postgres.log /run/postgres.log | grep -v 'connection to client lost'; then false; fi
  "${bin[@]}" pg_ctl stop -s -t 900 -D .
  "${bin[@]}" pg_checksums --check -D . | grep 'Bad checksums: *0'
}

run_qcow2() {
  mount_with
  qemu-img create -q -f qcow2 image 256M
  qemu-nbd --connect /dev/nbd0 --cache none --discard unmap --socket /run/nbd.socket image
  mkfs.ext4 -q /dev/nbd0 && mkdir /run/inner && mount /dev/nbd0 /run/inner
  (cd /run/inner && python fsyncs)
  umount /run/inner && e2fsck -fn /dev/nbd0 && qemu-nbd --disconnect /dev/nbd0
  until qemu-img info image >/dev/null 2>&1; do sleep 0.5; done
  qemu-img check image
  if dmesg | grep -E 'I/O error|potential data loss'; then false; fi
}

reconnects() { sed -n 's/ session .* reconnects//p' /proc/fs/cifs/Stats; }

# `rounds STEP`: runs a step that changes names again and again. The kernel can fail such a call when it reconnects, and the manual
# says to run the program again. Any other failure, or one in the second run, is an error.
rounds() {
  local round=0 before
  until [ -e /run/stop ]; do
    before=$(reconnects)
    if ! "$1" $((++round)) >"/run/$program.round" 2>&1; then
      # The count grows before a call that has waited for the reconnect returns.
      [ "$(reconnects)" != "$before" ] || { cat "/run/$program.round" && false; }
      echo "repeated: $(head -n 1 "/run/$program.round" | tr -d 0-9)"
      "$1" $round
    fi
    echo $round
  done
}

posix_tree() {
  mount_with posix
  source=/run/$program.source
  mkdir -p "$source/folder" && seq 9 | (cd "$source/folder" && xargs touch)
  ln -s folder/1 "$source/link"
}

# The kernel shows the mount's own mode for a file that it has opened.
mount_again() { cd / && umount "$folder" && mount_with posix; }

run_git() {
  local source
  posix_tree
  export GIT_CONFIG_GLOBAL=/run/git.config
  printf '[user]\nname=ann\nemail=ann@example.com\n[safe]\ndirectory=*\n[maintenance]\nauto=false\n' >$GIT_CONFIG_GLOBAL
  git init -q --template= . 2>/dev/null && cp -r "$source"/* .
  # A failed git may leave its lock files.
  commit() { rm -f .git/{index,HEAD,refs/heads/master}.lock && echo "$1" >"folder/$(($1 % 9 + 1))" && git add . && git commit -q --allow-empty -m "$1"; }
  rounds commit
  mount_again
  git fsck --no-progress --no-dangling
  [ -z "$(git status --porcelain)" ]
  [ "$(git log --format=%s | uniq | wc -l)" = "$(git log -1 --format=%s)" ]
}

run_rsync() {
  local source copy=(rsync -aHAX --no-owner --no-group --delete)
  posix_tree
  ln "$source/folder/2" "$source/second-name"
  copy() { seq "$1" >"$source/folder/$(($1 % 9 + 1))" && "${copy[@]}" "$source/" copy/ && diff -r --no-dereference "$source" copy; }
  rounds copy
  mount_again
  "${copy[@]}" --checksum --dry-run --itemize-changes --omit-dir-times "$source/" copy/ >/run/rsync.changes
  if grep . /run/rsync.changes; then false; fi
}

# `programs.sh go_on PROGRAM...`: waits until each has made two more steps. Fails if one has ended, or stands still.
run_go_on() {
  local name
  local -A before
  steps() { grep -cE '^([0-9]+$|progress)' "/run/$1.log" || true; }
  for name; do before[$name]=$(steps "$name"); done
  for name; do
    while (($(steps "$name") < before[$name] + 2)); do
      if compgen -G '/run/*.code' || ((SECONDS > 150)); then
        tail -n 12 /run/*.log /var/tmp/postgres.log && ps -eo stat,wchan:24,args | grep -v ']$'
        exit 1
      fi
      sleep 1
    done
  done
}

"run_$program" "${@:2}"
