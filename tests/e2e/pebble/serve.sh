#!/usr/bin/env bash
# Runs a DNS server and two ACME servers that contact nothing else, until it is killed:
#   NAMED=PROGRAM PEBBLE=PROGRAM serve.sh DIR ADDRESS TARGET
# ADDRESS:53     bind9 with the zones example.com and example.test, in which `shop` and `blog` point to TARGET. It accepts
#                updates signed with the key `berth` (DIR/tsig.secret, or DIR/tsig.key for nsupdate).
# ADDRESS:14000  Pebble, which validates for real. Its root certificate is DIR/root.pem.
# ADDRESS:14001  Another, whose certificates last 12 seconds (DIR/short-root.pem).
#                It requires external account binding, with the key id `berth` and DIR/eab.secret.
# DIR/env appears once all are ready. It points `berth acme enable` and curl at them.
set -euo pipefail
mkdir -p "$1"
cd "$1"
ADDRESS=$2
TARGET=$3
rm -f env ./*.jnl

start() { setpriv --pdeathsig KILL -- "${@:2}" >"$1.log" 2>&1 & }

retry() {
    for _ in $(seq 600); do
        "$@" && return
        sleep 0.1
    done
    tail ./*.log >&2
    return 1
}

openssl rand -base64 32 >tsig.secret
echo "key berth { algorithm hmac-sha256; secret \"$(cat tsig.secret)\"; };" >tsig.key
cat tsig.key - >named.conf <<END
controls { };
options {
    directory "$PWD"; pid-file none; session-keyfile none;
    listen-on { $ADDRESS; }; listen-on-v6 { none; };
    allow-recursion { any; }; notify no; dnssec-validation no;
};
# Only with recursion does it follow a CNAME into another zone. As its own root, it has nobody else to ask.
zone "." { type primary; file "root.zone"; };
END
printf '%s\n' "\$TTL 1" "@ SOA ns admin 1 60 60 600 1" "@ NS ns" "ns A $ADDRESS" >root.zone
for zone in example.com example.test; do
    echo "zone $zone { type primary; file \"$zone\"; allow-update { key berth; }; };" >>named.conf
    printf '%s\n' "\$TTL 1" "@ SOA ns admin 1 60 60 600 1" "@ NS ns" "ns A $ADDRESS" "shop A $TARGET" "blog A $TARGET" >"$zone"
done
start named "$NAMED" -g -4 -n 1 -c "$PWD/named.conf"

new=(openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2)
"${new[@]}" -subj /CN=acme-ca -keyout ca.key -out ca.pem 2>openssl.log
"${new[@]}" -subj /CN=acme -keyout server.key -out server.pem -CA ca.pem -CAkey ca.key \
    -addext "subjectAltName=IP:$ADDRESS" -addext basicConstraints=CA:FALSE 2>>openssl.log

openssl rand -hex 32 >eab.secret
export PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 PEBBLE_AUTHZREUSE=0
pebble() {
    cat >"pebble-$1.json" <<END
{"pebble": {
    "listenAddress": "$ADDRESS:1400$1", "managementListenAddress": "$ADDRESS:1500$1", "httpPort": 80, "tlsPort": 443,
    "externalAccountBindingRequired": $4, "externalAccountMACKeys": {"berth": "$(cat eab.secret)"},
    "certificate": "server.pem", "privateKey": "server.key", "profiles": {"default": {"validityPeriod": $2}}
}}
END
    start "pebble-$1" "$PEBBLE" -config "pebble-$1.json" -dnsserver "$ADDRESS:53"
    retry curl --silent --fail --noproxy '*' --cacert ca.pem --output "$3" "https://$ADDRESS:1500$1/roots/0"
}
pebble 0 7776000 root.pem false
pebble 1 12 short-root.pem true
retry grep -q ' running$' named.log

printf 'export %s\n' "BERTH_ACME_DIRECTORY=https://$ADDRESS:14000/dir" "BERTH_ACME_CA_FILE=$PWD/ca.pem" \
    "BERTH_ACME_RESOLVER=$ADDRESS:53" "CURL_CA_BUNDLE=$PWD/root.pem" >env.new
mv env.new env
wait
