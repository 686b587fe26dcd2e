# A service on the arm64 node. The suite copies an arm64 busybox into the build context on an x86-64 manager.
services:
  arm:
    build: {context: /root/toolbox-arm64, platforms: [linux/arm64]}
    platform: linux/arm64
    command: [sh, -c, "(cat /built-on; uname -m) | xargs >/www/index.html; exec httpd -f -h /www"]
    ports: ["8091:80"]
    networks: [mesh]

networks:
  mesh: {external: true, name: mesh_default}
