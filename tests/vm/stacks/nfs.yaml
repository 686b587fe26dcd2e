# An exclusive task on an NFS volume. Its first container keeps writing records without syncing them. A later container
# overwrites the file from its beginning, and syncs it.
services:
  writer:
    image: toolbox
    environment:
      NODE: "{{.Node.Hostname}}"
    volumes: ["data:/data"]
    deploy: {placement: {constraints: [node.hostname!=n1]}}
    command:
      - sh
      - -ec
      - |
        if mkdir /data/taken; then
            exec 3<>/data/records
            echo $$NODE >/data/first-node
            while true; do echo stale >&3; sleep 0.5; done
        fi
        yes fresh | head -n 2000 | dd of=/data/records conv=notrunc,fsync
        echo $$NODE >/data/second-node
        exec sleep infinity

volumes:
  data:
    driver_opts: {type: nfs, o: "addr=${NFS_SERVER:?},nfsvers=4", device: ":${NFS_EXPORT:?}"}
