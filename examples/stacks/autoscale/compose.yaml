# A service that follows its load: it gets more replicas when they are busy, and those with a shorter queue get more connections.
#
#     orc up -d
#     while curl -s 127.0.0.1:8080; do :; done     # load; run it in two or three terminals
#     orc why                                      # the numbers behind the decisions
#     orc ui                                       # or watch it happen
#     orc down

name: autoscale

services:
  web:
    image: orc/demo
    command: [demo, work, "80", "2", busy] # each request takes 2 ms of processor time
    restart: unless-stopped
    ports: ["8080:80"]
    x-probe: {http: 80/metrics} # a new replica gets connections only when it answers
    deploy:
      x-autoscale: {min: 2, max: 8, metric: cpu, target: 12%, shrink_after: 15s}
      x-balance: {metric: {port: 80, path: /metrics, name: jobs_in_progress}}
