# Sourced by lab.sh and `chaos clusterfs`: a GlusterFS volume with three replicas, set up and mounted as docs/operations/filesystems.md says.

G=$LAB/gluster
gluster() { /usr/sbin/gluster --mode=script "$@"; }

start_server() {
  local cache end=$((SECONDS + 120))
  mkdir -p "$G"/{work/run,b1,b2,b3}
  # Its daemons and their command line meet at fixed paths: these are the lab's own.
  mount -t tmpfs tmpfs /run && mount -t tmpfs tmpfs /var/log && mkdir /run/gluster /var/log/glusterfs
  [ ! -d /var/lib/glusterd ] || mount -t tmpfs tmpfs /var/lib/glusterd
  cat >"$G/glusterd.vol" <<END
volume management
type mgmt/glusterd
option working-directory $G/work
option run-directory $G/work/run
option transport-type socket
option transport.address-family inet
option transport.socket.bind-address $SERVER
option ping-timeout 0
end-volume
END
  glusterd -f "$G/glusterd.vol" -p "$G/glusterd.pid" -l "$G/glusterd.log" -L WARNING
  until gluster volume list; do ((SECONDS < end)) && sleep 0.2 || return; done
  gluster volume create files replica 3 "$SERVER:$G"/b{1,2,3} force
  if [ -z "${DEFAULT_OPTIONS:-}" ]; then
    for cache in quick-read stat-prefetch io-cache read-ahead readdir-ahead write-behind open-behind nl-cache; do
      gluster volume set files "performance.$cache" off
    done
    # Otherwise each change of another node waits for a second.
    gluster volume set files cluster.post-op-delay-secs 0
  fi
  gluster volume start files
}

install_client() { # N ETC
  local options=attribute-timeout=0,entry-timeout=0,direct-io-mode=enable
  [ -z "${DEFAULT_OPTIONS:-}" ] || options=defaults
  echo "$SERVER:/files $MOUNT glusterfs $options,log-file=/var/log/gluster.log 0 0" >"$2/fstab"
}

kill_brick() { kill -9 "$(find "$G" -path '*/vols/files/*b3.pid' -exec cat {} +)"; }
start_bricks() { gluster volume start files force; }
restart_server() { kill_brick && sleep 1 && start_bricks; }
stop_server() { gluster volume stop files force && kill "$(cat "$G/glusterd.pid")"; }
