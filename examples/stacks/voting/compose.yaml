# Two web pages, a queue, a worker and a database, on two networks.
#
#     orc up -d --wait
#     curl 127.0.0.1:8080                    # the choices
#     curl -d vote=cats 127.0.0.1:8080       # each client has one vote, and may change it
#     curl 127.0.0.1:8081                    # the result
#     orc ps
#     orc logs worker
#     orc up -d --build                      # after an edit: replaces only the programs that changed
#     orc down -v
#
#     vote (8080) --> redis --> worker --> db <-- result (8081)

name: voting

x-environment: &environment
  REDIS: redis
  PGHOST: db
  PGUSER: postgres

x-program: &program
  init: true # Python as main process would ignore the stop signal
  restart: unless-stopped
  read_only: true
  environment: *environment

services:
  vote:
    <<: *program
    build: {context: ., target: vote}
    environment:
      <<: *environment
      OPTIONS: cats dogs
    ports: ["8080:8000"]
    networks: [front, back]
    deploy: {replicas: 2}
    depends_on:
      redis: {condition: service_healthy}
    healthcheck: &page
      test: [CMD, python3, -c, "import urllib.request as r; r.urlopen('http://127.0.0.1:8000')"]
      interval: 10s
      start_period: 20s
      start_interval: 500ms

  worker:
    <<: *program
    build: {context: ., target: worker}
    secrets: &password
      - {source: db-password, uid: "65534", mode: 0400}
    networks: [back]
    depends_on:
      redis: {condition: service_healthy}
      db: {condition: service_healthy}

  result:
    <<: *program
    build: {context: ., target: result}
    secrets: *password
    ports: ["8081:8000"]
    networks: [front, back]
    depends_on:
      db: {condition: service_healthy}
    healthcheck: *page

  redis:
    image: redis:7
    restart: unless-stopped
    volumes: ["queue:/data"]
    networks: [back]
    healthcheck:
      test: [CMD, redis-cli, ping]
      interval: 10s
      start_period: 10s
      start_interval: 200ms

  db:
    image: postgres:17
    restart: unless-stopped
    environment:
      POSTGRES_PASSWORD_FILE: /run/secrets/db-password
    secrets: [db-password]
    configs:
      - {source: schema, target: /docker-entrypoint-initdb.d/schema.sql}
    volumes: ["votes:/var/lib/postgresql/data"]
    networks: [back]
    stop_grace_period: 1m
    healthcheck:
      # TCP, because the server already answers on its socket during its first setup.
      test: [CMD, pg_isready, -q, -h, 127.0.0.1, -U, postgres]
      interval: 10s
      start_period: 1m
      start_interval: 500ms

networks:
  front:
  back:
    internal: true

volumes:
  queue:
  votes:

configs:
  schema:
    content: "CREATE TABLE vote (voter text PRIMARY KEY, choice text NOT NULL);"

secrets:
  db-password:
    file: ./password.txt # change it
