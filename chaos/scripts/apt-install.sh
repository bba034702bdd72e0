#!/bin/bash
# `apt-install.sh PACKAGE...`: installs packages, and starts, stops, restarts or enables no service.
# The packages' scripts find stand-ins for the service tools in their PATH, so no setting of the machine changes.
set -euo pipefail
[ "$(id -u)" = 0 ] || exec sudo "$(realpath "$0")" "$@"
# Not in /tmp, which may forbid programs.
tools=$(mktemp -d /var/lib/holdfast-setup.XXXXXX)
trap 'rm -rf "$tools"' EXIT
cat >"$tools/stand-in" <<'END'
#!/bin/bash
PATH=/usr/sbin:/usr/bin:/sbin:/bin
tool=${0##*/}
case "$tool $* " in
  # The unit is recorded as disabled. Without a record, the package's next upgrade would enable it.
  'deb-systemd-helper '*'enable '*) set -- "${@/#enable/update-state}" ;;
  'update-rc.d '*' defaults '*) set -- "$1" defaults-disabled ;;
  'deb-systemd-helper '* | 'update-rc.d '* | 'systemctl '*daemon-reload* | 'systemctl'*' is-'*) ;;
  *) exit 0 ;;
esac
exec "$tool" "$@"
END
chmod +x "$tools/stand-in"
for tool in deb-systemd-helper deb-systemd-invoke invoke-rc.d service systemctl update-rc.d; do
  if PATH=/usr/sbin:/usr/bin:/sbin:/bin command -v $tool >/dev/null; then ln -s stand-in "$tools/$tool"; fi
done
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
apt-get update -qq
install=(install -y -qq --no-install-recommends --no-upgrade)
apt-get "${install[@]}" --no-remove -o "DPkg::Path=$tools:/usr/sbin:/usr/bin:/sbin:/bin" "$@" >/dev/null || {
  code=$?
  conflicts=$(apt-get --simulate "${install[@]}" "$@" 2>/dev/null | awk '$1 == "Remv" {print $2}' | xargs) || true
  [ -z "$conflicts" ] || echo "setup: these installed packages conflict with the new ones: $conflicts." \
    "Remove them, or install your distribution's own version of them, then run this again" >&2
  exit $code
}
