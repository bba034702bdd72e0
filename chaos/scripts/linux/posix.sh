#!/bin/bash
# In the guest: `posix.sh prepare`, then `posix.sh JOB FOLDER` with a new folder on a mount with the POSIX extensions.
set -Eeuo pipefail
trap 'echo "line $LINENO failed: $BASH_COMMAND"; ls -ln; dmesg | tail -3' ERR
SOURCE=/run/unix-tree

prepare() {
  mkdir -p $SOURCE/{bin,src} && cd $SOURCE
  for number in $(seq 20); do echo "$number" >"src/$number.c"; done
  echo upper >Makefile && echo lower >makefile && echo odd >'what?: "a" <b>.'
  printf '#!/bin/sh\n' >bin/run && chmod 755 bin/run
  ln -s ../Makefile bin/link && ln -s /nowhere dangling && ln -s src folder-link
  git init -q && git add . && git -c user.name=ann -c user.email=ann@example.com commit -qm tree
  git config --global safe.directory '*'
}

job_semantics() {
  echo upper >Name
  echo lower >name
  [ "$(cat Name name)" = $'upper\nlower' ]
  chmod 640 name
  # The client shows the mount's owner for a file that it has just created, until it asks again.
  [[ $(ls -ln) = *'-rw-r----- 1 2001 2001 '*' name' ]]
  chmod 444 name
  touch -d 2020-02-02 name
  [ "$(date -r name +%F)" = 2020-02-02 ]
  ln -s Name link
  [ "$(readlink link) $(cat link)" = 'Name upper' ]
  mkfifo pipe
  [ -p pipe ]
  exec 3<Name
  mv Name moved
  rm moved
  [[ $(ls) != *moved* ]]
  [ "$(cat <&3)" = upper ]
  echo one >>log
  echo two >>log
  [ "$(cat log)" = $'one\ntwo' ]
  echo "two spellings, modes, links, a pipe, a deleted open file, append"
}

# The server has made /run/mnt/on-disk: old/uploads and old/broken are symbolic links.
job_links() {
  local old=../on-disk/old
  [ "$(readlink $old/uploads) $(cat $old/uploads/file)" = '../uploads kept' ]
  mv $old/broken moved
  [ "$(readlink moved)" = /nowhere ]
  rm -r $old moved
  [ "$(cat ../on-disk/uploads/file)" = kept ]
  (umask 333 && echo one >read-only)
  chmod 644 read-only
  echo two >>read-only
  echo "links of the server's disk read, renamed and removed; mode 444 made writable"
}

job_git() {
  git clone -q --no-hardlinks $SOURCE clone
  git -C clone fsck --no-progress
  [ -z "$(git -C clone status --porcelain)" ]
  diff -r --no-dereference -x .git $SOURCE clone
  [ -x clone/bin/run ]
  echo "$(git -C clone ls-files | wc -l) files cloned, status clean"
}

job_rsync() {
  # As an ordinary user's rsync, it does not give files away.
  local copy="rsync -a --no-owner --no-group --exclude .git $SOURCE/ copy/" again
  $copy
  again=$($copy --itemize-changes)
  [ -z "$again" ] || { echo "$again" && false; }
  echo "nothing to do the second time"
}

job_venv() {
  /usr/bin/python3 -m venv --without-pip env
  env/bin/python -c 'import sys; assert sys.prefix != sys.base_prefix'
  echo "its Python runs"
}

# The client itself refuses to turn a shared lock into an exclusive one, which SQLite's default locking does.
job_sqlite() {
  /usr/bin/python3 - <<'END'
import os, sqlite3, subprocess, sys
def connect():
    return sqlite3.connect("file:db?vfs=unix-excl", uri=True, timeout=0, isolation_level=None)
def commit(*statement):
    try:
        database.execute(*statement)
    except sqlite3.OperationalError as error:
        # Removing the journal commits. The client repeats a removal that a failover interrupts, and finds the journal gone.
        # The transaction is not repeated: the count below shows that it has been committed.
        print(error.sqlite_errorname, end="; ")
        if error.sqlite_errorname != "SQLITE_IOERR_DELETE_NOENT" or not os.getcwd().endswith("-killed"):
            raise
database = connect()
commit("create table rows (number)")
for number in range(100):
    commit("insert into rows values (?)", (number,))
other = "import sqlite3; sqlite3.connect('db', timeout=0).execute('select * from rows')"
assert b"locked" in subprocess.run([sys.executable, "-c", other], capture_output=True).stderr
database.close()
database = connect()
assert database.execute("pragma integrity_check").fetchone() == ("ok",)
assert database.execute("select count(*) from rows").fetchone() == (100,)
END
  echo "100 transactions, a second process locked out, database intact"
}

if [ "$1" = prepare ]; then prepare; else mkdir "$2" && cd "$2"; "job_$1"; fi
