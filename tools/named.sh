#!/usr/bin/env bash
# Prints the path of Debian's DNS server, fetched without the service that would start on port 53.
set -euo pipefail
cd "$(dirname "$0")"

command -v nsupdate >/dev/null || { echo "named.sh: the tests also need nsupdate, from bind9-dnsutils" >&2; exit 1; }
named=$(./fetch.sh bind9 named)
# It needs the exact version of bind9-libs, which may have been upgraded since.
if ! "$named" -v >/dev/null 2>&1; then
    rm -rf "${named%/usr/sbin/named}"
    named=$(./fetch.sh bind9 named)
    "$named" -v >/dev/null
fi
echo "$named"
