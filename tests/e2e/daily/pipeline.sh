#!/usr/bin/env bash
# Runs the example workflow with a deployer's key. The argument is the address of the only host.
# shellcheck disable=SC2016 # Nothing may expand the branch's name.
here=$(dirname "$0")
# shellcheck source=/dev/null
. "$(dirname "$0")/../compose_commands/common.sh"
address=$1
example=$here/../../../deploy/examples/github-actions
until deployer=$(key deployer default); do sleep 1; done
ca=$(python3 -c 'import json, sys; print(json.load(sys.stdin)["ca_pem"])' <"$BERTH_HOME/admin.json")
get() { curl -sSk --noproxy '*' --connect-to "::$address:" "$@"; }

# Stands in for a published release, whose script has its own tests.
mkdir release repository
echo "mkdir -p \$BERTH_INSTALL_DIR && ln -s '$BIN/berth' \$BERTH_INSTALL_DIR/" >release/install.sh
cd repository || exit
cp "$example/compose.yaml" .
printf '%s\n' 'FROM berth-shell:1' 'COPY run /serve' 'ENTRYPOINT ["sh", "/serve"]' >Dockerfile
commit() { echo 'mkdir /tmp/site; echo "'"$1"' of $BRANCH" >/tmp/site/index.html; httpd -p 8080 -h /tmp/site; trap exit TERM; sleep 9999 & wait' >run; }

event() {
    python3 "$here/workflow.py" "$example/deploy.yml" "vars.BERTH_ENDPOINTS=$BERTH_ENDPOINTS" "vars.BERTH_CA=$ca" \
        "vars.BERTH_RELEASE_URL=file://$FOLDER/release" vars.PROJECT=shop vars.DOMAIN=shop.test vars.BAKE_TIME=3s \
        "secrets.BERTH_ACCESS_KEY_ID=${deployer% *}" "secrets.BERTH_SECRET_ACCESS_KEY=${deployer#* }" github.repository=team/shop "$@"
}
push() { event github.event_name=push github.ref_name=main; }
branch='a$(touch x)"; echo `touch y` ${DOMAIN}'
pull_request() {
    event github.event_name=pull_request "github.event.action=$1" github.event.pull_request.number=7 \
        "github.head_ref=$branch" "github.event.pull_request.head.repo.full_name=${2:-team/shop}"
}

commit one
ok push
prints 'one of main' get https://shop.test/

echo 'echo no database >&2; exit 3' >run
says 5 'back at release 1' push
prints 'one of main' get https://shop.test/

commit two
ok pull_request opened stranger/shop
prints shop-web berth service list -o name
says 0 'https://pr-7.shop.test' pull_request opened
prints "two of $branch" get https://pr-7.shop.test/
commit three
ok pull_request synchronize
prints "three of $branch" get https://pr-7.shop.test/
prints 'one of main' get https://shop.test/

rm compose.yaml
ok pull_request closed
prints shop-web berth service list -o name
ok pull_request closed
prints 'one of main' get https://shop.test/
prints 'Dockerfile run' ls
