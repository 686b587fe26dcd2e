FROM debian:12-slim

# Patroni creates the database cluster, so the package must not.
RUN apt-get update \
 && apt-get install --yes --no-install-recommends postgresql-common \
 && echo 'create_main_cluster = false' >>/etc/postgresql-common/createcluster.conf \
 && apt-get install --yes --no-install-recommends \
    etcd-client etcd-server haproxy patroni postgresql-15 python3-etcd \
 && rm -rf /var/lib/apt/lists/*

ENV LANG=C.UTF-8 PATH=/usr/lib/postgresql/15/bin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
