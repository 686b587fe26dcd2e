# nginx in front of several replicas.
#
#     orc up -d --wait
#     curl 127.0.0.1:8080                    # answered by a different replica each time
#     orc scale app=6                        # nginx finds new replicas within a second, without a reload
#     VERSION=2 orc up -d                    # replaces one by one; each new container starts first
#     orc logs -f proxy
#     orc down
#
# orc itself spreads connections over replicas. Use a proxy for TLS, caching, or several applications behind one port.
# nginx looks up the name every second (`resolver`), and prefers ready replicas.

name: proxy

services:
  proxy:
    image: nginx:1
    restart: unless-stopped
    ports: ["8080:80"]
    configs:
      - {source: proxy, target: /etc/nginx/conf.d/default.conf}
    networks: [front, back]
    depends_on:
      app: {condition: service_healthy}
    x-probe: {tcp: 80} # runs outside the container, so the image needs no program for it

  app:
    image: python:3
    command: [python3, -u, /app.py]
    user: nobody
    init: true # Python as main process would ignore the stop signal
    restart: unless-stopped
    environment:
      VERSION: ${VERSION:-1}
    configs:
      - {source: app, target: /app.py}
    networks: [back]
    pre_stop:
      - command: [sleep, "2"] # nginx caches addresses for a second, so this container must answer until then
    deploy:
      replicas: 3
      update_config: {order: start-first, parallelism: 1}
    healthcheck:
      test: [CMD, python3, -c, "import urllib.request as r; r.urlopen('http://127.0.0.1:8000')"]
      interval: 10s
      start_period: 20s
      start_interval: 500ms

networks:
  front:
  back:
    internal: true

configs:
  # `$$` becomes `$` in nginx.
  proxy:
    content: |
      server {
          listen 80;
          resolver 127.0.0.11 valid=1s ipv6=off;
          location / {
              set $$app http://app:8000;
              proxy_pass $$app;
              proxy_next_upstream error timeout;
              proxy_connect_timeout 500ms;
              proxy_set_header Host $$host;
              proxy_set_header X-Forwarded-For $$remote_addr;
          }
      }

  app:
    content: |
      import os, socket
      from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

      class Hello(BaseHTTPRequestHandler):
          def do_GET(self):
              body = f"version {os.environ['VERSION']} at {socket.gethostname()}\n".encode()
              self.send_response(200)
              self.send_header("Content-Length", str(len(body)))
              self.end_headers()
              self.wfile.write(body)

      ThreadingHTTPServer(("", 8000), Hello).serve_forever()
