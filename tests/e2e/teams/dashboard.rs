//! The shared dashboard in real browsers, behind the reverse proxy.

use super::{add_user, entries};
use crate::remote::Site;
use crate::routes::certify;
use crate::support::{Browser, Machine, eventually};

const URL: &str = "https://ops.example.org";

/// Runs `shop`, and `blog`, whose pages are on a sibling subdomain of the dashboard.
fn start_stacks(server: &Machine) {
    certify(server, "cert", "DNS:*.example.org");
    server.run("secret create certificate cert.pem").ok();
    let name = server.shell("hostname").ok().to_owned();
    let base = format!(
        "image: orc/demo, stop_grace_period: 0s, deploy: {{placement: {{constraints: [node.hostname == {name}]}}}}"
    );
    let route = "x-routes: [{host: blog.example.org, port: 80, certificate: certificate}]";
    let secrets = "secrets: {certificate: {external: true}}";
    for file in [
        format!("name: shop\nservices: {{web: {{{base}, command: demo sleep 1001}}}}"),
        format!(
            "name: blog\nservices: {{web: {{{base}, command: demo serve, {route}}}}}\n{secrets}"
        ),
    ] {
        server.compose(&file).run("up -d --wait").ok();
    }
}

/// Starts a browser for which all of `example.org` is one node.
fn browser(machine: &Machine, node: usize) -> Browser<'_> {
    let hosts = format!("--host-resolver-rules=MAP *.example.org 10.0.0.1{node}");
    Browser::with_flags(machine, &[&hosts, "--ignore-certificate-errors"])
}

#[test]
#[ignore = "downloads an SSH server"]
fn each_user_of_the_shared_dashboard_gets_exactly_their_role() {
    let site = Site::with_managers("shared-dashboard");
    let leader = site.cluster.leader(1);
    let node = leader % 3 + 1;
    let server = site.cluster.on(node);
    start_stacks(server);
    add_user(&site, "alice", "operate shop");
    add_user(&site, "bob", "read blog");
    let link = |user: &str| site.run_at(&format!("{user}-n{node}"), "ui login");
    link("alice").exits(1).says("ui enable HOST");
    server
        .run("ui enable ops.example.org --certificate certificate")
        .exits(0)
        .says(URL);
    let (alice, bob) = (browser(&site.laptop, node), browser(server, node));
    alice.open(URL);
    alice.shows("main", "Run orc ui login");

    let used = link("alice").ok().to_owned();
    alice.open(&used);
    alice.shows("#user", "alice");
    bob.open(&used);
    bob.shows("#reason", "already used");
    bob.open(link("bob").ok());
    for (browser, own, other) in [(&alice, "shop", "blog"), (&bob, "blog", "shop")] {
        browser.shows("#stacks", own);
        assert!(!browser.text("body").contains(other));
        assert_eq!(browser.eval("document.cookie"), "");
        browser.open(&format!("{URL}/stacks/{other}"));
        browser.shows("h1", &format!("There is no stack {other}"));
        browser.open(&format!("{URL}/stacks/{own}"));
        browser.shows("[data-service=web]", "1 of 1");
    }
    alice.perform("Restart web", "web has restarted");
    assert_eq!(bob.text("main button[aria-label]"), "");
    let stop = |stack: &str| {
        format!(
            "fetch('{URL}/actions', {{method: 'POST', mode: 'no-cors', credentials: 'include', \
            body: new URLSearchParams('action=stop&name=web&stack={stack}')}}).then(answer => answer.text(), () => '')"
        )
    };
    let planned_stop = "fetch('/plan', {method: 'POST', body: 'action=stop&name=web&stack=blog'}).then(answer => answer.json())\
        .then(({digest}) => fetch('/actions', {method: 'POST', body: `action=stop&name=web&stack=blog&plan=${digest}`})).then(answer => answer.text())";
    assert!(
        bob.eval(planned_stop)
            .to_string()
            .contains("needs the role `operate`")
    );

    // The browser sends Alice's cookie with these requests, because a sibling subdomain is the same site.
    let running = server.pids_of("demo sleep 1001");
    alice.open("https://blog.example.org");
    alice.eval(&stop("shop"));
    alice.eval(&format!(
        "(document.body.innerHTML = '<form method=post action={URL}/actions><input name=action value=stop-stack>\
         <input name=stack value=shop></form>', document.forms[0].submit())"
    ));
    alice.shows("body", "The request comes from another site");
    assert_eq!(server.pids_of("demo sleep 1001"), running);

    alice.open(&format!("{URL}/audit"));
    alice.shows("#audit", "alice restart shop web accepted");
    assert!(!alice.text("#audit").contains("blog"));
    site.cluster.cut(leader);
    eventually("another manager leads", || {
        site.cluster.leader(node) != leader
    });
    eventually("the proxy no longer uses the lost manager", || {
        let nodes = server.run("node ls --format json").json();
        nodes.iter().any(|node| node["Status"] != "Ready")
    });
    eventually("the session works with the new leader", || {
        alice.open(&format!("{URL}/stacks/shop"));
        alice.text("[data-service=web]").contains("1 of 1")
    });
    alice.perform("Stop web", "web has stopped");
    alice.has_no_errors();

    server.run("access revoke bob").ok();
    bob.shows("main", "Sign in");
    alice.click("#sign-out");
    alice.shows("main", "Sign in");
    let log = entries(&server.run("access log --format json"));
    for entry in [
        "alice sign in  accepted",
        "alice stop shop accepted",
        "bob stop blog refused",
    ] {
        assert!(log.iter().any(|found| found == entry), "{entry}: {log:#?}");
    }
}

