services:
  web:
    image: orc/demo
    command: [demo, serve]
    ports: ["8082:80"]
    restart: always
    healthcheck:
      test: [CMD, demo, get, "http://127.0.0.1/healthz"]
      start_period: 20s
      start_interval: 100ms
