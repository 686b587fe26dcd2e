# Traefik finds its backends by their labels, on one machine or on all nodes of a cluster.
#
#     orc up -d --wait
#     curl 127.0.0.1:8080                    # answered by a different replica each time
#     orc scale app=6                        # Traefik learns of them at once
#     VERSION=2 orc up -d                    # replaces one by one, without a failed request
#     orc down
#
# The mount gives Traefik Docker's API as orc serves it. It can read labels and addresses, but no variables and no files,
# and it can change nothing. If Docker also runs on the host, write `/run/orc/docker.sock` as the source of the mount.

name: traefik

services:
  traefik:
    image: traefik:v3
    restart: unless-stopped
    command:
      - --entrypoints.web.address=:80
      - --providers.docker.exposedbydefault=false
      - --providers.providersthrottleduration=100ms # by default, each change waits for up to 2s
      - --ping.entrypoint=web
    ports: ["8080:80"]
    volumes: ["/var/run/docker.sock:/var/run/docker.sock:ro"]
    deploy: {replicas: 2}
    x-probe: {http: 80/ping}

  app:
    image: orc/demo
    command: [demo, serve, "8000"]
    restart: unless-stopped
    environment:
      VERSION: ${VERSION:-1}
    labels:
      traefik.enable: "true"
      traefik.http.routers.app.rule: PathPrefix(`/`)
      traefik.http.services.app.loadbalancer.server.port: "8000"
    # The replica answers until Traefik has dropped it. Without a default certificate, Traefik generates an RSA key
    # for each change of its routes, which takes seconds on a busy host.
    pre_stop:
      - command: [demo, sleep, "8"]
    deploy:
      replicas: 3
      update_config: {order: start-first, parallelism: 1}
    x-probe: {http: 8000/healthz}
