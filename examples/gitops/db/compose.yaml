services:
  store:
    image: orc/demo
    command: [demo, store, "80"]
    volumes: ["data:/data"]
    restart: always
    healthcheck:
      test: [CMD, demo, get, "http://127.0.0.1/healthz"]
      start_period: 20s
      start_interval: 100ms

volumes:
  data:
