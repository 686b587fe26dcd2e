services:
  db:
    image: postgres:17
    environment: {POSTGRES_USER: app, POSTGRES_PASSWORD: word}
    ports: ["5432:5432"]
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck:
      test: [CMD, pg_isready, -q, -h, 127.0.0.1, -U, app]
      interval: 30s
      start_period: 5m
      start_interval: 3s
    deploy:
      placement: {constraints: [node.labels.db==yes]}

volumes:
  data:
