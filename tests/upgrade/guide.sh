#!/usr/bin/env bash
# Installs a98e7af6's package on m1, m2 and m3 with the commands of its docs/install.md:   guide.sh PACKAGE
# Runs on the client of tests/vm/site.sh, and leaves that version's command line in ~/earlier/usr/bin.
set -euo pipefail
PACKAGE=$1
PATH=~/earlier/usr/bin:$PATH
ZONES=(a b c)

on() { ssh -F ~/ssh_config "m$1" "$2"; }
await() { local end=$((SECONDS + 180)); until "$@"; do [ $SECONDS -lt $end ] || return 1; sleep 1; done; }
are_voters() { [ "$(berth controller list --output json | grep -c '"reachable": true')" = "$1" ]; }

dpkg-deb --extract "$PACKAGE" ~/earlier
for host in 1 2 3; do on $host "cat >${PACKAGE##*/} && apt install ./berth_*.deb" <"$PACKAGE"; done

berth init --dir ./berth-keys --endpoint 10.0.0.11:7400,10.0.0.12:7400,10.0.0.13:7400
way=--bootstrap
for host in 1 2 3; do
    on $host 'umask 077 && cat >/etc/berth/controller.json' <berth-keys/controller.json
    # The guide asks for the overlay on cloud VMs. That version's help asks for a longer election timeout on busy hosts.
    on $host "echo 'BERTH_FLAGS=--advertise 10.0.0.1$host:7400 $way --task-network-overlay --election-timeout 1s' >/etc/berth/controller.env"
    on $host 'systemctl enable --now berth-controller'
    await are_voters $host
    way='--join 10.0.0.11:7400'
done

await berth iam enforce --strict
await berth host disable-shared-keys
join=$(berth join-token create --uses 3)
for host in 1 2 3; do on $host "$join --zone ${ZONES[host - 1]} -- --reserve-memory-mib 512"; done
