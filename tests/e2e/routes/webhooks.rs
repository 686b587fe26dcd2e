//! Git webhooks behind orc's own reverse proxy.

use super::{Pebble, expect, set_hosts};
use crate::support::{GitServer, Machine, eventually};

const GUIDE: &str = include_str!("../../../docs/guides/gitops-sources.md");

#[test]
#[ignore = "slow"]
fn the_service_in_the_manual_serves_a_webhook_over_https() {
    let machine = Machine::new("webhook-route");
    set_hosts(&machine, "127.0.0.1 hooks.example.org");
    let pebble = Pebble::start(&machine, "127.0.0.1", ("127.0.0.1", 80), 86_400);
    machine
        .run(&format!("route set {}", pebble.flags("127.0.0.1")))
        .ok();
    let repository = GitServer::local(&machine);
    let file = |name: &str| {
        format!("name: shop\nservices: {{{name}: {{image: orc/demo, command: demo sleep}}}}")
    };
    repository.push(&file("first"), "Start");
    machine
        .run(&format!(
            "git add {} --name infra --interval 1h",
            repository.url
        ))
        .ok();
    machine
        .file("secret", "word")
        .run("git webhook infra --listen 0.0.0.0:9000 --secret-file secret")
        .ok();

    let service = GUIDE
        .split("```")
        .find(|block| block.contains("  webhook:"));
    let service = service
        .and_then(|block| block.strip_prefix("yaml"))
        .expect("the guide has the service");
    machine
        .with_box()
        .compose(&service.replace("image: busybox", "build: box"));
    machine.run("up -d --wait").ok();

    repository.push(&file("second"), "Rename the service");
    machine.file("body", &"x".repeat(100_000));
    let request = "--cacert root.crt --data @body https://hooks.example.org/git/infra -H 'Authorization: Bearer";
    expect(&machine, &format!("{request} wrong'"), &["401"]);
    expect(&machine, &format!("{request} word'"), &["202"]);
    eventually("the push is deployed", || {
        machine.run("-p shop ps").stdout.contains("second")
    });
    machine.run("git rm infra --down").ok();
    machine.run("down -v -t 1").ok();
}
