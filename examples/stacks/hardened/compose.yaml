# A stack in which `orc audit` finds nothing: a store without a way out, and a web server in front of it.
#
#     orc audit
#     orc up -d --wait
#     curl 127.0.0.1:8080/kv
#     orc down
#
# Set LOG_SERVER to the address of your syslog server. Name other images by their digest.

name: hardened

x-confined: &confined
  image: orc/demo
  restart: unless-stopped
  user: "65534:65534"
  cap_drop: [ALL]
  security_opt: [no-new-privileges]
  read_only: true
  deploy:
    resources:
      limits: {memory: 64M, cpus: 0.5}
  logging:
    driver: syslog
    options: {syslog-address: "udp://${LOG_SERVER:-127.0.0.1}:514"}
  x-probe: {tcp: 8000}

services:
  store:
    <<: *confined
    command: [demo, store, "8000"]
    tmpfs: ["/data:mode=1777"]
    networks: [back]

  web:
    <<: *confined
    command: [demo, serve, "8000"]
    environment:
      STORE: http://store:8000
    ports: ["127.0.0.1:8080:8000"]
    networks: [front, back]
    depends_on:
      store: {condition: service_healthy}

networks:
  front:
  back:
    internal: true
