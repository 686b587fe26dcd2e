//! Routes behind real load balancers, with real application servers.

use super::clients::{WebSocket, output, spawn};
use super::cluster::site;
use super::{ECHO, certify, curl, expect, needs_websockets, set_hosts};
use crate::support::{Machine, alone, conda, eventually};

/// Passes TCP on at port 443, and HTTP at port 1443. Each mode has its own source address.
const HAPROXY: &str = "
defaults
  timeout connect 5s
  timeout client 1m
  timeout server 1m
listen tcp
  mode tcp
  bind 127.0.0.1:443
  option httpchk GET /
  default-server send-proxy-v2 check port 8081 inter 500ms
  server n1 10.0.0.11:443
  server n2 10.0.0.12:443
  server n3 10.0.0.13:443
listen http
  mode http
  bind 127.0.0.1:1443 ssl crt site.pem
  option forwardfor
  option httpchk GET /
  http-request set-header X-Forwarded-Proto https
  default-server source 10.0.0.24 check port 8081 inter 500ms
  server n1 10.0.0.11:80
  server n2 10.0.0.12:80
  server n3 10.0.0.13:80
listen stats
  mode http
  bind 127.0.0.1:8404
  stats uri /
";

/// Sends GETs and POSTs over lasting connections until its input ends, and prints each distinct result. Some pauses are
/// as long as gunicorn keeps a connection.
const CLIENT: &str = r#"
import http.client, itertools, ssl, sys, threading
done, results = threading.Event(), set()
def send(host, port, pause):
    context = ssl.create_default_context(cafile="site.crt")
    connection = http.client.HTTPSConnection(host, port, context=context, source_address=("127.0.0.9", 0))
    for method, body in itertools.cycle([("GET", None), ("POST", "order")]):
        try:
            connection.request(method, "/", body)
            response = connection.getresponse()
            results.add(f"{host}:{port} {response.status} {response.read().decode()}")
        except (OSError, http.client.HTTPException) as error:
            results.add(f"{host}:{port} {method} {error!r}")
            connection.close()
        if done.wait(pause):
            return
        if pause > 1:
            connection.close()
cases = itertools.product(["node.shop.test", "python.shop.test"], [443, 1443], [0.05, 2])
threads = [threading.Thread(target=send, args=case) for case in cases]
for thread in threads: thread.start()
sys.stdin.read()
done.set()
for thread in threads: thread.join()
print("\n".join(sorted(results)))
"#;

/// Both servers answer with the address and the scheme of their client.
fn shop(version: u32) -> String {
    format!(
        r#"name: shop
x-server: &server
  image: orc/demo
  init: true
  volumes: ['/usr:/usr:ro', '/lib:/lib:ro', '/lib64:/lib64:ro']
  tmpfs: [/tmp]
  environment: {{VERSION: {version}}}
  x-probe: {{tcp: 80}}
  healthcheck: {{interval: 1m, start_period: 1m, start_interval: 100ms}}
  deploy: {{replicas: 3, update_config: {{monitor: 1ms}}}}
services:
  python:
    <<: *server
    command: [/usr/bin/python3, -m, gunicorn, --bind=0.0.0.0:80, --threads=4, --forwarded-allow-ips=*, --pythonpath=/app, app]
    configs: [{{source: app, target: /app/app.py}}]
    x-routes: [{{host: python.shop.test, certificate: site}}]
  node:
    <<: *server
    command:
      - /usr/bin/node
      - -e
      - |
        require("http").createServer((request, response) => request.resume().on("end", () =>
          response.end(request.headers["x-real-ip"] + " " + request.headers["x-forwarded-proto"]))).listen(80)
    x-routes: [{{host: node.shop.test, certificate: site}}]
configs:
  app:
    content: |
      def application(request, respond):
          request["wsgi.input"].read()
          respond("200 OK", [])
          return [(request["HTTP_X_REAL_IP"] + " " + request["wsgi.url_scheme"]).encode()]
secrets: {{site: {{external: true}}}}"#
    )
}

