#!/usr/bin/env bash
# Turns a test machine into one that has dnf but neither apt nor Docker. A local repository has Debian's Docker as docker-ce.
set -euo pipefail
mkdir -p /srv/rpms /etc/yum.repos.d
cd /srv/rpms

# `build NAME SPECIFICATION`
build() {
    printf 'Name: %s\nVersion: 1\nRelease: 1\nSummary: -\nLicense: -\nAutoReqProv: no\n%b\n' "$1" "$2" >"$1.spec"
    rpmbuild --quiet -bb --define "_rpmdir $PWD" --define '__os_install_post %nil' --define '_binary_payload w1.zstdio' "$1.spec"
}

build system 'Provides: glibc = 2.36, /bin/sh, system-release(releasever) = 9\n%description\n%files'
build docker-ce '%description\n%install\ncp --parents /usr/bin/docker /usr/sbin/dockerd %buildroot\n%files\n/usr/*/docker*'
rpm --install ./*/system-*.rpm
createrepo_c --quiet .
printf '[local]\nname=local\nbaseurl=file://%s\ngpgcheck=0\n' "$PWD" >/etc/yum.repos.d/local.repo
systemctl disable --now docker.socket docker
rm /usr/bin/{docker,apt-get,dpkg} /usr/sbin/dockerd
