#!/usr/bin/env bash
# `berth compose` with real containers. The argument is the address of the only host.
# shellcheck disable=SC2016 # The containers expand their variables.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"
cat >compose.yaml <<'YAML'
name: shop
services:
  db:
    image: berth-shell:1
    pull_policy: never
    environment: {REVISION: stored}
    expose: [8080]
    volumes: ["data:/data"]
  tool: {image: "berth-shell:1", pull_policy: never, profiles: [tools], environment: {A: file}, depends_on: [db]}
  edge:
    image: 000000000000.dkr.ecr.us-east-1.amazonaws.com/edge
    ports: [{target: 8080, published: 8099, mode: host}]
    networks: [edge]
volumes: {data: {}}
networks: {edge: {}}
YAML
edge() { curl -sS --noproxy '*' --retry 30 --retry-all-errors --retry-delay 1 "http://$1:8099/"; }

prints 'file flag 7 /bin 1 piped' compose run --rm -e B=flag -u 7 -w /bin --entrypoint 'sh -c' tool \
    'echo $A $B $(id -u) $PWD; wget -qO- db:8080 | grep -c stored; echo hidden >&2; cat' <<<piped
prints db compose ps --services
says 3 /dev/pts/ timeout 150 script -qec 'berth compose run tool sh' /dev/null <<<'tty; exit 3'
says 4 '^1 stored' berth run shop-db -- sh -c 'echo $(wget -qO- db:8080 | grep -c stored) $REVISION; exit 4'
prints 'flag 7 /bin piped' compose exec -e B=flag -u 7 -w /bin db sh -c 'echo $B $(id -u) $PWD; cat' <<<piped
ok berth exec shop-db -- sh -c 'echo kept >/data/file; echo logged >/proc/1/fd/1'
ok compose cp db:/data/file copied
prints kept cat copied
says 0 '^db \| logged' compose logs
says 0 logged berth logs shop-db

ok berth image push berth-app:1 edge:latest
ok compose up -d
says 0 'revision=1' edge "$1"
says 0 'No changes' compose up --dry-run --pull always edge
ok berth image push berth-app:2 edge:latest
says 0 'No changes' compose up --dry-run
says 0 '~ service shop-edge' compose up --dry-run --pull always edge
says 0 'edge has a newer image' compose pull
ok compose up -d
says 0 'revision=2' edge "$1"
says 0 'No changes' compose up --dry-run

ok compose down
prints 'kept end' compose run db sh -c 'cat /data/file; sleep 1; printf end'
sed 's/data: {}/data: {external: true, name: shop_data}/' compose.yaml >external.yaml
ok compose -f external.yaml down -v
prints shop_data berth volume list -o name
ok compose down -v
prints '' berth volume list -o name
