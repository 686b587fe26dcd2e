# Spreads the voting example over the nodes, so that each vote crosses the network, and publishes the database.

# Under emulation, the example's health check would keep a CPU busy, because it starts Python each time.
x-cheap-healthcheck: &cheap-healthcheck
  test: [CMD, bash, -c, ": </dev/tcp/127.0.0.1/8000"]
  interval: 30s
  start_period: 5m
  start_interval: 3s

x-slow-start: &slow-start
  interval: 30s
  start_period: 5m
  start_interval: 3s

services:
  vote:
    healthcheck: *cheap-healthcheck
    deploy: {placement: {constraints: [node.hostname!=n2]}}
  redis:
    healthcheck: *slow-start
    deploy: {placement: {constraints: [node.hostname==n1]}}
  worker:
    deploy: {placement: {constraints: [node.hostname==n3]}}
  db:
    healthcheck: *slow-start
    ports: ["5432:5432"]
    networks: [front, back]
    deploy: {placement: {constraints: [node.hostname==n2]}}
  result:
    healthcheck: *cheap-healthcheck
    deploy: {placement: {constraints: [node.hostname==n1]}}
