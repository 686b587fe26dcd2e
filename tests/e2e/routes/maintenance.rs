//! Maintenance mode, error pages, and services that were stopped on purpose.

use super::{Pebble, WEB, curl, expect, route, set_hosts};
use crate::support::{Browser, Cluster, Dashboard, GitServer, Machine, eventually};

const SHOP: &str = "shop.localhost:8080";
const PAGE: &str = "x-error-page: page\nconfigs: {page: {file: page.html}}";

fn machine(name: &str) -> Machine {
    let machine = Machine::new(name);
    machine
        .run("route set --http-port 8080 --https-port 8443")
        .ok();
    machine
}

fn file(routes: &str, version: u32, more: &str) -> String {
    format!(
        "name: shop
services:
  web: {WEB}
    stop_grace_period: 0s
    environment: {{VERSION: {version}}}
    x-routes: [{routes}]
{more}"
    )
}

fn shop(version: u32, more: &str) -> String {
    file("shop.localhost", version, more)
}

#[test]
fn visitors_get_the_page_until_the_operator_ends_the_mode() {
    let machine = machine("maintenance");
    let blog = file("shop.localhost/blog", 1, "").replace("name: shop", "name: blog");
    machine.compose(&blog).run("up -d --wait").ok();
    machine.compose(&shop(1, ""));
    machine
        .run("maintenance on")
        .exits(1)
        .says("is not running");
    machine.run("up -d --wait").ok();
    machine
        .run("maintenance on --allow office")
        .exits(1)
        .says("not an IP address");
    machine
        .run("maintenance on --dry-run")
        .says("close  http://shop.localhost:8080")
        .ok();
    expect(&machine, SHOP, &["hello from"]);

    // The audit log begins with the first user.
    machine.run("access grant oncall operate shop").ok();
    machine
        .run("maintenance on -m <soon> --retry-after 2m --allow 192.0.2.7")
        .ok();
    let browser = format!("-H 'Accept: text/html' {SHOP}");
    expect(
        &machine,
        &browser,
        &[" 503 ", "retry-after: 120", "no-store", "&lt;soon&gt;"],
    );
    expect(
        &machine,
        &format!("-H 'X-Forwarded-For: 192.0.2.7' {SHOP}"),
        &[" 503 "],
    );
    expect(&machine, "web.shop.localhost:8080", &[" 503 "]);
    expect(&machine, &format!("{SHOP}/blog"), &["! 503 "]);
    let listed = route(&machine, "shop.localhost");
    assert!(
        listed["Maintenance"] == true && listed["Requests"] == 1 && listed["Errors"] == 0,
        "{listed}"
    );
    machine
        .run("status")
        .says("ok, in maintenance")
        .says("No problems")
        .ok();
    machine.run("why").says("in maintenance mode").ok();
    machine
        .run("access log")
        .says("maintenance on")
        .says("allow 192.0.2.7");
    let listed = machine.run("maintenance ls --format json").json();
    assert!(
        listed.len() == 1 && listed[0]["Allow"][0] == "192.0.2.7",
        "{listed:?}"
    );

    machine.run("maintenance off").ok();
    expect(&machine, SHOP, &["hello from"]);
    machine.run("status").never_says("maintenance");
}

#[test]
fn a_stack_shows_its_own_page_in_maintenance_mode_and_while_it_is_stopped() {
    let machine = machine("maintenance-page");
    machine.compose(&shop(1, "")).run("up -d --wait").ok();
    machine.run("maintenance on -m <soon>").ok();
    machine.compose(&shop(2, PAGE));
    machine
        .run("up -d")
        .exits(1)
        .says("as the error page")
        .says("compose.yaml:");
    machine.file("page.html", "<h1>Shop: {{status}} {{message}}");
    machine.run("up -d --wait").says("in maintenance mode").ok();
    expect(&machine, SHOP, &["<h1>Shop: 503 &lt;soon&gt;"]);
    machine.run("maintenance on --allow 127.0.0.1").ok();
    expect(&machine, SHOP, &["hello from"]);

    machine.run("maintenance on").ok();
    machine.run("stop web").ok();
    machine
        .run("maintenance off")
        .says("`web` has no ready replica")
        .ok();
    expect(
        &machine,
        SHOP,
        &["<h1>Shop: 503 The service is stopped.", "!retry-after"],
    );
    machine.run("start web").ok();
    expect(&machine, SHOP, &["hello from"]);
}

#[test]
#[ignore = "slow"]
fn no_commit_or_rollback_ends_the_mode_and_the_page_comes_from_git() {
    let machine = machine("maintenance-git");
    let server = GitServer::local(&machine);
    machine.file("source/page.html", "first page");
    server.push(&shop(1, PAGE), "Start");
    machine.run(&format!("git add {}", server.url)).ok();
    machine.run("-p shop maintenance on").ok();
    eventually("the page is served", || {
        curl(&machine, SHOP).contains("first page")
    });
    let container = || machine.run("-p shop ps -q").ok().to_owned();
    let before = container();

    machine.file("source/page.html", "second page");
    server.commit("Change the page");
    machine.run("git sync").ok();
    eventually("the new page is served", || {
        curl(&machine, SHOP).contains("second page")
    });
    assert_eq!(container(), before);
    machine.run("-p shop diff r1 r2").says("x-error-page");
    machine.run("git ls").never_says("suspended");

    machine.file("source/page.html", &"x".repeat(300_000));
    server.commit("Add a large page");
    machine
        .run("git sync")
        .exits(1)
        .says("larger than 256 KiB")
        .says("compose.yaml:");
    machine.run("-p shop rollback r1").ok();
    eventually("the old page is served", || {
        curl(&machine, SHOP).contains("first page")
    });
    machine.run("-p shop maintenance off").ok();
    expect(&machine, SHOP, &["hello from"]);
}

#[test]
#[ignore = "slow"]
fn a_certificate_is_issued_in_maintenance_mode() {
    let machine = Machine::new("maintenance-acme");
    set_hosts(&machine, "127.0.0.1 shop.test");
    let pebble = Pebble::start(&machine, "127.0.0.1", ("127.0.0.1", 80), 86_400);
    machine
        .run(&format!("route set {}", pebble.flags("127.0.0.1")))
        .ok();
    machine.compose(&shop(1, "")).run("up -d --wait").ok();
    machine.run("maintenance on").ok();
    machine
        .compose(&file("shop.test", 1, ""))
        .run("up -d --wait")
        .ok();
    eventually("the page is served over HTTPS", || {
        curl(&machine, "-L --cacert root.crt http://shop.test").contains("undergoing maintenance")
    });
}

#[test]
#[ignore = "slow"]
fn the_mode_survives_a_change_of_leader_and_a_reboot_without_managers() {
    let mut cluster = Cluster::machines("maintenance-cluster", 5);
    let (operator, visitor) = (cluster.take_last(), cluster.take_last());
    cluster.create_with_managers(3, 0);
    let ask = |node: usize| format!("-H 'Host: shop.test' 10.0.0.1{node}");
    let leader = cluster.leader(1);
    let (second, third) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let follower = cluster.on(second);
    follower.file("page.html", "own page: {{message}}");
    let routes = "{host: shop.test, tls: false}";
    follower
        .compose(&file(routes, 1, PAGE))
        .run("up -d --wait")
        .ok();
    follower
        .run("maintenance on -m first --allow 10.0.0.15")
        .ok();
    for node in 1..=3 {
        expect(&visitor, &ask(node), &[" 503 ", "own page: first"]);
        expect(&operator, &ask(node), &["hello from"]);
    }

    cluster.on(leader).kill_engine();
    eventually("another manager leads", || {
        follower.run("maintenance ls").stdout.contains("first")
            && follower.run("scale web=2").code == 0
    });
    for node in 1..=3 {
        expect(&visitor, &ask(node), &["own page: first"]);
    }
    cluster.on(leader).run("ls");
    cluster.becomes_healthy(1, 3);
    eventually("all proxies confirm a change", || {
        follower.run("maintenance on -m second").code == 0
    });

    cluster.on(third).run("engine stop").ok();
    cluster.cut(leader);
    cluster.cut(second);
    cluster.power_off(third);
    cluster.plug_in(third);
    cluster.on(third).run("ls");
    eventually("the node serves the page alone", || {
        curl(&operator, &ask(third)).contains("own page: second")
    });
}

#[test]
#[ignore = "slow"]
fn the_dashboard_starts_shows_and_ends_the_mode() {
    let machine = machine("maintenance-dashboard");
    machine.compose(&shop(1, "")).run("up -d --wait").ok();
    let (dashboard, browser) = (
        Dashboard::start(&machine, &["ui"]),
        Browser::start(&machine),
    );
    browser.open(&format!("{}stacks/shop", dashboard.link));
    browser.ask("Start maintenance of stack shop");
    browser.press("#visitors [name=allow]", "office");
    browser.shows("#refusal", "not an IP address");
    browser.ask("Start maintenance of stack shop");
    browser.press(
        "#visitors [name=message]",
        "<b>Back at 14:00 UTC, with a faster checkout.",
    );
    browser.press("#visitors [name=allow]", "192.0.2.7, 2001:db8::/64");
    browser.shows("#plan", "allow 2001:db8::/64");
    browser.awaits_confirmation();
    browser.click("#confirm");
    browser.shows("#maintenance", "<b>Back at 14:00");
    browser.shows("#maintenance", "192.0.2.7, 2001:db8::/64");
    browser.open(&dashboard.link);
    browser.shows("#stacks", "maintenance");
    browser.open(&format!("http://{SHOP}/"));
    browser.shows("main", "<b>Back at 14:00");

    browser.open(&format!("{}stacks/shop", dashboard.link));
    browser.perform("End maintenance of stack shop", "Maintenance has ended");
    expect(&machine, SHOP, &["hello from"]);
    browser.has_no_errors();
}