#[test]
#[ignore = "slow"]
fn a_new_login_ends_the_old_session_and_an_idle_page_writes_no_audit_entries() {
    let server = Machine::new("dashboard-sessions");
    start_stacks(&server);
    server
        .run("ui enable ops.example.org --certificate certificate")
        .ok();
    server.run("access grant alice operate blog").ok();
    let hosts = "--host-resolver-rules=MAP *.example.org 127.0.0.1";
    let browser = Browser::with_flags(&server, &[hosts, "--ignore-certificate-errors"]);
    let link = || server.run("ui login --as alice").ok().to_owned();
    browser.open(&link());
    browser.shows("#user", "alice");
    browser.open(&format!("{URL}/routes"));
    browser.shows("#routes [data-label=Certificate]", "d left");
    browser.open(&format!("{URL}/stacks/blog"));
    browser.shows("[data-action=maintenance-on]", "Start maintenance");

    let log = || server.run("access log --format json").ok().to_owned();
    let before = log();
    let own =
        ["", "/volumes", "/backups?service=web", "/audit"].map(|page| format!("stacks/blog{page}"));
    let other = ["", "/logs", "/volumes", "/backups?service=web", "/audit"]
        .map(|page| format!("stacks/shop{page}"));
    for page in own
        .iter()
        .chain(&other)
        .map(String::as_str)
        .chain(["", "nodes", "volumes"])
    {
        browser.open(&format!("{URL}/{page}"));
        // The second heartbeat comes after several rounds of the page's requests.
        browser.eval(
            "new Promise(end => { let count = 0; const url = new URL(location); url.searchParams.set('live', ''); \
             new EventSource(url).addEventListener('heartbeat', () => ++count == 2 && end(0)); })",
        );
        assert_eq!(log(), before, "/{page}");
    }

    // This stream keeps the first session, like a page in another tab.
    browser.eval("new Promise(end => (window.first = new EventSource('/?live')).addEventListener('content', () => end(0)))");
    browser.eval("first.addEventListener('error', () => (window.hasEnded = true))");
    let token = link().split_once('#').expect("a token").1.to_owned();
    let login = format!(
        "fetch('/login', {{method: 'POST', body: 'token={token}'}}).then(answer => answer.ok)"
    );
    assert_eq!(browser.eval(&login), true);
    let log = entries(&server.run("access log --format json"));
    assert!(
        log.iter().any(|entry| entry == "alice sign out  accepted"),
        "{log:#?}"
    );
    eventually("the first session's stream ends", || {
        browser.eval("window.hasEnded ?? !window.first") == true
    });
    browser.open(URL);
    browser.shows("#user", "alice");
}
