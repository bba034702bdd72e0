#!/bin/bash
# `domain.sh ADDRESS PASSWORD [SERVICES]`: provisions the domain HOLD.TEST in ./dc, for a Samba controller at a loopback address,
# and writes krb5.conf and client.conf for its clients. It has only the services that tickets need, and SERVICES.
set -euo pipefail
address=$1 password=$2
# The default directories belong to a Samba that may run on this machine.
samba-tool domain provision --domain=HOLD --realm=HOLD.TEST --server-role=dc --dns-backend=SAMBA_INTERNAL --host-name=dc1 \
  --host-ip="$address" --adminpass="$password" --targetdir="$PWD/dc" "--option=server services=rpc, ldap, cldap, kdc${3:+, $3}" \
  "--option=interfaces=$address/8" "--option=bind interfaces only=yes" "--option=tls enabled=no" \
  "--option=pid directory=$PWD/dc" "--option=ncalrpc dir=$PWD/dc/rpc"
# A controller with all its services gives itself this name.
samba-tool spn add ldap/dc1.hold.test 'DC1$' --configfile=dc/etc/smb.conf
cat >krb5.conf <<END
[libdefaults]
default_realm = HOLD.TEST
dns_lookup_kdc = false
dns_lookup_realm = false
dns_canonicalize_hostname = false
rdns = false
[realms]
HOLD.TEST = {
  kdc = $address
}
[domain_realm]
.hold.test = HOLD.TEST
END
printf '%s\n' '[global]' 'workgroup = HOLD' 'realm = HOLD.TEST' >client.conf
