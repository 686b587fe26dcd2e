services:
  web:
    image: orc/demo
    command: [demo, serve]
    environment: {STORE: "http://store"}
    ports: ["8081:80"]
    restart: always
    healthcheck:
      test: [CMD, demo, get, "http://127.0.0.1/healthz"]
      start_period: 20s
      start_interval: 100ms
    deploy:
      replicas: ${REPLICAS}
      # The old version answers until the new one is healthy.
      update_config: {order: start-first}

# The shop reaches the store in the network of the stack `db`.
networks:
  default: {name: db_default, external: true}
