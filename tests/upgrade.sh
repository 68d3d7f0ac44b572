#!/usr/bin/env bash
# Three controllers and an agent of an earlier commit are replaced one by one by those of this clone, while a client goes on
# writing:   upgrade.sh [COMMIT]   (format 1 is 4e39740, the default; 2 is f66c109; 3 is a98e7af6; 4 is 4d875c61; 5 is 17ff75ec; 6 is b6abf8f7)
# `upgrade.sh a98e7af6 package` only prints where that commit's Debian package is, and builds it if it is missing.
# Ends with 1 when a call fails, or when something is not there afterwards.
set -euo pipefail
cd "$(dirname "$0")/.."
COMMIT=${1:-4e39740}
TARGET=$(realpath -m "${CARGO_TARGET_DIR:-target}")
OLD=$(realpath -m "${BERTH_CACHE:-$TARGET}")/upgrade/$COMMIT
SOURCE=$TARGET/upgrade/source
NEW=$TARGET/debug
PORT=${BERTH_UPGRADE_PORT:-23300}
CLUSTERS=40

# The cause comes last, because CI keeps only the end of the output.
die() {
    [ -z "${DIR:-}" ] || tail --lines 5 "$DIR"/*.log >&2
    printf 'upgrade: %s\n' "$*" >&2
    exit 1
}

# Builds the programs of the earlier commit, unless they are in the cache. All commits share their compiled dependencies.
build() {
    [ ! -d "$OLD/debug" ] || return 0
    case $COMMIT in
    4e39740 | f66c109) command -v mold >/dev/null || die "building $COMMIT needs the mold linker: apt install mold" ;;
    esac
    local programs=(berth berth-controller berth-agent)
    unpack
    [ ! -d "$SOURCE/proxy" ] || programs+=(berth-proxy)
    # At a low priority, because other tests may be running.
    (cd "$SOURCE" && CARGO_TARGET_DIR=$TARGET/upgrade/build CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=none \
        nice cargo build --locked --config 'profile.dev.package."*".opt-level=0' "${programs[@]/#/--package=}")
    mkdir -p "$OLD/unfinished"
    cp "${programs[@]/#/$TARGET/upgrade/build/debug/}" "$OLD/unfinished"
    mv "$OLD/unfinished" "$OLD/debug"
    rm -rf "$SOURCE"
}

# Files get the current time. With that of the commit, cargo would take another commit's programs to be up to date.
unpack() {
    rm -rf "$SOURCE"
    mkdir -p "$SOURCE"
    git archive "$COMMIT" | tar -C "$SOURCE" --touch -x
    # The first commits name no Rust, and would get this clone's. They are known to compile with that of the later ones.
    [ -f "$SOURCE/rust-toolchain.toml" ] || git show b6abf8f7:rust-toolchain.toml >"$SOURCE/rust-toolchain.toml"
}

package() {
    if [ ! -d "$OLD/package" ]; then
        build
        unpack
        rm -rf "$OLD/packaging"
        # dpkg-shlibdeps fails if the first copy of a library belongs to no package, like the libgcc_s of a GCC in /opt.
        LD_LIBRARY_PATH=/usr/lib/$(dpkg-architecture --query DEB_HOST_MULTIARCH) \
            BERTH_BIN_DIR=$OLD/debug CARGO_TARGET_DIR=$OLD/packaging DPKG_DEB_COMPRESSOR_TYPE=none DEB_BUILD_OPTIONS=noautodbgsym \
            "$SOURCE/deploy/package.sh" deb >&2
        mv "$OLD/packaging/package" "$OLD/package"
        rm -rf "$SOURCE" "$OLD/packaging"
    fi
    ls "$OLD"/package/berth_*.deb
}

at() { echo "127.0.0.1:$((PORT + $1 * 10 + ${2:-0}))"; }
ready() { curl --silent --fail --max-time 2 --output /dev/null "http://$(at "$1" 1)/readyz"; }
await() { local what=$1 end=$((SECONDS + 60)); shift; until "$@"; do [ $SECONDS -lt $end ] || die "waited in vain: $what"; sleep 0.1; done; }
berth() { "$NEW/berth" "$@"; }
are_voters() { [ "$(berth controller list --output json | grep -c '"reachable": true')" = 3 ]; }
runs() { [ "$(berth task list --output json | grep -c '"lastStatus": "RUNNING"')" -ge 6 ]; }
level_raises() { cat "$DIR"/controller-*.log | grep -cE 'raised the feature level|every controller understands what is new' || true; }
is_audited() { [ "$(berth audit --action CreateCluster --resource "audited-$1" --output name | wc -l)" = 1 ]; }
# `level_of [COMMIT]`: the highest feature level of that commit, or of the working tree. Format 1 has none.
level_of() { git grep -h 'pub const SUPPORTED' "$@" -- 'model/*/level.rs' || true; }
level_was_raised() { [ "$(level_raises)" -gt "$RAISED" ]; }

# `controller PROGRAMS NUMBER`
controller() {
    local way=(--join "$(at 1)")
    [ "$2" != 1 ] || way=(--bootstrap)
    "$1/berth-controller" --identity "$DIR/keys/controller.json" --data-dir "$DIR/controller-$2" --listen "$(at "$2")" --ops-listen "$(at "$2" 1)" --aws-listen "$(at "$2" 2)" \
        "${way[@]}" >>"$DIR/controller-$2.log" 2>&1 &
    CONTROLLERS[$2]=$!
    await "controller $2 is ready" ready "$2"
}

agent() {
    "$1/berth-agent" --identity "$DIR/keys/agent.json" --data-dir "$DIR/agent" --controllers "$(at 1),$(at 2),$(at 3)" --zone a,b,c --runtime sim \
        --sim-count 3 --ops-listen 127.0.0.1:0 >>"$DIR/agent.log" 2>&1 &
    AGENT=$!
}

# `roles before|after`. Format 1 has no IAM, and format 3 already enforces the policies of new roles.
roles() {
    [ "$COMMIT" != f66c109 ] || "$(tools/aws-clients.sh)/bin/python" tests/upgrade/roles.py "$1" "$DIR" "http://$(at 1 2)" "$NEW/berth"
}

# Before 0.5.0, the CLI leaves it to the user to retry a write that was in flight when the leader stopped.
create_cluster() {
    local create=("$OLD/debug/berth" cluster create "$1" --quiet) error
    error=$("${create[@]}" 2>&1 >/dev/null) && return
    [[ $error == *'result of this request is unknown'* ]] || { echo "$error" >&2; return 1; }
    "${create[@]}" >/dev/null
}

write() {
    local number
    for number in $(seq "$CLUSTERS"); do
        create_cluster "c$number" 2>>"$DIR/errors" || echo "$number" >>"$DIR/failed"
        sleep 0.3
    done
}

# Tests that run at the same time share the folder SOURCE.
mkdir -p "$TARGET/upgrade"
exec 9>"$TARGET/upgrade/lock"
flock 9
[ "${2:-}" != package ] || { package; exit; }
build
exec 9>&-
[ -x "$NEW/berth-controller" ] || die "build this clone first: make build"
DIR=$(mktemp -d)
export BERTH_HOME=$DIR/keys
declare -A CONTROLLERS
trap 'kill $(jobs -p) 2>/dev/null; wait 2>/dev/null; rm -rf "$DIR"' EXIT
"$OLD/debug/berth" init --dir "$DIR/keys" --endpoint "$(at 1),$(at 2),$(at 3)" >/dev/null
for number in 1 2 3; do controller "$OLD/debug" "$number"; done
await "three controllers vote" are_voters
agent "$OLD/debug"
echo '{"family": "web", "containerDefinitions": [{"name": "web", "image": "web", "memory": 16}]}' >"$DIR/web.json"
berth task-definition register --file "$DIR/web.json" --quiet >/dev/null
berth service create web --task-definition web --desired-count 6 --quiet >/dev/null
await "the service runs" runs

roles before

# Earlier controllers may have raised the feature level too.
RAISED=$(level_raises)
write &
WRITER=$!
for number in 3 2 1; do
    kill "${CONTROLLERS[$number]}"
    wait "${CONTROLLERS[$number]}" 2>/dev/null || true
    controller "$NEW" "$number"
    await "everybody is back" are_voters
    BERTH_ENDPOINTS=$(at "$number") berth cluster create "audited-$number" --quiet >/dev/null
    BERTH_ENDPOINTS=$(at "$number") await "controller $number records events" is_audited "$number"
done
for number in 1 2 3; do await "the audit trail is complete" is_audited "$number"; done
kill "$AGENT"
wait "$AGENT" 2>/dev/null || true
agent "$NEW"
wait "$WRITER"
[ ! -s "$DIR/failed" ] || die "$(wc -l <"$DIR/failed") of $CLUSTERS calls failed: $(head -n 3 "$DIR/errors")"
await "the service runs" runs
[ "$(berth cluster list --output name | grep -c '^c')" = $CLUSTERS ] || die "clusters are missing: $(berth cluster list --output name)"
[ "$(level_of "$COMMIT")" = "$(level_of)" ] || await "the controllers use what is new" level_was_raised
roles after
echo "$CLUSTERS calls while three controllers and an agent were replaced, none failed"
