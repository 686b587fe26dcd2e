//! Runs each client that connects to the outside against the same faults.

#![allow(clippy::print_stdout, reason = "the test runner captures the output")]

mod front;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use self::front::{Front, Mode, PROXY, RELAY, SERVERS};
use crate::routes::{Pebble, set_hosts};
use crate::support::{Machine, Outcome, Registry, eventually, eventually_some};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Client {
    Registry,
    Acme,
    Notifications,
    Loki,
    Syslog,
    Fluentd,
}

const CLIENTS: [Client; 6] = [
    Client::Registry,
    Client::Acme,
    Client::Notifications,
    Client::Loki,
    Client::Syslog,
    Client::Fluentd,
];

/// A fault, the address that the servers' name has during it, and what each client must say.
const FAULTS: [(&str, &str, Mode, &[&str]); 3] = [
    (
        "a refused connection",
        "127.0.0.3",
        Mode::Working,
        &["Connection refused"],
    ),
    (
        "a reset halfway",
        RELAY,
        Mode::ResetsHalfway,
        &["reset", "closed the connection"],
    ),
    ("a silent peer", RELAY, Mode::Silent, &["does not respond"]),
];

/// Each certificate order needs a new hostname.
const SITES: usize = 50;

/// Creates a company's authority and a certificate from it, both with the curve P-521.
const CERTIFY: &str = "key='-newkey ec -pkeyopt ec_paramgen_curve:P-521 -nodes'
openssl req -x509 $key -subj /CN=company -keyout ca.key -out ca.crt &&
openssl req -x509 $key -subj /CN=far -keyout far.key -out far.crt -CA ca.crt -CAkey ca.key \\
  -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:far.test &&
cat far.crt far.key >far.pem";

impl Client {
    /// The port at which its server speaks TLS.
    fn port(self) -> u16 {
        5000 + self as u16
    }

    fn backend(self) -> String {
        format!("127.0.0.1:{}", self.port() + 1000)
    }
}

struct Company<'a> {
    machine: &'a Machine,
    front: Front,
    /// For each client, the number of reads at its collector.
    reads: [Arc<AtomicUsize>; CLIENTS.len()],
    orders: Cell<usize>,
    uses_proxy: Cell<bool>,
}

impl<'a> Company<'a> {
    /// Starts the servers behind HAProxy, which ends TLS for all of them.
    fn start(machine: &'a Machine) -> Self {
        machine.shell(CERTIFY).ok();
        let reads = CLIENTS.map(|_| Arc::default());
        let mut config =
            "defaults\n timeout connect 5s\n timeout client 5m\n timeout server 5m\n".to_owned();
        for client in CLIENTS {
            let mut backend = client.backend();
            match client {
                Client::Registry => drop(Registry::new(machine, &backend)),
                Client::Acme => "127.0.0.1:14000 ssl verify none".clone_into(&mut backend),
                _ => collect(
                    machine.listen(&backend),
                    Arc::clone(&reads[client as usize]),
                ),
            }
            let port = client.port();
            config += &format!(
                "listen {client:?}\n bind {SERVERS}:{port} ssl crt far.pem\n server a {backend}\n"
            );
        }
        machine
            .file("haproxy.cfg", &config)
            .shell("haproxy -D -f haproxy.cfg")
            .ok();
        Self {
            machine,
            front: Front::start(machine, CLIENTS.into_iter().map(Client::port)),
            reads,
            orders: Cell::new(0),
            uses_proxy: Cell::new(false),
        }
    }

    fn orc(&self, line: &str) -> Outcome {
        let proxy = self
            .uses_proxy
            .get()
            .then(|| format!("HTTPS_PROXY=http://{PROXY}"));
        let program = self.machine.orc_path();
        self.machine
            .shell(&format!("{} {program} {line}", proxy.unwrap_or_default()))
    }

    /// Gives the servers' name an address, and breaks the open connections.
    fn change(&self, address: &str, mode: Mode) {
        let sites =
            String::from_iter((1..=SITES).map(|number| format!("127.0.0.1 site{number}.test\n")));
        self.machine.file(
            "hosts",
            &format!("127.0.0.1 localhost\n{address} far.test\n{sites}"),
        );
        self.front.set(mode);
    }

    fn start_logging(&self) {
        let [loki, syslog, fluentd] =
            [Client::Loki, Client::Syslog, Client::Fluentd].map(Client::port);
        let proxy = self
            .uses_proxy
            .get()
            .then(|| format!("loki-proxy-url: 'http://{PROXY}'"));
        let mut file = "services:\n".to_owned();
        for (driver, options) in [
            (
                "loki",
                format!(
                    "loki-url: 'https://far.test:{loki}/push', {}",
                    proxy.unwrap_or_default()
                ),
            ),
            (
                "syslog",
                format!("syslog-address: 'tcp+tls://far.test:{syslog}'"),
            ),
            (
                "fluentd",
                format!("fluentd-address: 'tls://far.test:{fluentd}'"),
            ),
        ] {
            let logging = format!("{{driver: {driver}, options: {{{options}}}}}");
            file += &format!(
                "  {driver}: {{image: orc/demo, command: demo count 500, logging: {logging}}}\n"
            );
        }
        self.machine.compose(&file);
        self.orc("up -d").ok();
    }

