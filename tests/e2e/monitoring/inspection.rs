//! The dashboard's stack traces, search matches, container details and restores, in a real browser.

use crate::jobs::add_directory;
use crate::support::{Browser, Dashboard, Machine, eventually};

const TRACES: &str = "\
listening
Traceback (most recent call last):
  File \"<b>app.py</b>\", line 3, in <module>
    1 / 0
shop.Refused: no money
INFO listening again
java.lang.IllegalStateException: closed
\tat shop.Cart.pay(Cart.java:9)
Caused by: java.io.IOException
panic: closed

goroutine 1 [running]:
main.pay(0x0)
\t/app/cart.go:9 +0x1d
time\x1b[31mout\x1b[0m
";

#[test]
#[ignore = "slow"]
fn stack_traces_are_errors_and_matches_have_their_context() {
    let machine = Machine::new("dashboard-traces");
    let file = "name: shop
configs: {lines: {file: lines}}
services:
  app: {image: orc/demo, command: demo cat /lines, configs: [lines]}";
    let numbers = String::from_iter((1..=30).map(|number| format!("line {number}\n")));
    let lines = format!("{TRACES}{numbers}");
    machine.compose(file).file("lines", &lines).run("up").ok();
    let dashboard = Dashboard::start(&machine, &["ui"]);
    let browser = Browser::start(&machine);
    let page = format!("{}stacks/shop/logs", dashboard.link);

    browser.open(&format!("{page}?level=error"));
    let errors = [
        "Traceback (most recent call last): 2 more lines shop.Refused: no money",
        "java.lang.IllegalStateException: closed 1 more line Caused by: java.io.IOException",
        "panic: closed 4 more lines",
    ];
    eventually("each trace is one entry", || {
        browser.text("#log .text") == errors.join(" ")
    });
    browser.click("#log .frames summary");
    browser.shows("#log .frames[open]", "<b>app.py</b>");

    browser.open(&format!("{page}?search=MEO"));
    eventually("the match spans two colours", || {
        browser.text("#log mark") == "me o"
    });
    browser.open(&format!("{page}?search=e+15$&pattern"));
    browser.shows("#log mark", "e 15");
    browser.click("#log button");
    browser.shows("#log .context .found", "line 15");
    let around = Vec::from_iter((5..=25).map(|number| format!("line {number}")));
    assert_eq!(browser.text("#log .context span"), around.join(" "));
    browser.has_no_errors();
}

#[test]
#[ignore = "slow"]
fn a_container_shows_its_details_and_gets_its_backup_back() {
    let machine = Machine::new("dashboard-details");
    add_directory(&machine, "vault");
    let file = "name: shop
volumes: {data: }
services:
  web:
    image: orc/demo
    command: demo serve
    environment: {PASSWORD: CANARY}
    labels: {team: <b>sales</b>}
    networks: {default: {aliases: [store]}}
    tmpfs: [/cache]
    volumes: ['data:/data']
    x-backup: {to: vault, schedule: '0 0 29 2 *'}";
    machine.compose(file).run("up -d").ok();
    let data = "\"$ORC_DATA_DIR/volumes/shop_data/_data/file\"";
    machine.shell(&format!("echo saved >{data}")).ok();
    let dashboard = Dashboard::start(&machine, &["ui"]);
    let browser = Browser::start(&machine);

    browser.open(&format!("{}stacks/shop", dashboard.link));
    browser.click("#services summary");
    browser.click("#services .replica th a");
    browser.shows(
        "#mounts",
        "/cache tmpfs read-write /data volume shop_data read-write",
    );
    browser.shows("#networks", "shop_default 10.");
    browser.shows("#networks", "store");
    browser.shows("#labels", "team <b>sales</b>");
    machine.run("restart -t 0").ok();
    browser.shows("#events tbody tr:first-child", "Restarted on request");
    browser.shows("#events tbody tr:last-child", "Created from orc/demo");
    assert!(
        !browser
            .eval("document.documentElement.outerHTML")
            .to_string()
            .contains("CANARY")
    );

    browser.click(".tabs a[href$=volumes]");
    browser.click("[aria-label='Backups of shop/web']");
    browser.shows(".empty", "No backups yet");
    machine.run("backup run").ok();
    machine.shell(&format!("echo changed >{data}")).ok();
    browser.shows("#backups tbody", "r1");
    let id = browser.text("#backups tbody th");
    browser.perform(
        &format!("Restore backup {id}"),
        &format!("web: restored {id}"),
    );
    browser.shows("[data-job$=restore]", "succeeded");
    assert_eq!(machine.run("exec -T web demo cat /data/file").ok(), "saved");
    browser.has_no_errors();
}
