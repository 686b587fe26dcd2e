services:
  db:
    image: postgres:17
    environment: {POSTGRES_PASSWORD: test, PGPASSWORD: test}
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck:
      test: [CMD, pg_isready, -q, -h, 127.0.0.1, -U, postgres]
      interval: 30s
      start_period: 5m
      start_interval: 3s

volumes:
  data:
