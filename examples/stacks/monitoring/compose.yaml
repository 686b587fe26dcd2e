# Prometheus monitors orc, the host, itself, and all replicas of a service, which it finds by name.
#
#     orc engine metrics 0.0.0.0:9323        # on each node; let only Prometheus through your firewall
#     orc up -d --wait
#     curl '127.0.0.1:9090/api/v1/query?query=up'
#     xdg-open http://127.0.0.1:9090         # graphs, targets and alerts
#     orc scale app=5                        # found within seconds, because `tasks.app` resolves to all replicas
#     orc down                               # keeps the measurements; `-v` deletes them

name: monitoring

services:
  prometheus:
    image: prom/prometheus:v2.42.0
    restart: unless-stopped
    command:
      - --config.file=/etc/prometheus/prometheus.yml
      - --storage.tsdb.path=/prometheus
      - --storage.tsdb.retention.time=15d
    configs:
      - {source: prometheus, target: /etc/prometheus/prometheus.yml}
      - {source: alerts, target: /etc/prometheus/alerts.yml}
    extra_hosts: ["host.docker.internal:host-gateway"]
    volumes: ["measured:/prometheus"]
    ports: ["127.0.0.1:9090:9090"] # for this host only, because there is no password
    read_only: true
    cap_drop: [ALL]
    x-probe: {http: 9090/-/ready} # runs outside the container, so the image needs no program for it

  node:
    image: prom/node-exporter:v1.5.0
    restart: unless-stopped
    command: [--path.rootfs=/host, --path.procfs=/host/proc, --path.sysfs=/host/sys]
    volumes: ["/:/host:ro"]
    pid: host
    read_only: true
    cap_drop: [ALL]
    x-probe: {http: 9100/}

  # An example application that counts its requests.
  app:
    image: python:3
    command: [python3, -u, /app.py]
    user: nobody
    init: true # Python as main process would ignore the stop signal
    restart: unless-stopped
    configs:
      - {source: app, target: /app.py}
    deploy: {replicas: 2}
    x-probe: {http: 8000/metrics}

volumes:
  measured:

configs:
  prometheus:
    content: |
      global: {scrape_interval: 5s, evaluation_interval: 5s}
      rule_files: [/etc/prometheus/alerts.yml]
      scrape_configs:
        - job_name: prometheus
          static_configs: [{targets: ["127.0.0.1:9090"]}]
        - job_name: orc # on a cluster, list the addresses of all nodes
          static_configs: [{targets: ["host.docker.internal:9323"]}]
        - job_name: node
          static_configs: [{targets: ["node:9100"]}]
        - job_name: app
          dns_sd_configs: [{names: [tasks.app], type: A, port: 8000, refresh_interval: 2s}]

  alerts:
    content: |
      groups:
        - name: stack
          rules:
            - {alert: Down, expr: up == 0, for: 30s, labels: {severity: page}}
        - name: orc
          rules:
            - {alert: Problem, expr: 'max by (kind) (orc_problems{severity="error"}) > 0', for: 2m}
            - {alert: ReplicasMissing, expr: orc_service_replicas_ready < orc_service_replicas_wanted, for: 2m}
            - {alert: KeepsRestarting, expr: "increase(orc_container_restarts_total[10m]) > 3"}
            - {alert: MemoryNearLimit, expr: orc_container_memory_bytes / orc_container_memory_limit_bytes > 0.9, for: 5m}
            - {alert: BackupLate, expr: 'time() - orc_job_last_success_timestamp_seconds{name="backup"} > 26 * 3600', for: 1h}
            - {alert: NodeLost, expr: orc_node_ready == 0, for: 30s}
            - {alert: NoLeader, expr: orc_raft_has_leader == 0, for: 30s, labels: {severity: page}}
            - {alert: CertificateExpires, expr: orc_certificate_expiry_timestamp_seconds - time() < 86400}
            - {alert: CommitNotRunning, expr: 'orc_source_stack_state{state=~"rejected|rolled back|failed"}'}

  app:
    content: |
      from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
      from itertools import count

      requests = count(1)

      class Metrics(BaseHTTPRequestHandler):
          def do_GET(self):
              body = f"app_requests_total {next(requests)}\n".encode()
              self.send_response(200)
              self.send_header("Content-Type", "text/plain; version=0.0.4")
              self.send_header("Content-Length", str(len(body)))
              self.end_headers()
              self.wfile.write(body)

          def log_message(self, *_):
              pass

      ThreadingHTTPServer(("", 8000), Metrics).serve_forever()
