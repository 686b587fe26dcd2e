//! The shared dashboard behind an authentication service.

use super::{ECHO, certify, curl, expect, needs_websockets};
use crate::support::{Browser, Machine, eventually};

#[test]
#[ignore = "slow"]
fn an_authentication_service_names_the_user_of_the_dashboard() {
    let machine = Machine::new("dashboard-auth");
    needs_websockets(&machine);
    machine
        .run("route set --http-port 8080 --https-port 8443")
        .ok();
    certify(&machine, "ops", "DNS:ops.shop.test");
    machine.run("secret create ops ops.pem").ok();
    machine.compose(&format!("name: login\nservices:\n  sso: {ECHO}"));
    machine.run("up -d --wait").ok();
    machine
        .run("ui enable ops.shop.test --certificate ops --auth login/sso:80/verify")
        .ok();
    machine
        .run("ui login")
        .exits(1)
        .says("authentication service");
    let page = "--cacert ops.crt --resolve ops.shop.test:8443:127.0.0.1 https://ops.shop.test:8443/audit -H 'Remote-User: root'";
    expect(&machine, page, &[" 302", "location: /login"]);
    // The service names the user `reader`.
    let signed_in = format!("{page} -b session=1");
    expect(&machine, &signed_in, &[" 403", "orc access grant reader"]);
    machine.run("access grant reader read shop").ok();
    expect(&machine, &signed_in, &[" 200", ">reader<", "!login"]);

    // A client that does not run the page's script loses its stream with its session.
    let live = signed_in.replace("/audit", "/?live");
    machine
        .shell(&format!("(curl -sN {live}; echo ended) >stream 2>&1 &"))
        .ok();
    let stream = || machine.shell("cat stream").stdout;
    eventually("the stream is open", || stream().contains("event: content"));
    machine.run("exec sso demo write /revoked yes").ok();
    eventually("the stream ends", || stream().ends_with("ended\n"));
    machine.run("exec sso /usr/bin/rm /revoked").ok();

    // An open page ends with the cookie of the service.
    let hosts = "--host-resolver-rules=MAP ops.shop.test 127.0.0.1";
    let browser = Browser::with_flags(&machine, &[hosts, "--ignore-certificate-errors"]);
    browser.set_cookie("https://ops.shop.test:8443", "session", "1");
    browser.open("https://ops.shop.test:8443/");
    browser.shows("#connection", "Live");
    browser.eval("document.cookie = 'session=; max-age=0'");
    eventually("the page is gone", || browser.text("#user").is_empty());
    drop(browser);

    // Any process of the node can connect to the container.
    let pid = machine.pids_of("demo dashboard")[0];
    let direct = format!(
        "nsenter -n -t {pid} curl -si 127.0.0.1:8080 -H 'Host: ops.shop.test' -H 'Remote-User: reader' -H 'Orc-Proxy-Proof: guess'"
    );
    machine.shell(&direct).says(" 403").says("has not passed");
    machine.run("ui disable").ok();
    eventually("the dashboard is gone", || {
        machine.pids_of("demo dashboard").is_empty() && !curl(&machine, &signed_in).contains(" 200")
    });
    machine.leaves_nothing();
}
