# package.sh has put everything that is to be installed into usr/ of the source directory.

# The programs must stay as they are in the other packages, so nothing strips them.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
%define _rpmfilename %%{NAME}-%%{VERSION}-%%{RELEASE}.%%{ARCH}.rpm
%global units berth-controller.service berth-agent.service berth-proxy.service

Name: berth
Version: %{berth_version}
Release: 1
Summary: Amazon ECS on your own hosts
License: Apache-2.0
# Otherwise, the examples would make the package require their interpreters.
AutoReqProv: no
Requires: glibc >= %{glibc}
Recommends: ca-certificates, iproute, iptables-nft, nftables
Suggests: nfs-utils, wireguard-tools

%description
Berth runs containers on your own hosts, the way Amazon ECS does. The package has
the controller, the agent, the proxy and the command line. Nothing is started
before it is configured.

%install
mkdir -p %{buildroot}
cp -al %{_sourcedir}/usr %{buildroot}/

%post
# Not in the list of files, because an upgrade would then undo what berth-config.service has set.
mkdir -p -m 700 /etc/berth
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload && systemctl try-restart %{units} || true
fi

%preun
if [ "$1" = 0 ] && [ -d /run/systemd/system ]; then
    systemctl --quiet disable --now %{units} || true
fi

%files
%defattr(-,root,root,-)
/usr/bin/*
/usr/lib/systemd/system/*
/usr/share/bash-completion/completions/*
/usr/share/doc/berth
/usr/share/fish/vendor_completions.d/*
/usr/share/man/*/*
/usr/share/zsh/vendor-completions/*
