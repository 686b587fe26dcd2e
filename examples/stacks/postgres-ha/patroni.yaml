scope: db
etcd3:
  hosts: [etcd-1:2379, etcd-2:2379, etcd-3:2379]
restapi:
  listen: 0.0.0.0:8008

# These settings count only at the first start. Later, change them with `patronictl edit-config`.
bootstrap:
  dcs:
    # A lost primary is replaced after this many seconds.
    ttl: 20
    loop_wait: 2
    retry_timeout: 9
    # A commit waits until a standby has it too, even if that means waiting for a standby to return.
    synchronous_mode: true
    synchronous_mode_strict: true
    postgresql:
      use_pg_rewind: true
      parameters:
        # The log that is kept for a lost standby must not fill the disk.
        max_slot_wal_keep_size: 4GB
        # After a failover, commits wait until a standby has connected to the new primary.
        wal_retrieve_retry_interval: 1s
  initdb: [{encoding: UTF8}, data-checksums]
  post_bootstrap: sh /create-database.sh

postgresql:
  listen: 0.0.0.0:5432
  data_dir: /var/lib/postgresql/patroni
  pgpass: /tmp/pgpass
  use_unix_socket: true
  basebackup: {checkpoint: fast}
  parameters:
    unix_socket_directories: /tmp
  pg_hba:
    - local all all peer
    - host replication replicator all scram-sha-256
    - host all all all scram-sha-256
