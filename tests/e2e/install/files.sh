#!/usr/bin/env bash
# Gives the installed servers a file for each flag that names one, where and as the manual says. services.sh covers --restore.
set -euo pipefail
cd /etc/berth
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=own -addext subjectAltName=IP:127.0.0.1 \
    -keyout privkey.pem -out fullchain.pem 2>/dev/null
echo '{"username": "u", "password": "p"}' >smtp.json
echo '{"accessKeyId": "a", "secretAccessKey": "s"}' >blob-store.json
echo '{"keyId": "k", "hmacKey": "c2VjcmV0c2VjcmV0"}' >eab.json
chmod 640 privkey.pem smtp.json blob-store.json eab.json
printf '%s\n' 'aws_tls_certificate = "/etc/berth/fullchain.pem"' 'aws_tls_key = "/etc/berth/privkey.pem"' >controller.toml
mkdir acme-dns docker
printf '#!/bin/sh\n' >acme-dns/mine
chmod 755 acme-dns/mine
printf '[mine]\nkind = "exec"\nprogram = "/etc/berth/acme-dns/mine"\n' >drivers.toml
echo 'reserve_memory_mib = 1' >agent.toml
echo '{"rack": "from-a-file"}' >rack.json

add_flags() {
    sed -i "s|^BERTH_FLAGS=|&${*:2} --ready-file /var/lib/berth-$1/ready.json |" "$1.env"
    systemctl restart "berth-$1"
}

add_flags controller --config "$PWD/controller.toml" --drivers "$PWD/drivers.toml" --time-zones /usr/share/zoneinfo \
    --backup-dir /var/lib/berth-controller/backups --{webhook,smtp,blob-store}-ca="$PWD/fullchain.pem" \
    --acme-directory https://127.0.0.1:1/dir --acme-eab-file "$PWD/eab.json" \
    --smtp-url smtp://127.0.0.1:1 --smtp-from berth@example.com --smtp-credentials "$PWD/smtp.json" \
    --blob-store s3://images/a --blob-store-endpoint https://127.0.0.1:1 --blob-store-credentials "$PWD/blob-store.json"
add_flags agent --config "$PWD/agent.toml" --attributes-file "$PWD/rack.json" --docker-config "$PWD/docker"
add_flags proxy
