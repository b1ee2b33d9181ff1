# Packs the directories that build.sh has filled. It defines the macros that are not defined here.
%global __os_install_post %{nil}
%global _build_id_links none
%global debug_package %{nil}

Name: corral
Epoch: %{corral_epoch}
Version: %{corral_version}
Release: %{corral_revision}
Summary: Replicated server for clients of Apache ZooKeeper
License: Apache-2.0
AutoReqProv: no
Requires(post): /usr/sbin/useradd
Suggests: krb5-libs

%description
Corral replicates znodes, sessions and watches through Raft.

%package debuginfo
Summary: Debug information for Corral
AutoReqProv: no
Requires: corral = %{epoch}:%{version}-%{release}

%description debuginfo
Function names and line numbers for backtraces and profiles.

%install
cp -a "%{stage}"/corral/. "%{stage}"/corral-dbg/. "%{buildroot}"

%post -f %{scripts}/after-install.sh

%preun -f %{scripts}/before-remove.sh

%files
%dir /etc/corral
%config(noreplace) /etc/corral/zoo.cfg
/usr/bin/corral
/usr/bin/corral-kerberos
/usr/lib/systemd/system/*
/usr/share/bash-completion/completions/corral
/usr/share/doc/corral
/usr/share/fish/vendor_completions.d/corral.fish
/usr/share/man/man1/*
/usr/share/zsh/site-functions/_corral

%files debuginfo
/usr/lib/debug/.build-id/*/*
