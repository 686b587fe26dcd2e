# Three web servers behind one name, a new version that gets a tenth of the requests, and an area with a password.
#
#     orc up -d --wait
#     curl shop.localhost                 # without root: shop.localhost:8080
#     curl -u admin:secret shop.localhost/admin/healthz
#     orc route ls
#
# On a server, point a name at it and run `DOMAIN=shop.example.org orc up -d --wait`. The name then gets HTTPS.
# `htpasswd -nB admin > users.txt` changes the password.
name: routes

x-web: &web
  image: orc/demo
  command: demo serve 8000
  restart: always
  x-probe: {http: 8000/healthz}
  healthcheck: {interval: 5s, start_period: 30s, start_interval: 100ms}

services:
  web:
    <<: *web
    deploy:
      replicas: 3
      update_config: {order: start-first}
    x-routes:
      - ${DOMAIN:-shop.localhost}:8000
      - host: www.${DOMAIN:-shop.localhost}
        redirect: ${DOMAIN:-shop.localhost}
      - host: ${DOMAIN:-shop.localhost}
        path: /admin
        strip_path: true
        port: 8000
        auth: {basic: users}

  web-next:
    <<: *web
    x-routes:
      - host: ${DOMAIN:-shop.localhost}
        port: 8000
        share: 10%

secrets:
  users: {file: users.txt}
