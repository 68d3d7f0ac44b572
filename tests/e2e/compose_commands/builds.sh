#!/usr/bin/env bash
# Three services share a build on a large base. It runs on a host, with that host's Docker.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"
mkdir spy base site
# Records the commands. With the file `refuse`, Docker cannot push, as if it ran in a virtual machine.
cat >spy/docker <<SPY
#!/bin/sh
echo "\$1" >>$FOLDER/commands
[ "\$1" != push ] && exec /usr/bin/docker "\$@"
[ ! -e $FOLDER/refuse ] || exit 1
/usr/bin/docker "\$@" >$FOLDER/pushed && cat $FOLDER/pushed
SPY
chmod +x spy/docker
head -c 20M /dev/urandom >base/libraries
printf 'FROM berth-shell:1\nCOPY libraries /\n' >base/Dockerfile
ok docker build --quiet --tag base:1 base
cd site || exit
printf 'FROM base:1\nCOPY index.html /www/\nCMD ["httpd", "-f", "-p", "8000", "-h", "/www"]\n' >Dockerfile
cat >compose.yaml <<'YAML'
services:
  one: {build: ., init: true, ports: ["8001:8000"]}
  two: {build: ., init: true, ports: ["8002:8000"]}
  three: {build: ., init: true, ports: ["8003:8000"]}
YAML

# `deploy COMMANDS FLAG...`: the deployment runs exactly these of Docker's costly commands.
deploy() {
    : >../commands
    PATH=$FOLDER/spy:$PATH compose up --build "${@:2}" >../said 2>&1 || fail "$(cat ../said)"
    prints "$1" grep -Ex 'build|push|save' ../commands
}
serves() { prints "$1 $1 $1" curl -sS http://10.0.0.11:800{1,2,3}/; }
releases() { compose history -o json | grep -c '"number"'; }

echo first >index.html
deploy 'build push' --wait
serves first

echo second >index.html
deploy 'build push' --dry-run
deploy 'build push' --wait
serves second
prints 2 grep -c 'Layer already exists' ../pushed
prints 1 grep -c ': uploaded' ../said

# Nothing has changed, also if the caches are lost.
before=$(releases)
deploy build --wait
rm -r ~/.config/berth/cache
deploy 'build push' --wait
prints "$before" releases

touch ../refuse
echo third >index.html
deploy 'build push save' --wait
serves third
prints 1 grep -c ': uploaded' ../said
before=$(releases)

# The image has the same digest whichever way it is exported, and is shared without a cache that can be written.
rm -r ../refuse ~/.config/berth/cache
touch ~/.config/berth/cache
# An interrupted run has left these long ago.
ok docker tag base:1 127.0.0.1:1/berth-export:temporary-1-0
ok docker tag base:1 "$(docker image ls --format '{{.Repository}}' | grep -m 1 berth-build):temporary-1-0"
deploy 'build push' --wait
prints "$before" releases

docker image ls --digests | grep -e berth-export -e temporary- && fail 'a temporary tag is left'
[ ! -e ~/.docker/config.json ] || fail "Docker's configuration was written"
