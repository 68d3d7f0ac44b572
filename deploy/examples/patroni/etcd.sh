#!/bin/sh
# Starts the etcd member $ETCD_NAME.
set -eu
export ETCDCTL_ENDPOINTS=etcd1:2379,etcd2:2379,etcd3:2379
peer=http://$ETCD_NAME:2380
state=new

# etcd would upgrade its data, and the earlier image could then no longer run the database.
if [ -d /data/etcd ] && [ ! -e /data/version-3.5 ]; then
    echo "The data is of an earlier etcd. See the upgrade in docs/deploy/postgresql.md." >&2
    exit 1
fi
touch /data/version-3.5
sync /data

# A member that has lost its disk has forgotten its votes, so it must join as a new member. One that has never run is
# listed without a client URL.
if [ ! -d /data/etcd/member/wal ] && members=$(etcdctl member list 2>/dev/null) && ! echo "$members" | grep -q "$ETCD_NAME, $peer, ,"; then
    echo "$members" | grep "$peer" | cut -d, -f1 | xargs -r etcdctl member remove
    etcdctl member add "$ETCD_NAME" --peer-urls "$peer"
    state=existing
fi

exec etcd --data-dir /data/etcd --auto-compaction-retention 1 --logger zap \
    --listen-peer-urls http://0.0.0.0:2380 --initial-advertise-peer-urls "$peer" \
    --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls "http://$ETCD_NAME:2379" \
    --initial-cluster etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380 --initial-cluster-state $state
