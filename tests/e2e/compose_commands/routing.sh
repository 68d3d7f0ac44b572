#!/usr/bin/env bash
# What a deployer puts in front of an application, with Compose and with `berth up`. The argument is the address of the only host.
# shellcheck disable=SC2016 # The containers expand their commands.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"
address=$1
until deployer=$(key deployer default); do sleep 1; done
get() { curl -sSk --noproxy '*' --connect-to "::$address:" --write-out '%{http_code} %{redirect_url}\n' "$@"; }

# Serves its port's number at /live and /api, on the ports 81 and 82.
mkdir site
echo 'for p in 81 82; do mkdir -p /tmp/$p; echo port-$p | tee /tmp/$p/live /tmp/$p/api /tmp/$p/index.html; httpd -p $p -h /tmp/$p; done; trap exit TERM; sleep 9999 & wait' >site/run
printf '%s\n' 'FROM berth-shell:1' 'COPY run /serve' 'ENTRYPOINT ["sh", "/serve"]' >site/Dockerfile
cat >compose.yaml <<'YAML'
name: shop
services:
  api: {build: site, restart: always, expose: [81]}
  web:
    image: berth-app:1
    restart: always
    expose: [8080]
    x-berth:
      domain: shop.test
      redirect: www.shop.test
      request_timeout: 2s
      allow_http: true
      paths: {/api: api, /live: "api:82"}
YAML
cp compose.yaml first.yaml
sed -i 's|/api:|/api/*:|' compose.yaml
says 1 'not a valid path' as "$deployer" compose up --dry-run
cp first.yaml compose.yaml
ok as "$deployer" compose up --wait
says 0 'No changes' as "$deployer" compose up --dry-run
says 0 revision=1 get http://shop.test/
says 0 port-81 get https://shop.test/api
says 0 port-82 get https://shop.test/live
says 0 '^301 https://shop.test(:443)?/cart\?a=1' get 'https://www.shop.test/cart?a=1'
says 0 '^504 ' get 'https://shop.test/slow?ms=9000'
says 0 '/live goes to shop-api:82' berth domain list
says 1 'comes from a Compose file' berth domain route shop-web --remove-path /api

sed -i '/request_timeout\|allow_http\|paths/d; s/domain: shop/domain: www.shop/; s/redirect: www./redirect: /' compose.yaml
ok as "$deployer" compose up --wait
says 0 '^301 https://www.shop.test' get https://shop.test/
says 0 '^301 https://www.shop.test' get http://www.shop.test/
says 0 'no such page' get https://www.shop.test/api
says 0 revision=1 get 'https://www.shop.test/slow?ms=3000'

ok as "$deployer" berth up site site --port 81 --domain site.test --redirect old.test --path /live=82 --path /healthz=shop-web
ok as "$deployer" berth up site --set AGAIN=1
says 0 port-81 get https://site.test/api
says 0 port-82 get https://site.test/live
says 0 '^ok' get https://site.test/healthz
says 0 '^301 https://site.test' get https://old.test/
ok as "$deployer" berth domain route site --remove-path /live

echo 'services: {api: {deploy: {replicas: 2, endpoint_mode: dnsrr}}, check: {image: "berth-shell:1", depends_on: [api],
  entrypoint: [sh, -c, "until [ $$(nslookup -type=a api | grep -c ^Name) = 2 ]; do sleep 1; done; echo found; exit 7"]}}' >compose.override.yaml
says 7 '^found' as "$deployer" compose up --abort-on-container-exit --exit-code-from check check
prints web compose ps --services
says 0 port-81 get https://site.test/live
