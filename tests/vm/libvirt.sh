#!/usr/bin/env bash
# The libvirt driver with Debian's libvirt, QEMU and cloud-init:
#   libvirt.sh test IMAGE         the contract, interrupted calls, and a group that scales from 0 to 1 and back
#   libvirt.sh run IMAGE COMMAND  runs a command next to the same hypervisor, in a directory with drivers.toml
# IMAGE is from deploy/guest-image.sh. BERTH_BIN_DIR has the programs. BERTH_VM_KVM=false selects software emulation.
# Everything runs in new network, mount and process namespaces, and ends with this script.
set -euo pipefail
SOURCE=$(cd "$(dirname "$0")/../.." && pwd)
PATH=${BERTH_BIN_DIR:-$SOURCE/target/debug}:$PATH:/usr/sbin:/sbin
PATIENCE=${BERTH_PATIENCE:-900}
ADDRESS=192.168.122.1

say() { printf '   %s\n' "$*"; }
die() {
    tail -n 30 ./*.log libvirt/lib/images/*.log >&2 || true
    printf 'libvirt: %s\n' "$*" >&2
    exit 1
}

# Repeats a command until it succeeds.
await() {
    local what=$1 end=$((SECONDS + PATIENCE))
    shift
    until "$@" >/dev/null 2>&1; do
        [ $SECONDS -lt $end ] || die "timed out: $what"
        sleep 2
    done
}

# Only libvirt sees its directories, so the driver can reach the pool in no other way than a remote one.
start_hypervisor() {
    mount -t tmpfs -o mode=755 run /run
    mount -t sysfs sys /sys
    ip link set lo up
    mkdir -p libvirt/{etc,lib/images,log,cache}
    echo 'cgroup_controllers = []' >libvirt/etc/qemu.conf
    cp --reflink=auto "$1" libvirt/lib/images/guest.qcow2
    # shellcheck disable=SC2016
    unshare --mount sh -ec 'mount --bind libvirt/etc /etc/libvirt
        for name in lib log cache; do mount --bind libvirt/$name /var/$name/libvirt; done
        virtlogd --daemon
        exec libvirtd' >libvirtd.log 2>&1 &
    export LIBVIRT_DEFAULT_URI=qemu:///system
    await "libvirtd starts" virsh version
    virsh -q pool-create-as default dir --target /var/lib/libvirt/images
    virsh -q net-create /dev/stdin <<XML
<network>
  <name>default</name><forward mode='open'/>
  <ip address='$ADDRESS' prefix='24'><dhcp><range start='192.168.122.2' end='192.168.122.254'/></dhcp></ip>
</network>
XML
    cat >drivers.toml <<TOML
[vms]
kind = "libvirt"
images = ["guest.qcow2"]
kvm = ${BERTH_VM_KVM:-true}
agent_flags = ["--image-pull-behavior=prefer-cached"]
shapes.small = { cpu = 1, memory_mib = 1024, disk_gib = 8 }
TOML
}

traces() { virsh -q list --all --name | grep . || true; find libvirt/lib/images libvirt/etc -name '*.berth.*' -o -path '*/qemu/*.xml'; }
is_clean() { [ -z "$(traces)" ]; }

check_contract() {
    berth driver check --drivers drivers.toml vms || die "the driver breaks the contract"
    is_clean || die "the check left: $(traces)"
}

# A virsh that kills its caller after each step that changes something, once. The script below restarts the controller.
start_controller() {
    mkdir -p faulty/done
    cat >faulty/virsh <<SH
#!/bin/sh
$(command -v virsh) "\$@" || exit
case \$4 in define | vol-create-as | vol-upload | autostart | start | destroy | vol-delete | undefine)
    ! mkdir "$PWD/faulty/done/\$4" 2>/dev/null || kill -s KILL \$PPID
esac
SH
    chmod +x faulty/virsh
    berth init --dir keys --endpoint $ADDRESS:7400 >/dev/null
    while :; do
        PATH=$PWD/faulty:$PATH berth-controller --identity keys/controller.json --data-dir data --listen $ADDRESS:7400 \
            --advertise $ADDRESS:7400 --bootstrap --drivers drivers.toml || true
    done >controller.log 2>&1 &
    await "the driver is described" sh -c 'berth capacity drivers | grep -q small'
}

# The namespace has no route out. Packets to metadata addresses are counted and dropped.
count_metadata_requests() {
    nft -f - <<'NFT'
table ip metadata {
    chain count { type filter hook prerouting priority -300; ip daddr 169.254.0.0/16 counter drop; }
}
NFT
}

# A compressed multipart message. Its script loads the test application, which no registry has.
user_data() {
    gzip <<DATA | base64 -w 0
Content-Type: multipart/mixed; boundary="//"
MIME-Version: 1.0

--//
Content-Type: text/cloud-config

write_files: [{path: /etc/greeting, content: hello}]
--//
Content-Type: text/x-shellscript

#!/bin/sh -e
echo ECS_CLUSTER=default >>/etc/ecs/ecs.config
curl -sS http://$ADDRESS:8000/app.tar | docker load
echo "user data: \$(cat /etc/greeting), \$(df -BG --output=size / | tail -n 1 | xargs)"
--//--
DATA
}

create_group() {
    python3 -m http.server --bind $ADDRESS --directory files 8000 >files.log 2>&1 &
    berth capacity create vms --max 1 --idle 1s --settle 1s --join-timeout "${PATIENCE}s"
    AWS_ENDPOINT_URL=http://127.0.0.1:7402 AWS_DEFAULT_REGION=us-east-1 \
        AWS_ACCESS_KEY_ID=$(jq -r .admin_key.access_key_id keys/admin.json) \
        AWS_SECRET_ACCESS_KEY=$(jq -r .admin_key.secret_access_key keys/admin.json) \
        "$AWS" ec2 create-launch-template-version --launch-template-name berth-capacity-vms --source-version 1 \
        --launch-template-data "{\"UserData\": \"$(user_data)\"}" >/dev/null
}

# Prints the body that the service's task serves.
get() {
    local address port
    address=$(virsh -q net-dhcp-leases default | grep -o '192[0-9.]*')
    port=$(berth task list --service web --output json | jq -e '[.. | .hostPort? | numbers][0]')
    curl -fsS --max-time 10 "http://$address:$port/"
}

is_empty() { is_clean && berth capacity describe vms --output json | jq -e '.machines // [] | length == 0'; }

scale_out_and_in() {
    local console started=$SECONDS
    berth task-definition register --file "$SOURCE/deploy/demo/web.json"
    berth service create web --task-definition web --desired-count 1
    await "a machine boots, joins and serves" get
    say "a task runs on a new machine after $((SECONDS - started)) s"
    [ "$(virsh -q list --all | wc -l)" = 1 ] || die "there is not exactly one domain: $(traces)"
    console=$(cat libvirt/lib/images/*.berth.log)
    grep -q 'user data: hello, 8G' <<<"$console" || die "the user data did not run, or the disk did not grow"
    ! grep -q 'BKJ[A-Z0-9]*\.' - controller.log <<<"$console" || die "a log contains the join token"
    nft list table ip metadata | grep -q 'packets 0 ' || die "the guest sent packets to a metadata address"
    berth service delete web --force
    await "the machine is deleted" is_empty
    [ "$(find faulty/done -mindepth 1 | wc -l)" = 8 ] || die "the controller was killed only after: $(ls faulty/done)"
    say "nothing is left, although the controller was killed after each step"
}

case ${1:-} in
test | run)
    [ $# -ge 2 ] || exec "$0"
    for need in libvirtd:libvirt-daemon-system virsh:libvirt-clients dnsmasq:dnsmasq-base genisoimage:genisoimage jq:jq; do
        command -v "${need%:*}" >/dev/null || { echo "libvirt: apt-get install ${need#*:}" >&2; exit 1; }
    done
    image=$(realpath "$2") scratch=$(mktemp -d) AWS=$("$SOURCE/tools/aws-clients.sh")/bin/aws
    trap 'rm -rf "$scratch"' EXIT
    cd "$scratch"
    mkdir files
    docker save berth-app:1 >files/app.tar
    AWS=$AWS BERTH_HOME=$scratch/home unshare --net --mount --pid --fork --kill-child --mount-proc \
        "$SOURCE/tests/vm/libvirt.sh" "inside-$1" "$image" "${@:3}"
    ;;
inside-*)
    [ $$ = 1 ] || exec "$0"
    start_hypervisor "$2"
    count_metadata_requests
    if [ "$1" = inside-run ]; then "${@:3}"; exit; fi
    check_contract
    start_controller
    create_group
    scale_out_and_in
    ;;
*) sed -n '2,6p' "$0"; exit 2 ;;
esac
