# deploy/package.sh defines `defib_version` and `staged_files`, the directory with the files to install.
Name: defib
Version: %{defib_version}
Release: 1
Summary: Defibrillator for Kubernetes control planes
License: Apache-2.0
Requires: systemd >= 250
Recommends: ca-certificates openssh-clients
AutoReqProv: no

# The binary is already stripped, and may be for another architecture.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
%global _rpmfilename %%{NAME}-%%{VERSION}-%%{RELEASE}.%%{ARCH}.rpm
%global _buildhost localhost
%global use_source_date_epoch_as_buildtime 1
%global clamp_mtime_to_source_date_epoch 1

%description
defib monitors etcd, the API servers, the VIP and the nodes from outside the
cluster and identifies the root cause of an outage. If you allow it, defib
also restores service, within rate limits that persist across restarts.

%install
cp -a %{staged_files}/. %{buildroot}

# The scriptlets are the Debian package's scripts. rpm passes 0 for a removal, where dpkg passes `remove`.
%post
set -- configure
%include %{_sourcedir}/postinst

%preun
[ "$1" != 0 ] || set -- remove
%include %{_sourcedir}/prerm

%postun
[ "$1" != 0 ] || set -- remove
%include %{_sourcedir}/postrm

%files
%dir /etc/defib
/usr/bin/defib
/usr/bin/kubectl-defib
/usr/lib/systemd/system/defib.service
/usr/lib/sysusers.d/defib.conf
/usr/share/bash-completion/completions/defib
/usr/share/fish/vendor_completions.d/defib.fish
/usr/share/zsh/site-functions/_defib
/usr/share/man/man1/defib*
/usr/share/doc/defib
