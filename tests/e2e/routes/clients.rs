//! Real clients that keep sending while something happens to a route.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdout, Stdio};

use crate::support::{Machine, conda};

const HEALTH_PROTO: &str = r#"syntax = "proto3"; package grpc.health.v1;
service Health { rpc Check(Question) returns (Answer); }
message Question {}
message Answer { int32 status = 1; }"#;

/// Starts a script, which ends with its machine at the latest.
pub(super) fn spawn(machine: &Machine, script: &str) -> Child {
    let mut shell = machine.command(Path::new("sh"));
    shell
        .args(["-c", script])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    shell.spawn().expect("a shell starts")
}

pub(super) fn output(child: Child) -> String {
    String::from_utf8_lossy(&child.wait_with_output().expect("it ends").stdout).into_owned()
}

/// `wrk` with four connections, which pause between their requests.
pub(super) struct Wrk(Child);

impl Wrk {
    pub(super) fn start(machine: &Machine, url: &str) -> Self {
        skip::unless_installed(&["wrk"]);
        machine.file("pause.lua", "function delay() return 25 end");
        // The end of the input ends it.
        let wrk = format!("wrk -t1 -c4 -d10m --timeout 1m -s pause.lua {url}");
        Self(spawn(
            machine,
            &format!("{wrk} & read _; kill -INT $!; wait"),
        ))
    }

    #[track_caller]
    pub(super) fn has_no_failures(self) {
        let report = output(self.0);
        let count = report.lines().find_map(|line| {
            line.trim()
                .split_once(" requests in")?
                .0
                .parse::<u32>()
                .ok()
        });
        assert!(
            count > Some(20) && !report.contains("errors") && !report.contains("Non-2xx"),
            "{report}"
        );
    }
}

/// A loop of `grpcurl` calls.
pub(super) struct Grpcurl(Child);

impl Grpcurl {
    pub(super) fn start(machine: &Machine, address: &str, authority: &str) -> Self {
        let program = conda(&["grpcurl"]).join("grpcurl");
        machine.file("health.proto", HEALTH_PROTO);
        let call = format!(
            "{} -cacert {authority} -proto health.proto {address} grpc.health.v1.Health/Check",
            program.display()
        );
        let calls =
            format!("until [ -e called ]; do {call} >>calls 2>&1 || echo failed >>calls; done");
        Self(spawn(
            machine,
            &format!("{calls} & read _; touch called; wait; sort -u calls"),
        ))
    }

    #[track_caller]
    pub(super) fn has_no_failures(self) {
        assert_eq!(
            String::from_iter(output(self.0).split_whitespace()),
            r#""status":1{}"#
        );
    }
}

/// An open WebSocket.
pub(super) struct WebSocket(Child, BufReader<ChildStdout>);

impl WebSocket {
    pub(super) fn open(machine: &Machine, url: &str, authority: &str) -> Self {
        let program = "import asyncio, sys, websockets
async def main():
    async with websockets.connect(sys.argv[1], ping_interval=None) as socket:
        while line := await asyncio.to_thread(sys.stdin.readline):
            await socket.send(line)
            print(await socket.recv(), end=\"\", flush=True)
asyncio.run(main())";
        let mut child = spawn(
            machine,
            &format!("SSL_CERT_FILE={authority} exec /usr/bin/python3 -c '{program}' {url}"),
        );
        let answers = BufReader::new(child.stdout.take().expect("a pipe"));
        let mut socket = Self(child, answers);
        socket.survives("its opening");
        socket
    }

    #[track_caller]
    pub(super) fn survives(&mut self, event: &str) {
        let mut answer = String::new();
        writeln!(self.0.stdin.as_ref().expect("a pipe"), "{event}").expect(event);
        self.1.read_line(&mut answer).expect(event);
        assert_eq!(answer.trim_end(), event);
    }
}

impl Drop for WebSocket {
    fn drop(&mut self) {
        let _ = self.0.wait();
    }
}
