//! Certificates from Pebble, an ACME authority for tests.

use std::process::Child;

use serde_json::{Value, json};

use super::clients::{Wrk, spawn};
use super::{WEB, certify, curl, expect, route, set_hosts};
use crate::support::{Cluster, Machine, Receiver, alone, eventually, eventually_some};

/// The authority with its own DNS server. Both end with their machine.
pub(crate) struct Pebble<'a> {
    machine: &'a Machine,
    _servers: Child,
}

impl<'a> Pebble<'a> {
    /// Starts an authority at an address. All names lead it to `target`, where it asks for proofs on `port`.
    pub(crate) fn start(
        machine: &'a Machine,
        address: &str,
        (target, port): (&str, u16),
        seconds: u32,
    ) -> Self {
        Self::with_settings(machine, address, (target, port), seconds, json!({}))
    }

    /// `more` has further settings of Pebble, and under `resolver` the address of another DNS server.
    fn with_settings(
        machine: &'a Machine,
        address: &str,
        (target, port): (&str, u16),
        seconds: u32,
        more: Value,
    ) -> Self {
        skip::unless_installed(&["pebble", "pebble-challtestsrv"]);
        certify(machine, "pebble", &format!("IP:{address}"));
        let mut settings = json!({"pebble": {
            "listenAddress": format!("{address}:14000"), "managementListenAddress": format!("{address}:15000"),
            "certificate": "pebble.crt", "privateKey": "pebble.key",
            "httpPort": port, "tlsPort": 1, "certificateValidityPeriod": seconds,
            // Later versions take the period from here.
            "profiles": {"default": {"validityPeriod": seconds}},
        }});
        for (name, value) in more.as_object().into_iter().flatten() {
            settings["pebble"][name] = value.clone();
        }
        machine.file("pebble.json", &settings.to_string());
        let resolver = more["resolver"].as_str().unwrap_or("127.0.0.1:8053");
        let unused = "-http01 '' -https01 '' -tlsalpn01 '' -defaultIPv6 ''";
        // Pebble would reject nonces at random, and three rejections in a row fail an order.
        let script = format!(
            "pebble-challtestsrv -dns01 127.0.0.1:8053 -management 127.0.0.1:8055 {unused} -defaultIPv4 {target} >dns.log 2>&1 &
            PEBBLE_VA_NOSLEEP=1 PEBBLE_AUTHZREUSE=0 PEBBLE_WFE_NONCEREJECT=0 pebble -config pebble.json -dnsserver {resolver} >pebble.log 2>&1"
        );
        let _servers = spawn(machine, &script);
        let ready = format!(
            "curl -fs --cacert pebble.crt https://{address}:15000/roots/0 -o root.crt && curl -s 127.0.0.1:8055"
        );
        eventually("the authority answers", || machine.shell(&ready).code == 0);
        Self { machine, _servers }
    }

    pub(crate) fn flags(&self, address: &str) -> String {
        let roots = self.machine.work().join("pebble.crt");
        format!(
            "--acme-directory https://{address}:14000/dir --acme-ca {}",
            roots.display()
        )
    }

    pub(crate) fn count(&self, text: &str) -> usize {
        let log = std::fs::read_to_string(self.machine.work().join("pebble.log")).expect("a log");
        log.matches(text).count()
    }
}

fn file(hosts: &str) -> String {
    format!(
        "name: shop\nservices:\n  web: {WEB}\n    deploy: {{replicas: 2}}\n    x-routes: [{hosts}]"
    )
}

#[test]
#[ignore = "slow: runs alone, because it limits a time"]
fn three_nodes_share_one_certificate_and_renew_it_under_load_without_their_leader() {
    let mut cluster = Cluster::machines("acme-cluster", 4);
    let outside = cluster.take_last();
    (1..=3).for_each(|node| set_hosts(cluster.on(node), "10.0.0.11 shop.test"));
    cluster.create_with_managers(3, 0);
    let leader = cluster.leader(1);
    let (number, other) = (leader % 3 + 1, cluster.on(leader % 3 + 1));
    let pebble = Pebble::start(
        &outside,
        "10.0.0.14",
        (&format!("10.0.0.1{number}"), 80),
        30,
    );
    set_hosts(&outside, &format!("10.0.0.1{number} shop.test"));
    other
        .run(&format!("route set {}", pebble.flags("10.0.0.14")))
        .ok();
    let _alone = alone();
    other
        .compose(&file("shop.test"))
        .run("up -d --wait")
        .exits(0)
        .says("https://shop.test")
        .never_says("warning");
    let serial = |node: usize| {
        let connect = format!(
            "-connect 10.0.0.1{node}:443 -servername shop.test -CAfile root.crt -verify_return_error"
        );
        outside
            .shell(&format!(
                "openssl s_client {connect} 2>/dev/null | openssl x509 -noout -serial"
            ))
            .stdout
    };
    let first = serial(leader);
    assert!(first.starts_with("serial="), "{first}");
    for node in 1..=3 {
        assert_eq!(serial(node), first);
        expect(
            &outside,
            &format!("--cacert root.crt --resolve shop.test:443:10.0.0.1{node} https://shop.test"),
            &["hello from"],
        );
    }
    assert_eq!(pebble.count("Issued certificate"), 1);

    let wrk = Wrk::start(&outside, "https://shop.test/");
    cluster.on(leader).kill_engine();
    let second = eventually_some("the new leader renews it", || {
        let now = serial(number);
        assert!(now.starts_with("serial="), "it has expired");
        (now != first).then_some(now)
    });
    cluster.on(leader).run("ls");
    eventually("all nodes serve the new one", || {
        (1..=3).all(|node| serial(node) == second)
    });
    wrk.has_no_failures();
    assert_eq!(pebble.count("Issued certificate"), 2);
    assert_eq!(pebble.count("accounts in memory"), 1);
}

#[test]
#[ignore = "slow"]
fn failures_name_their_cause_and_a_certificate_outlives_its_stack() {
    let machine = Machine::new("acme-failures");
    set_hosts(&machine, "");
    let pebble = Pebble::start(&machine, "127.0.0.1", ("127.0.0.1", 81), 86_400);
    let receiver = Receiver::new(machine.listen("127.0.0.1:7000"), 0);
    machine
        .run("notify add --no-test http://127.0.0.1:7000/")
        .ok();
    machine
        .run(&format!("route set {}", pebble.flags("127.0.0.1")))
        .ok();
    let up = machine
        .compose(&file("shop.test, '*.shop.test'"))
        .run("up -d --wait");
    up.exits(0)
        .says("the name does not resolve")
        .says("a wildcard certificate needs a DNS challenge");
    expect(
        &machine,
        "-k --resolve other.test:443:127.0.0.1 https://other.test",
        &["000"],
    );
    assert_eq!(pebble.count("POST"), 0);

    machine
        .shell("echo '127.0.0.1 shop.test\n2001:db8::1 shop.test' >>hosts")
        .ok();
    let problem = || {
        route(&machine, "shop.test")["Problem"]
            .as_str()
            .unwrap_or_default()
            .to_owned()
    };
    eventually("the order fails", || {
        problem().contains("cannot reach port 80")
    });
    machine
        .run("why")
        .says("AAAA record 2001:db8::1")
        .says("the next try is in");
    assert!(
        receiver
            .gets(&["certificate_failing shop.test"])
            .contains("cannot reach port 80")
    );
    machine.run("route set --http-port 81").ok();
    eventually("the user's change allows an order", || {
        route(&machine, "shop.test")["Certificate"] == "23h left"
    });
    expect(
        &machine,
        "--cacert root.crt --resolve shop.test:443:127.0.0.1 https://shop.test",
        &["hello from"],
    );
    receiver.gets(&["certificate_issued shop.test"]);

    machine.run("down").ok();
    machine.run("up -d --wait").ok();
    expect(
        &machine,
        "--cacert root.crt --resolve shop.test:443:127.0.0.1 https://shop.test",
        &["hello from"],
    );
    assert_eq!(pebble.count("Added order"), 2);
}

#[test]
fn a_program_of_the_user_proves_a_wildcard_and_retries_keep_the_rate_limit() {
    let machine = Machine::new("acme-dns");
    let pebble = Pebble::start(&machine, "127.0.0.1", ("127.0.0.1", 80), 86_400);
    let program = r#"#!/bin/sh
cd "$(dirname "$0")"
echo "$1 $2" >>calls
case $1$2 in
present*broken*) echo canary >&2; exit 3 ;;
present*) action=set-txt ;;
*) action=clear-txt ;;
esac
curl -fs -d "{\"host\": \"$2\", \"value\": \"$3\"}" "127.0.0.1:8055/$action""#;
    machine.file("dns", program).shell("chmod +x dns").ok();
    let flags = format!(
        "{} --dns-program {}",
        pebble.flags("127.0.0.1"),
        machine.work().join("dns").display()
    );
    machine.run(&format!("route set {flags}")).ok();
    let up = machine
        .compose(&file("'*.shop.test', broken.test"))
        .run("up -d --wait");
    up.exits(0)
        .says("broken.test: no certificate: cannot set the DNS record")
        .never_says("canary");
    expect(
        &machine,
        "--cacert root.crt --resolve a.shop.test:443:127.0.0.1 https://a.shop.test",
        &["hello from"],
    );
    let calls = |text: &str| machine.shell("cat calls").stdout.matches(text).count();
    eventually("the record is removed", || {
        calls("cleanup _acme-challenge.shop.test.\n") == 1
    });

    machine.kill_engine();
    machine.run("route ls").says("the next try is in");
    for attempts in 1..4 {
        eventually("the attempt ends", || {
            calls("cleanup _acme-challenge.broken") == attempts
        });
        machine.run("route retry").ok();
    }
    eventually("the fourth attempt ends", || {
        calls("cleanup _acme-challenge.broken") == 4
    });
    machine.run("route retry").ok();
    machine.run("route ls").says("the next try is in 5");
    assert_eq!(pebble.count("Issued certificate"), 1);
    assert!(
        curl(
            &machine,
            "-k --resolve broken.test:443:127.0.0.1 https://broken.test"
        )
        .starts_with("000")
    );
}

