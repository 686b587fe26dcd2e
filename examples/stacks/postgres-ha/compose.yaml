# PostgreSQL that survives the loss of one of three machines. Patroni chooses the primary, etcd holds its lock, and
# HAProxy sends connections to it. See docs/guides/postgres-ha.md.
#
# Copy this directory into your project, set the two passwords in your `.env`, and add:
#
#     include: [postgres-ha/compose.yaml]
#
# Your services then connect to `primary:5432`, as the user `app` to the database `app`.

x-member: &member
  build: .
  restart: always
  networks: [database]
  healthcheck: {interval: 5s, timeout: 3s, start_period: 10m, start_interval: 1s}
  deploy:
    replicas: 3
    placement: {max_replicas_per_node: 1}

services:
  etcd:
    <<: *member
    hostname: "etcd-{{.Task.Slot}}"
    user: etcd
    command: [sh, /start-etcd.sh]
    configs: [{source: start_etcd, target: /start-etcd.sh}]
    volumes: ["etcd:/var/lib/etcd"]
    x-probe: {http: 2379/health}

  db:
    <<: *member
    hostname: "db-{{.Task.Slot}}"
    user: postgres
    command: [sh, /start-patroni.sh]
    configs:
      - {source: start_patroni, target: /start-patroni.sh}
      - {source: create_database, target: /create-database.sh}
      - {source: patroni, target: /patroni.yaml}
    secrets: [db_password, db_admin_password]
    volumes: ["db:/var/lib/postgresql"]
    depends_on: [etcd]
    # A new standby becomes healthy once it replicates, so that an update stops at the first one that cannot.
    healthcheck:
      test: >-
        test -e /tmp/ready || { psql -h /tmp -d app -Atc "SELECT NOT pg_is_in_recovery() OR EXISTS
        (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming')" | grep -qx t && touch /tmp/ready; }
        && pg_isready -h /tmp
      interval: 5s
      start_period: 10m
      start_interval: 1s
    stop_grace_period: 1m

  primary:
    <<: *member
    user: haproxy
    command: [haproxy, -f, /haproxy.cfg]
    stop_signal: SIGUSR1
    configs: [{source: haproxy, target: /haproxy.cfg}]
    networks: [database, default]
    depends_on: [db]
    # It becomes healthy once it has reached the primary, and stays healthy during a failover.
    healthcheck:
      test: test -e /tmp/ready || { pg_isready -h 127.0.0.1 && touch /tmp/ready; }
      start_period: 10m
      start_interval: 3s
    deploy:
      replicas: 2
      update_config: {order: start-first}

# etcd has no passwords, so only these three services can reach it.
networks:
  database: {internal: true}

volumes:
  etcd: {name: "${COMPOSE_PROJECT_NAME}_etcd-{{.Task.Slot}}"}
  db: {name: "${COMPOSE_PROJECT_NAME}_db-{{.Task.Slot}}"}

configs:
  start_etcd: {file: start-etcd.sh}
  start_patroni: {file: start-patroni.sh}
  create_database: {file: create-database.sh}
  patroni: {file: patroni.yaml}
  haproxy: {file: haproxy.cfg}

secrets:
  db_password: {environment: DB_PASSWORD}
  db_admin_password: {environment: DB_ADMIN_PASSWORD}
