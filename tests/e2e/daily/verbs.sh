#!/usr/bin/env bash
# The short verbs on what Compose, a manifest, `berth up` and the ECS API have deployed.
# shellcheck source=/dev/null
. "$(dirname "$0")/../compose_commands/common.sh"
field() { berth service describe "$1" -o json | python3 -c "import json, sys; print(json.load(sys.stdin)['services'][0]['$2'])"; }
tasks() { berth ps --service "$1" -o name; }
variable() { berth config show "$1" | grep -o 'version-[0-9]'; }
is_silent() { ! berth "$@" 2>&1 | grep '^Using'; }
restarts() {
    local before
    before=$(tasks "$1")
    ok berth restart "${@:2}"
    [ "$(tasks "$1")" != "$before" ] || fail "restart ${*:2} has kept the task of $1"
}

says 2 '^Daily commands' berth
says 2 'name a project or a service' berth history

# `typo KEY FILE`: the file's mistyped key gets this one.
typo() { says 2 "did you mean .$1.\?" berth apply -f - -p typo --dry-run <<<"$2"; }
typo environment 'services: {web: {image: a, enviroment: {A: b}}}'
typo image 'services: {web: {imgae: a}}'
typo services 'servcies: {web: {image: a}}'
typo interval 'services: {web: {image: a, healthcheck: {test: "true", intervall: 5s}}}'
typo target 'services: {web: {image: a, ports: [{tagret: 80}]}}'
typo required 'services: {web: {image: a, env_file: [{path: a, requierd: false}]}}'
typo domain 'services: {web: {image: a, x-berth: {domian: a.test}}}'
typo desiredCount 'services: [{serviceName: a, taskDefinition: a, desiredCuont: 1}]'
typo expose 'services: [{serviceName: a, taskDefinition: a, epxose: {port: 80, at: 80}}]'
typo healthPath 'services: [{serviceName: a, taskDefinition: a, expose: {port: 80, at: 80, helthPath: /}}]'
says 0 'did you mean .x-berth' berth apply -f - -p typo --dry-run <<<'services: {web: {image: a, x-berht: {idle: 5m}}}'

mkdir My_Notes shop
cd My_Notes || exit
cat >compose.yaml <<'YAML'
services:
  web: {image: "app:1", restart: always, environment: {V: "version-${V:-1}"}}
  db: {image: "db:1", restart: always, volumes: ["data:/data"]}
volumes: {data: {}}
YAML
ok is_silent compose up --dry-run
says 0 '^Using profile default, .*cluster default\.$' compose up --wait
V=2 ok compose up --wait
prints '2 1' berth history -o name
prints 1 berth history 1 -o name
prints '2 1' berth history my-notes -o name
ok is_silent history
ok is_silent rollback --dry-run
says 0 'restores release 1' berth rollback
prints version-1 variable web
ok berth config set web V=version-3
says 0 'berth history my_notes' berth history web
ok berth rollback web
prints version-1 variable web
database=$(tasks db)
restarts my-notes-web web
prints "$database" tasks db
says 0 '^Using' berth scale web 2 --wait
prints 2 field my-notes-web runningCount
says 2 'my-notes-db, my-notes-web' berth scale 2
says 2 'not a service with a count' berth scale web many
says 1 'did you mean .my-notes-web' berth restart wbe
host=$(berth instance list -o json | grep -oP '"ec2InstanceId": *"\K[^"]+')
for list in ps 'task list' 'compose ps' 'instance list' 'host list' 'volume list' 'service explain my-notes-web'; do
    # shellcheck disable=SC2086 # A list has several words.
    says 0 "(^| )$host " berth $list
done

# A service of the same name keeps the commands that reached it before, and the new verbs do not guess.
ok berth up web --image app:1 --set V=version-5 --detach
prints version-5 variable web
says 2 'service/web. or .service/my-notes-web' berth down web

cd ../shop || exit
manifest() {
    cat >shop.yaml <<YAML
name: store
taskDefinitions:
  - {family: api, containerDefinitions: [{name: api, image: "app:1", memory: 64, environment: [{name: V, value: version-$1}]}]}
services:
  - {serviceName: api, taskDefinition: api, desiredCount: 1}
  - {serviceName: store, taskDefinition: api, desiredCount: 1}
YAML
    ok berth apply -f shop.yaml --wait
}
manifest 1
manifest 2
prints '2 1' berth history -o name
says 2 'project/store. or .service/store' berth rollback store
ok berth rollback project/store
prints version-1 variable api
restarts api

cd .. || exit
says 1 'did you mean .my-notes-db' berth logs db
prints 1 berth history web -o name
says 0 'auto scaling keeps web between 1 and 20' berth scale web=2 api=2
prints 2 field api desiredCount

ok berth service create plain -t api:1 -n 1 --wait
ok berth service update plain --task-definition api:2 --wait
says 0 SUCCESSFUL berth history plain
says 2 'for the releases of a project' berth rollback plain --dry-run
ok berth rollback plain
prints version-1 variable plain
restarts plain plain

says 2 'nothing was deleted' berth down my_notes plain -v
ok berth down plain web project/store
prints 'my-notes-db my-notes-web' berth service list -o name
ok berth down my_notes
prints my_notes_data berth volume list -o name
says 0 '^Using .*cluster default' berth down my_notes -v
prints '' berth volume list -o name
says 0 '^Using .*cluster other' berth cluster create other