#[test]
fn an_authority_that_requires_an_external_account_gets_its_key_from_a_secret() {
    let machine = Machine::new("acme-eab");
    set_hosts(&machine, "127.0.0.1 shop.test");
    let key = "A-_z".repeat(11);
    let more = json!({"externalAccountBindingRequired": true, "externalAccountMACKeys": {"customer": key}});
    let pebble = Pebble::with_settings(&machine, "127.0.0.1", ("127.0.0.1", 80), 86_400, more);
    machine
        .run(&format!("route set {}", pebble.flags("127.0.0.1")))
        .ok();
    machine
        .compose(&file("shop.test"))
        .run("up -d --wait")
        .says("requires external account binding");

    machine
        .file("key", &format!("{key}\n"))
        .run("secret create eab key")
        .ok();
    machine.run("route set --acme-eab-key-id customer").exits(1);
    machine
        .run("route set --acme-eab-key-id customer --acme-eab-secret eab")
        .never_says(&key)
        .ok();
    eventually("the certificate arrives", || {
        curl(&machine, "--cacert root.crt https://shop.test").contains("hello from")
    });
}

#[test]
#[ignore = "slow"]
fn the_example_program_proves_a_domain_and_its_wildcard_at_a_real_dns_server() {
    skip::unless_installed(&["knotd", "nsupdate", "dig"]);
    let machine = Machine::new("acme-rfc2136");
    let (work, secret) = (machine.work().display().to_string(), "AAAA".repeat(8));
    machine.file(
        "zone",
        "@ 60 SOA ns admin 1 60 60 60 60\n@ 60 NS ns\nns 60 A 127.0.0.1\n",
    );
    machine.file(
        "key",
        &format!("key \"acme\" {{ algorithm hmac-sha256; secret \"{secret}\"; }};\n"),
    );
    machine.file(
        "knot.conf",
        &format!(
            "server:\n  rundir: {work}\n  listen: 127.0.0.1@5300
database:\n  storage: {work}
key:\n  - id: acme\n    algorithm: hmac-sha256\n    secret: {secret}
acl:\n  - id: acme\n    key: acme\n    action: update
zone:\n  - domain: shop.test\n    file: {work}/zone\n    acl: acme\n"
        ),
    );
    let knot = spawn(
        &machine,
        "knotd -c knot.conf >knot.log 2>&1 & read _; kill $!",
    );
    let records = |question: &str| {
        machine
            .shell(&format!("dig +short -p 5300 @127.0.0.1 {question}"))
            .stdout
    };
    eventually("the DNS server answers", || {
        records("A ns.shop.test") == "127.0.0.1\n"
    });
    let program = include_str!("../../../examples/acme-dns/rfc2136.sh")
        .replace("ns1.example.org", "127.0.0.1")
        .replace("ns2.example.org", "127.0.0.1")
        .replace("port=53", "port=5300")
        .replace("/etc/orc/acme.key", &format!("{work}/key"));
    machine.file("dns", &program).shell("chmod +x dns").ok();
    let more = json!({"resolver": "127.0.0.1:5300"});
    let pebble = Pebble::with_settings(&machine, "127.0.0.1", ("127.0.0.1", 80), 86_400, more);
    let flags = pebble.flags("127.0.0.1");
    machine
        .run(&format!("route set {flags} --dns-program {work}/dns"))
        .ok();

    machine.compose(&file("shop.test, '*.shop.test', api.shop.test"));
    machine.run("up -d --wait").never_says("warning").ok();
    for host in ["shop.test", "api.shop.test"] {
        let arguments = format!("--cacert root.crt --resolve {host}:443:127.0.0.1 https://{host}");
        expect(&machine, &arguments, &["hello from"]);
    }
    assert_eq!(pebble.count("Issued certificate"), 2);
    eventually("the records are removed", || {
        records("TXT _acme-challenge.shop.test").is_empty()
    });
    super::clients::output(knot);
}

#[test]
fn a_profile_that_the_authority_does_not_offer_is_not_ordered() {
    let machine = Machine::new("acme-profile");
    set_hosts(&machine, "127.0.0.1 shop.test");
    let pebble = Pebble::start(&machine, "127.0.0.1", ("127.0.0.1", 80), 86_400);
    let flags = pebble.flags("127.0.0.1");
    machine
        .run(&format!("route set {flags} --acme-profile shortlive"))
        .ok();
    let up = machine.compose(&file("shop.test")).run("up -d --wait");
    up.exits(0).says("has no profile `shortlive`");
    assert_eq!(pebble.count("Added order"), 0);
}
