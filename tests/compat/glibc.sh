#!/usr/bin/env bash
# Runs the programs of `make package`, or of BERTH_BIN_DIR, with the oldest supported glibc and with that of RHEL 9. They
# find each other by DNS, and survive names that do not resolve. Needs root, and conda-forge for the libraries.
set -euo pipefail
cd "$(dirname "$0")/../.."

if [ "${1:-}" != --inside ]; then
    if ! named=$(tools/named.sh) || [ "$(uname -m)" != x86_64 ] || ! command -v micromamba mamba conda >/dev/null; then
        echo "skipped: older versions of glibc need x86-64, bind9 and micromamba" | tee --append "${BERTH_SKIP_LIST:-/dev/null}"
        exit
    fi
    [ -n "${BERTH_BIN_DIR:-}" ] || tools/package.sh archive
    root=$(mktemp -d)
    trap 'rm -rf "$root"' EXIT
    cp "${BERTH_BIN_DIR:-${CARGO_TARGET_DIR:-target}/release}"/berth{,-controller,-agent,-proxy} "$root"
    for version in "$(cat tools/release/glibc-version)" 2.34; do
        libc=$(tools/conda-program.sh "sysroot_linux-64=$version" libc.so.6)
        unshare --net --mount --pid --fork --kill-child tests/compat/glibc.sh --inside "$root" "${libc%/*}" "$named"
        echo "glibc: $version passed"
    done
    exit
fi

cd "$2"
mkdir -p dev etc lib64 proc state sys
mount --bind "$3" lib64
mount --rbind /dev dev
mount -t proc proc proc
mount -t tmpfs state state
ip link set lo up
# As on RHEL 9. The last module belongs to systemd, so a failed lookup also fails to load it here.
echo 'hosts: files dns myhostname' >etc/nsswitch.conf
echo 'nameserver 127.0.0.1' >etc/resolv.conf
printf '%s\n' "\$TTL 1" "@ SOA ns admin 1 60 60 600 1" "@ NS ns" "ns A 127.0.0.1" "controller.test. A 127.0.0.1" >root.zone
echo "controls { }; options { directory \"$PWD\"; pid-file none; session-keyfile none; recursion no; dnssec-validation no; };
    zone \".\" { type primary; file \"root.zone\"; };" >named.conf
"$4" -g -4 -n 1 -c "$PWD/named.conf" >state/named.log 2>&1 &

run() { env -i BERTH_HOME=/state/home "$(command -v chroot)" . "/$1" "${@:2}"; }
serve() { run "berth-$1" --identity "/state/keys/$1.json" --data-dir "/state/$2" "${@:3}" >"state/$2.log" 2>&1 & }
die() { tail state/*.log >&2; printf 'glibc: %s\n' "$*" >&2; exit 1; }
await() { until "$@" >state/last.log 2>&1; do [ $SECONDS -lt 120 ] || die "timed out: $*"; sleep 0.3; done; }
has_instance() { run berth --profile found instance list --output name | grep .; }

run berth init --dir /state/keys --endpoint missing.test:7400 >/dev/null
run berth profile set found --endpoint controller.test:7400 --identity /state/keys/admin.json >/dev/null
serve controller controller --advertise controller.test:7400 --bootstrap
serve agent agent --controllers controller.test:7400 --runtime sim
serve proxy proxy --controllers controller.test:7400
serve controller lost-controller --join missing.test:7400 --listen 127.0.0.1:7500 --ops-listen 127.0.0.1:0 --aws-listen 127.0.0.1:0
serve agent lost-agent --controllers missing.test:7400 --runtime sim --ops-listen 127.0.0.1:0
serve proxy lost-proxy --controllers missing.test:7400 --ops-listen 127.0.0.1:0
await has_instance
await curl --fail --noproxy '*' http://127.0.0.1:7482/readyz
! run berth --profile default cluster list 2>state/lost-cli.log || die "a name that does not exist was resolved"
for log in state/lost-*.log; do await grep 'missing.test:7400: ' "$log"; done
[ "$(jobs -pr | wc -l)" = 7 ] || die "a server has ended"