#[test]
#[ignore = "slow"]
fn no_request_through_haproxy_fails_during_an_update_and_a_drain() {
    skip::unless_installed(&["haproxy", "gunicorn", "node"]);
    let (cluster, outside) = site("routes-haproxy");
    let n1 = cluster.on(1);
    n1.run("route set --proxy-protocol 10.0.0.14 --trusted-proxies 10.0.0.24 --health-port 8081")
        .ok();
    n1.compose(&shop(1)).run("up -d --wait").ok();
    set_hosts(&outside, "127.0.0.1 node.shop.test python.shop.test");
    outside.shell("ip address add 10.0.0.24/32 dev lo").ok();
    outside
        .file("haproxy.cfg", HAPROXY)
        .file("client.py", CLIENT);
    let haproxy = spawn(
        &outside,
        "haproxy -f haproxy.cfg >haproxy.log 2>&1 & read _; kill $!",
    );
    let are_up = |expected: &str| {
        let script =
            "curl -s '127.0.0.1:8404/;csv' | grep -E ',n[0-9],.*,UP,.*L7OK' | cut -d, -f2 | xargs";
        eventually(expected, || outside.shell(script).stdout.trim() == expected);
    };
    are_up("n1 n2 n3 n1 n2 n3");

    let _alone = alone();
    let client = spawn(&outside, "/usr/bin/python3 client.py");
    n1.compose(&shop(2)).run("up -d --wait").ok();
    n1.run("node drain n3").ok();
    are_up("n1 n2 n1 n2");
    n1.run("node activate n3").ok();
    are_up("n1 n2 n3 n1 n2 n3");
    let expected = ["node", "python"].map(|name| {
        [1443, 443].map(|port| format!("{name}.shop.test:{port} 200 127.0.0.9 https\n"))
    });
    assert_eq!(output(client), expected.as_flattened().concat());
    output(haproxy);
}

#[test]
#[ignore = "downloads Traefik"]
fn a_websocket_works_behind_traefik() {
    let (machine, traefik) = (Machine::new("routes-traefik"), conda(&["traefik"]));
    needs_websockets(&machine);
    certify(&machine, "site", "DNS:chat.test");
    set_hosts(&machine, "127.0.0.1 chat.test");
    // Programs on the machine itself connect from the gateway of this subnet.
    let flags = "--subnet 172.29.0.0/24 --trusted-proxies 172.29.0.1";
    machine
        .run(&format!(
            "route set --http-port 8080 --https-port 8443 {flags}"
        ))
        .ok();
    machine.compose(&format!(
        "services:\n  chat: {ECHO}\n    x-routes: [chat.test]"
    ));
    machine.run("up -d --wait").ok();
    machine.file(
        "routers.yaml",
        "http:
  routers: {all: {rule: 'Host(`chat.test`)', service: orc, tls: {}}}
  services: {orc: {loadBalancer: {servers: [{url: 'http://127.0.0.1:8080'}]}}}
tls: {stores: {default: {defaultCertificate: {certFile: site.crt, keyFile: site.key}}}}",
    );
    let flags = "--entrypoints.https.address=127.0.0.1:9443 --providers.file.filename=routers.yaml";
    let quiet = "--global.checknewversion=false >traefik.log 2>&1";
    let script = format!(
        "{}/traefik {flags} {quiet} & read _; kill $!",
        traefik.display()
    );
    let traefik = spawn(&machine, &script);
    let page = "--cacert site.crt https://chat.test:9443";
    eventually("Traefik serves", || curl(&machine, page).ends_with("200"));
    expect(&machine, page, &["x-forwarded-proto: https"]);
    WebSocket::open(&machine, "wss://chat.test:9443/", "site.crt").survives("a message");
    output(traefik);
}
