#!/usr/bin/env bash
# CPU limits, host names and secret variables of an ordinary project on two hosts, of which one is named "second".
# shellcheck disable=SC2016 # The containers expand their commands.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"
until berth iam enforce --strict >&2; do sleep 1; done
deployer=$(key deployer default) viewer=$(key viewer default)
cat >compose.yaml <<YAML
name: shop
x-berth: {secret_variables: [DB_PASSWORD]}
x-base: &base {image: "berth-shell:1", init: true, restart: always, command: sleep 9999, cpus: $(nproc)}
services:
  api: {<<: *base, environment: {DB_PASSWORD: "\${PW}", API_TOKEN: plain-token}}
  worker: {<<: *base, scale: 3, deploy: {placement: {constraints: [node.hostname == second]}}}
  busy: {<<: *base, cpus: 0.25, command: [sh, -c, "while :; do :; done"]}
YAML
export PW=first-password
says 0 'viewers can read API_TOKEN;' as "$deployer" compose up --wait
says 0 'No changes' as "$deployer" compose up --dry-run
prints 25000 compose exec busy sh -c 'cut -d " " -f 1 /sys/fs/cgroup/cpu.max 2>/dev/null || cat /sys/fs/cgroup/cpu/cpu.cfs_quota_us'
workers_on() { berth ps --service shop-worker | grep -cw "$1"; }
prints 3 workers_on second

password() { compose exec api sh -c 'echo $DB_PASSWORD'; }
prints first-password password
seen_by_viewer() {
    as "$viewer" berth task-definition describe shop-api -o json
    as "$viewer" berth service describe shop-api -o json
    as "$viewer" compose history -o json
}
prints for-one-run compose run -T -e DB_PASSWORD=for-one-run api sh -c 'echo $DB_PASSWORD'
as "$viewer" berth ps -a -o json | grep for-one-run && fail "a viewer reads the password of a run"
says 0 plain-token seen_by_viewer
seen_by_viewer | grep first-password && fail "a viewer reads the password"
secret=$(berth secret list -o name | grep DB_PASSWORD)
says 1 AccessDenied as "$viewer" berth secret get "$secret"
PW=second-password says 0 'secret DB_PASSWORD changed' as "$deployer" compose up --dry-run
PW=second-password ok as "$deployer" compose up --wait
prints second-password password
ok as "$deployer" compose rollback
prints first-password password

(cd / && says 0 last-line compose -p shop exec api sh -c 'echo last-line | tee /proc/1/fd/1')
(cd / && says 0 'last-line' berth logs shop)

# The service reserves no CPU, and uses all of its limit.
ok berth service autoscale shop-busy --cpu 50 --min 1 --max 2
for _ in $(seq 60); do
    [ "$(compose ps -q busy | wc -l)" = 2 ] && break
    sleep 3
done
[ "$(compose ps -q busy | wc -l)" = 2 ] || fail "a busy service has not scaled out"
