# Uses the image from `tests/images`, and lets clients outside of the cluster connect.
services:
  etcd: {image: "patroni:3", build: !reset null}
  db: {image: "patroni:3", build: !reset null}
  primary: {image: "patroni:3", build: !reset null, ports: ["5432:5432"]}
