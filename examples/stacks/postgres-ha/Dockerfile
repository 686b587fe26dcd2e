# Do not use Debian 12. Its Patroni 3.0.2 lets a former primary take the lock back after a network partition.
FROM debian:13-slim

# Patroni creates the database cluster, so the package must not.
RUN apt-get update \
 && apt-get install --yes --no-install-recommends postgresql-common \
 && echo 'create_main_cluster = false' >>/etc/postgresql-common/createcluster.conf \
 && apt-get install --yes --no-install-recommends \
    etcd-client etcd-server haproxy patroni postgresql-17 python3-etcd \
 && rm -rf /var/lib/apt/lists/*

ENV LANG=C.UTF-8 PATH=/usr/lib/postgresql/17/bin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