    /// Lets a client do its job once. An error has the text that the user sees.
    fn attempt(&self, client: Client) -> Result<(), String> {
        let port = client.port();
        let (is_success, outcome) = match client {
            Client::Acme => return self.order_certificate(),
            Client::Registry => {
                let pull = self.orc(&format!("image pull far.test:{port}/hello:1"));
                (pull.code == 0, pull)
            }
            Client::Notifications => {
                let add = self.orc(&format!("notify add https://far.test:{port}/hook"));
                (add.code == 0 && !add.stderr.contains("warning"), add)
            }
            Client::Loki | Client::Syslog | Client::Fluentd => {
                let reads = || self.reads[client as usize].load(Ordering::SeqCst);
                let before = reads();
                return eventually_some("lines arrive, or a problem is reported", || {
                    let why = self.orc(&format!("why {client:?}").to_lowercase()).stdout;
                    match why.contains("cannot send") {
                        true => Some(Err(why)),
                        false => (reads() > before).then_some(Ok(())),
                    }
                });
            }
        };
        is_success
            .then_some(())
            .ok_or(outcome.stdout + &outcome.stderr)
    }

    fn order_certificate(&self) -> Result<(), String> {
        self.orders.update(|count| count + 1);
        let host = format!("site{}.test", self.orders.get());
        let file = format!(
            "services: {{web: {{image: orc/demo, command: demo serve, x-routes: [{host}]}}}}"
        );
        self.machine.file("site.yaml", &file);
        self.orc("-p site -f site.yaml up -d --wait").ok();
        eventually_some("the order ends", || {
            let routes = self.orc("route ls --format json").json();
            let route = routes.iter().find(|route| route["Host"] == host)?;
            if route["Certificate"].as_str()?.ends_with("left") {
                return Some(Ok(()));
            }
            let problem = route["Problem"].as_str().filter(|text| !text.is_empty());
            problem.map(|text| Err(text.to_owned()))
        })
    }

    fn all_work(&self, when: &str) {
        for client in CLIENTS {
            eventually(&format!("{client:?} works {when}"), || {
                self.attempt(client)
                    .inspect_err(|text| println!("{text}"))
                    .is_ok()
            });
        }
    }

    fn all_report(&self, fault: &str, causes: &[&str]) {
        for client in CLIENTS {
            let text = eventually_some(&format!("{client:?} names {fault}"), || {
                let text = self
                    .attempt(client)
                    .inspect_err(|text| println!("{text}"))
                    .err()?;
                causes
                    .iter()
                    .any(|cause| text.contains(cause))
                    .then_some(text)
            });
            let may_be_insecure = client == Client::Registry && fault == "a private CA";
            assert_eq!(
                text.contains("insecure-registries"),
                may_be_insecure,
                "{text}"
            );
        }
    }
}

/// Counts the reads of all connections, and accepts each HTTP request. Its threads stop with the test process.
fn collect(listener: TcpListener, reads: Arc<AtomicUsize>) {
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let reads = reads.clone();
            std::thread::spawn(move || {
                let mut buffer = vec![0; 1 << 20];
                while let Ok(1..) = stream.read(&mut buffer) {
                    reads.fetch_add(1, Ordering::SeqCst);
                    if buffer.starts_with(b"POST ") {
                        let _ = stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n");
                    }
                }
            });
        }
    });
}

#[test]
#[ignore = "slow: waits for the default timeouts"]
fn each_client_names_each_fault_and_recovers_from_it() {
    let machine = Machine::new("outgoing");
    machine.own_etc("mkdir -p etc/ssl/certs");
    set_hosts(&machine, "");
    let _pebble = Pebble::start(&machine, "127.0.0.1", ("127.0.0.1", 80), 86_400);
    let company = Company::start(&machine);
    company.change(RELAY, Mode::Working);
    let directory = format!("https://far.test:{}/dir", Client::Acme.port());
    company
        .orc(&format!("route set --acme-directory {directory}"))
        .ok();
    company.start_logging();

    company.all_report("a private CA", &["unknown certificate authority"]);
    machine.shell("cp ca.crt etc/ssl/certs/company.pem").ok();
    company.all_work("with a trusted private CA");

    for (fault, address, mode, causes) in FAULTS {
        company.change(address, mode);
        company.all_report(fault, causes);
        company.change(RELAY, Mode::Working);
        company.all_work(&format!("after {fault}"));
    }

    company.change(&SERVERS.to_string(), Mode::Silent);
    company.all_work("at a changed address");

    company.uses_proxy.set(true);
    machine.kill_engine();
    company.start_logging();
    company.all_work("with a proxy");
    // As in Docker, syslog and Fluentd ignore the proxy.
    let proxied = [
        Client::Registry,
        Client::Acme,
        Client::Notifications,
        Client::Loki,
    ];
    assert_eq!(
        company.front.tunneled_ports(),
        BTreeSet::from(proxied.map(Client::port))
    );
    company.orc("-p site down").ok();
    company.orc("down -v -t 1").ok();
}
