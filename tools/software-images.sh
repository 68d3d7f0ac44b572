#!/usr/bin/env bash
# Builds images of real software from the distribution's packages, without a registry and without installing anything:
#   software-images.sh [NAME...]   berth-NAME:1 for postgres, redis, nginx, shop, gunicorn and patroni (default: all), unless up to date
#   software-images.sh remove      removes them
# shop is the Python application of deploy/examples/shop. patroni is the image of deploy/examples/patroni, and needs mmdebstrap.
set -euo pipefail
shopt -s inherit_errexit extglob
cd "$(dirname "$0")/.."
umask 022

ALL=(postgres redis nginx shop gunicorn patroni)
CACHE=$(realpath -m "${BERTH_CACHE:-${CARGO_TARGET_DIR:-target}}/software-images")
DIGEST=$(cat tools/software-images.sh tools/software-images/* deploy/examples/shop/*.py deploy/examples/patroni/Dockerfile | sha256sum | cut -d' ' -f1)
LIB=lib/$(uname -m)-linux-gnu

# The direct dependencies of package $1 that match the pattern $2.
dependencies() { apt-cache depends "$1" | awk '/Depends:/ {print $2}' | grep -E "$2" | sort -u; }

# Extracts packages into $PACKAGES, with the libraries that they need and this machine lacks.
extract() {
    local missing archive
    PACKAGES=$CACHE/$NAME-$(echo "$*" | cksum | cut -d' ' -f1)
    [ ! -d "$PACKAGES" ] || return 0
    mapfile -t missing < <(apt-get install --simulate --no-install-recommends "$@" |
        awk '$1 == "Inst" && $2 ~ /^lib/ && $2 !~ /llvm|libz3|perl/ {print $2}')
    (cd "$SCRATCH" && apt-get download -qq -o APT::Sandbox::User="$(id -un)" "$@" "${missing[@]}" >&2)
    for archive in "$SCRATCH"/*.deb; do dpkg --extract "$archive" "$SCRATCH/extracted"; done
    mv "$SCRATCH/extracted" "$PACKAGES"
}

# Copies paths from the packages into the image.
copy() { (cd "$PACKAGES" && cp -a --parents "$@" "$ROOT"); }

add_user() {
    echo "$1:x:$2:$2::$3:/bin/sh" >>"$ROOT/etc/passwd"
    echo "$1:x:$2:" >>"$ROOT/etc/group"
}

add_shell() {
    local applet
    mkdir -p "$ROOT"/{bin,etc,root,run,var,usr/local/bin}
    mkdir -m 1777 "$ROOT/tmp"
    ln -s ../run "$ROOT/var/run"
    cp "$BUSYBOX" "$ROOT/bin/busybox"
    for applet in $("$BUSYBOX" --list | grep -vx busybox); do ln -s busybox "$ROOT/bin/$applet"; done
    cp "$(command -v setpriv)" "$ROOT/usr/local/bin"
    echo 'hosts: files dns' >"$ROOT/etc/nsswitch.conf"
    add_user root 0 /root
    add_user nobody 65534 /
}

add_libraries() {
    local library
    # The distribution's libraries come before those of another compiler, which the image's loader would not find.
    local folders=$PACKAGES/usr/$LIB:$PACKAGES/$LIB:/$LIB
    # ldd fails on scripts and static programs.
    find "$ROOT/usr" -type f \( -perm -u+x -o -name '*.so' \) \
        -exec env LD_LIBRARY_PATH="$folders" ldd {} + >"$SCRATCH/libraries" 2>/dev/null || true
    if grep 'not found' "$SCRATCH/libraries" >&2; then return 1; fi
    awk '/\(0x/ && $(NF - 1) ~ /^\// {print $(NF - 1)}' "$SCRATCH/libraries" | sort -u | while read -r library; do
        install -D "$library" "$ROOT${library#"$PACKAGES"}"
    done
}

image_postgres() {
    local server home
    server=$(dependencies postgresql '^postgresql-[0-9]+$')
    home=usr/lib/postgresql/${server#*-}
    extract "$server" "postgresql-client-${server#*-}" tzdata
    copy "$home"/bin/{postgres,initdb,pg_ctl,pg_isready,psql,pg_dump,pg_amcheck,pgbench} "$home"/lib/{plpgsql,dict_snowball,amcheck}.so
    copy usr/share/postgresql usr/share/zoneinfo/{UTC,Etc}
    rm -rf "$ROOT"/usr/share/postgresql/*/{man,extension/!(plpgsql*|amcheck*)}
    add_user postgres 999 /var/lib/postgresql
    install -d -m 1777 "$ROOT/run/postgresql" "$ROOT/var/lib/postgresql/data"
    install tools/software-images/postgres.sh "$ROOT/usr/local/bin/docker-entrypoint.sh"
    ln -sr "$ROOT/$home"/bin/* "$ROOT/usr/local/bin"
    CONFIG='"Entrypoint": ["docker-entrypoint.sh"], "Cmd": ["postgres"], "StopSignal": "SIGINT",
        "Volumes": {"/var/lib/postgresql/data": {}}, "ExposedPorts": {"5432/tcp": {}}'
    VARIABLE=PGDATA=/var/lib/postgresql/data
}

image_redis() {
    extract redis-server redis-tools
    copy usr/bin/redis-{server,cli,check-rdb}
    add_user redis 999 /data
    mkdir "$ROOT/data"
    install tools/software-images/redis.sh "$ROOT/usr/local/bin/docker-entrypoint.sh"
    CONFIG='"Entrypoint": ["docker-entrypoint.sh"], "Cmd": ["redis-server"], "WorkingDir": "/data",
        "Volumes": {"/data": {}}, "ExposedPorts": {"6379/tcp": {}}'
}

image_nginx() {
    extract nginx nginx-common
    copy usr/sbin/nginx etc/nginx var
    add_user www-data 33 /var/www
    install -D -m 644 -t "$ROOT/var/www/html" "$PACKAGES/usr/share/nginx/html/index.html"
    # The kernel may have no IPv6.
    grep -vF '[::]' "$ROOT/etc/nginx/sites-available/default" >"$ROOT/etc/nginx/sites-enabled/default"
    ln -s /dev/stdout "$ROOT/var/log/nginx/access.log"
    ln -s /dev/stderr "$ROOT/var/log/nginx/error.log"
    CONFIG='"Cmd": ["nginx", "-g", "daemon off;"], "StopSignal": "SIGQUIT", "ExposedPorts": {"80/tcp": {}}'
}

# Adds Python with these packages of modules.
add_python() {
    local python
    python=$(dependencies python3 '^python3\.[0-9]+$')
    extract "$python-minimal" "lib$python"-{minimal,stdlib} "$@"
    copy "usr/bin/$python" "usr/lib/$python" usr/lib/python3
    rm -rf "$ROOT/usr/lib/$python"/{test,pydoc_data,sitecustomize.py,lib-dynload/@(_curses|_dbm|_test|_codecs|nis|readline)*}
    ln -s "$python" "$ROOT/usr/bin/python3"
}

image_gunicorn() {
    local modules
    mapfile -t modules < <(for package in flask gunicorn jinja2; do dependencies "python3-$package" '^python3-'; done | sort -u)
    add_python gunicorn python3-{flask,gunicorn} "${modules[@]}"
    copy usr/bin/gunicorn
    mkdir "$ROOT/app"
    CONFIG='"WorkingDir": "/app"'
    VARIABLE=PYTHONUNBUFFERED=1
}

image_shop() {
    local modules
    mapfile -t modules < <(dependencies python3-redis '^python3-')
    add_python python3-{psycopg2,redis,wrapt} "${modules[@]}"
    install -D -m 644 -t "$ROOT/app" deploy/examples/shop/*.py
    CONFIG='"Cmd": ["python3", "web.py"], "WorkingDir": "/app", "User": "nobody", "ExposedPorts": {"8000/tcp": {}}'
    VARIABLE=PYTHONUNBUFFERED=1
}

# An archive for `docker load`, because `docker import` cannot set a stop signal in Docker 20.10.
load() {
    cd "$SCRATCH"
    tar -C "$ROOT" --owner 0 --group 0 -cf layer.tar .
    local variables='"PATH=/usr/local/bin:/usr/sbin:/usr/bin:/bin"'${VARIABLE:+, \"$VARIABLE\"}
    cat >config.json <<JSON
{"os": "linux", "architecture": "$(docker version --format '{{.Server.Arch}}')", "created": "$(date -u +%FT%TZ)",
 "config": {$CONFIG, "Env": [$variables], "Labels": {"berth.source": "$DIGEST"}},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum <layer.tar | cut -d' ' -f1)"]}}
JSON
    printf '[{"Config": "config.json", "RepoTags": ["berth-%s:1"], "Layers": ["layer.tar"]}]' "$NAME" >manifest.json
    tar -c manifest.json config.json layer.tar | docker load --quiet >/dev/null
}

# Builds the example's own Dockerfile, on a base that stands in for Docker Hub's Debian. A mirror may be a dated snapshot.
build_patroni() {
    mmdebstrap --quiet --variant=minbase --aptopt='Acquire::Check-Valid-Until "false"' --dpkgopt=force-unsafe-io trixie |
        docker import - berth-debian:13
    docker build --quiet --network host --build-arg BASE=berth-debian:13 --label "berth.source=$DIGEST" --tag berth-patroni:1 deploy/examples/patroni
    docker image rm berth-debian:13
}

build() (
    NAME=$1 VARIABLE=
    [[ " ${ALL[*]} " == *" $NAME "* ]] || { sed -n '2,5p' tools/software-images.sh >&2; exit 2; }
    # Several tests may ask at once: one builds, the others wait.
    exec 9>"$CACHE/$NAME.lock"
    flock 9
    built=$(docker image inspect --format '{{index .Config.Labels "berth.source"}}' "berth-$NAME:1" 2>/dev/null || true)
    [ "$built" != "$DIGEST" ] || exit 0
    [ "$NAME" != patroni ] || { build_patroni >/dev/null; exit; }
    BUSYBOX=$(tools/fetch.sh busybox-static busybox)
    apt-cache show redis-tools >/dev/null 2>&1 || apt-get update -qq >&2
    SCRATCH=$(mktemp -d -p "$CACHE")
    trap 'rm -rf "$SCRATCH"' EXIT
    ROOT=$SCRATCH/root
    add_shell
    "image_$NAME"
    add_libraries
    load
)

if [ "${1:-}" = remove ]; then
    for name in "${ALL[@]}"; do docker image rm --force "berth-$name:1" >/dev/null 2>&1 || true; done
    exit
fi
[ $# != 0 ] || set -- "${ALL[@]}"
mkdir -p "$CACHE"
for name; do build "$name"; done
