services:
  web:
    image: toolbox
    runtime: crun
    command: [sh, -c, "echo started by crun >/www/index.html; exec httpd -f -h /www"]
    ports: ["8080:80"]
    mem_limit: 64m
    pids_limit: 50
    cpus: 0.5
    init: true
    secrets: [file]
    volumes: ["./crun.yaml:/file:ro"]
secrets:
  file: {file: crun.yaml}
