# Built by chaos/scripts/rpm.sh from the files of the Debian package. The program stays as it is.
%global __os_install_post %{nil}
%global _build_id_links none

Name: holdfast
Version: %{deb_version}
Release: %{deb_revision}
Summary: Highly available SMB3 file server
License: Apache-2.0
Requires(pre): shadow-utils
Recommends: adcli
Suggests: curl openldap-clients cyrus-sasl-gssapi librdmacm libibverbs

%description
Several nodes serve the same shares from shared storage. When a node fails, its
clients continue on another node with the same open files and locks.

%install
cp -a %{deb_files}/. %{buildroot}
cd %{buildroot}
if [ -d lib ]; then cp -a lib usr/ && rm -r lib; fi
mv usr/share/zsh/vendor-completions usr/share/zsh/site-functions

%pre
getent passwd holdfast >/dev/null ||
  useradd --system --user-group --home-dir /var/lib/holdfast --no-create-home --shell /usr/sbin/nologin holdfast

%post
if [ -d /run/systemd/system ]; then systemctl daemon-reload || :; fi

%preun
if [ "$1" = 0 ] && [ -d /run/systemd/system ]; then systemctl disable --now holdfast.service || :; fi

%postun
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload || :
  if [ "$1" != 0 ]; then systemctl try-restart holdfast.service || :; fi
fi

%files
%dir /etc/holdfast
%config /etc/holdfast/holdfast.toml.example
/usr/bin/holdfast
/usr/lib/systemd/system/holdfast.service
/usr/share/bash-completion/completions/holdfast
/usr/share/fish/vendor_completions.d/holdfast.fish
/usr/share/zsh/site-functions/_holdfast
/usr/share/holdfast
%doc /usr/share/doc/holdfast
%doc /usr/share/man/man1/*
