# One web server on each node. The first line of a response names the node.
services:
  web:
    image: toolbox
    command: [sh, -c, "(echo $$NODE; seq 2000) >/www/index.html; exec httpd -f -h /www"]
    environment:
      NODE: "{{.Node.Hostname}}"
    restart: unless-stopped
    ports: ["8090:80"]
    deploy: {mode: global}
