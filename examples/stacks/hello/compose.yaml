# A whole stack in one file: a store, a job that fills it, and three web servers behind one port.
#
#     orc up -d                              # start it; run it again to apply changes
#     curl 127.0.0.1:8080                    # answered by one of the three replicas
#     curl 127.0.0.1:8080/kv/greeting        # ... which read from the store
#     orc ps                                 # list the containers and their state
#     orc exec web demo get http://store/kv  # run a command in a container
#     orc down                               # `-v` also deletes the data
#
# The image is part of `orc`, so this works without a registry. `demo` is its only program.

name: hello

services:
  store:
    image: orc/demo
    command: [demo, store]
    restart: unless-stopped
    volumes:
      - data:/data # survives the container, and `orc down`
    healthcheck:
      test: [CMD, demo, get, "http://127.0.0.1/healthz"]
      interval: 5s
      start_period: 2m
      start_interval: 100ms # until the first successful check

  # Runs once and exits. Other services can wait for its success.
  seed:
    image: orc/demo
    command: [demo, seed, "http://store", "greeting=good to see you", colour=green]
    restart: on-failure # tries again if the store is slow to answer
    depends_on:
      store:
        condition: service_healthy

  web:
    image: orc/demo
    command: [demo, serve, "80"]
    restart: unless-stopped
    environment:
      STORE: http://store # the name of a service is its host name
    ports:
      - "8080:80" # spread over all ready replicas
    deploy:
      replicas: 3
    depends_on:
      store:
        condition: service_healthy
      seed:
        condition: service_completed_successfully
    healthcheck:
      test: [CMD, demo, get, "http://127.0.0.1/healthz"]
      interval: 5s
      start_period: 2m
      start_interval: 100ms

volumes:
  data:
