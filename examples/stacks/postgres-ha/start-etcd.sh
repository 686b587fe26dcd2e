#!/bin/sh
# Starts a member of etcd. On an empty volume, it takes the place of the lost member with the same name.
set -eu
name=$(uname -n)
state=new
others=$(for other in etcd-1 etcd-2 etcd-3; do [ $other = "$name" ] || printf 'http://%s:2379,' $other; done)
export ETCDCTL_API=3 ETCDCTL_ENDPOINTS="${others%,}"

if [ ! -d /var/lib/etcd/data/member/wal ] && etcdctl --command-timeout 3s get probe >/dev/null 2>&1; then
    state=existing
    members=$(etcdctl member list)
    member=$(echo "$members" | grep -F "//$name:2380" || true)
    # A member without a client URL has never started, and can simply join. Any other has lost data, and is replaced.
    case $member in
    *":2380, , "*) ;;
    *)
        [ -z "$member" ] || etcdctl member remove "${member%%,*}"
        etcdctl member add "$name" --peer-urls "http://$name:2380"
        ;;
    esac
fi

exec etcd --name "$name" --data-dir /var/lib/etcd/data --auto-compaction-retention 1 \
    --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls "http://$name:2379" \
    --listen-peer-urls http://0.0.0.0:2380 --initial-advertise-peer-urls "http://$name:2380" \
    --initial-cluster etcd-1=http://etcd-1:2380,etcd-2=http://etcd-2:2380,etcd-3=http://etcd-3:2380 \
    --initial-cluster-state $state
