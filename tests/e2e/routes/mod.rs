//! Routes by host name, with real clients and a real authority. The crate `proxy` tests the details of HTTP.

mod certificates;
mod clients;
mod cluster;
mod dashboard;
mod load_balancers;
mod maintenance;
mod one_machine;
mod options;
mod webhooks;

use serde_json::Value;

pub(crate) use self::certificates::Pebble;
use crate::support::Machine;

/// A service that repeats each WebSocket message, and answers other requests with their path and headers.
const ECHO: &str = r#"
    image: orc/demo
    init: true
    volumes: ['/usr:/usr:ro', '/lib:/lib:ro', '/lib64:/lib64:ro']
    x-probe: {tcp: 80}
    healthcheck: {interval: 1m, start_period: 1m, start_interval: 100ms}
    command:
      - /usr/bin/python3
      - -c
      - |
        import asyncio, os, websockets
        from http import HTTPStatus as Status
        async def page(path, headers):
            if path == "/verify" and os.path.exists("/revoked"):
                return (Status.UNAUTHORIZED, {}, b"")
            if path == "/verify":
                return (Status.OK, {"Remote-User": "reader"}, b"") if "Cookie" in headers else (Status.FOUND, {"Location": "/login"}, b"")
            return None if "Upgrade" in headers else (Status.OK, {}, f"{path}\n{headers}".encode())
        async def echo(socket):
            async for message in socket:
                await socket.send(message)
        async def main():
            await (await websockets.serve(echo, "", 80, process_request=page)).wait_closed()
        asyncio.run(main())"#;

const WEB: &str = "
    image: orc/demo
    command: demo serve
    restart: always
    x-probe: {http: 80/healthz}
    healthcheck: {interval: 1m, start_period: 1m, start_interval: 50ms}";

fn needs_websockets(machine: &Machine) {
    if machine
        .shell("/usr/bin/python3 -c 'import websockets'")
        .code
        != 0
    {
        skip::needs("the package `python3-websockets`");
    }
}

/// Returns the headers and the body of a response, and then its status or curl's error.
fn curl(machine: &Machine, arguments: &str) -> String {
    let answer = machine.shell(&format!(
        "curl -sSi --max-time 20 -w '%{{http_code}}' {arguments}"
    ));
    format!("{}{}", answer.stdout, answer.stderr)
}

/// Checks a response for some texts. A text that begins with `!` must be missing.
#[track_caller]
fn expect(machine: &Machine, arguments: &str, texts: &[&str]) {
    let answer = curl(machine, arguments).to_lowercase();
    for text in texts.iter().map(|text| text.to_lowercase()) {
        let is_missing = text.starts_with('!');
        assert_ne!(
            answer.contains(text.trim_start_matches('!')),
            is_missing,
            "`{text}` in the answer to {arguments}: {answer}"
        );
    }
}

/// Writes a self-signed certificate to `NAME.crt`, and the same with its key to `NAME.pem`.
pub(crate) fn certify(machine: &Machine, name: &str, subjects: &str) {
    certify_for_days(machine, name, subjects, 9);
}

pub(crate) fn certify_for_days(machine: &Machine, name: &str, subjects: &str, days: u32) {
    let key =
        "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -addext basicConstraints=CA:FALSE";
    let files = format!(
        "-subj /CN={name} -addext 'subjectAltName={subjects}' -keyout {name}.key -out {name}.crt"
    );
    machine
        .shell(&format!(
            "openssl req -x509 -days {days} {key} {files} && cat {name}.crt {name}.key >{name}.pem"
        ))
        .ok();
}

/// Gives a machine these lines as `/etc/hosts`. The file `hosts` changes them later.
pub(crate) fn set_hosts(machine: &Machine, lines: &str) {
    machine.file("hosts", &format!("127.0.0.1 localhost\n{lines}\n"));
    machine.shell("mount --bind hosts /etc/hosts").ok();
}

fn route(machine: &Machine, host: &str) -> Value {
    let mut all = machine.run("route ls --format json").json().into_iter();
    all.find(|route| route["Host"] == host).unwrap_or_default()
}
