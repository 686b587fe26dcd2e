# A notebook: web servers with pages of their own, and a store with a volume. Most commands of the README use it.
#
#     orc watch                                       # start it, and copy `pages` into the web servers at each change
#     curl 127.0.0.1:8090/about.txt                   # a file of `pages`
#     curl -X PUT -d milk 127.0.0.1:8090/kv/shopping  # write a note
#     curl 127.0.0.1:8090/kv/shopping                 # read it
#     orc down                                        # `-v` also deletes the notes
#
# `server.yaml` adds what a server needs: an image that contains the pages, and a secret.

name: notes

services:
  store:
    image: orc/demo
    command: [demo, store]
    restart: unless-stopped
    volumes: ["data:/data"]
    x-probe: {http: 80/healthz}

  web:
    image: orc/demo
    command: [demo, serve]
    restart: unless-stopped
    ports: ["8090:80"]
    x-probe: {http: 80/healthz}
    depends_on: [store]
    deploy:
      replicas: ${REPLICAS:-1}
    develop:
      watch:
        - {action: sync, path: ./pages, target: /pages, initial_sync: true}

volumes:
  data:
