//! The dashboard leaves out no output without saying so.

use crate::support::{Browser, Dashboard, Machine, eventually};

#[test]
#[ignore = "slow"]
fn each_match_is_visible_and_what_the_user_reads_stays() {
    let machine = Machine::new("output-logs");
    let lines = format!(
        "INFO calling charge_card\nTraceback (most recent call last):\n  File \"app.py\", line 3, in charge_card\nValueError: no card\n\
         {{\"msg\":\"request\",\"user\":\"in-field\"}}\n{} in-tail\n",
        "x".repeat(3_000)
    );
    let file = "name: shop\nconfigs: {lines: {file: lines}}\nservices: {app: {image: orc/demo, command: demo cat /lines, configs: [lines]}}";
    machine
        .file("lines", &lines)
        .compose(file)
        .run("up -d")
        .ok();
    let (dashboard, browser) = (
        Dashboard::start(&machine, &["ui"]),
        Browser::start(&machine),
    );
    let page = format!("{}stacks/shop/logs", dashboard.link);
    for word in ["in-field", "in-tail"] {
        browser.open(&format!("{page}?search={word}"));
        browser.shows("#log mark", word);
    }
    let in_trace = "level=error&search=charge_card";
    browser.open(&format!("{page}?{in_trace}"));
    browser.shows("#log .error", "line 3, in charge_card");
    assert!(!browser.text("#log").contains("calling"));
    let download = dashboard.page(&format!("stacks/shop/logs?{in_trace}&download"));
    assert!(
        download.ends_with("in charge_card") && download.lines().count() == 1,
        "{download}"
    );

    // The range from a minute to the same minute has the lines of that minute.
    let time = machine.run("logs -t --no-log-prefix --tail 1").ok()[..20].replace('.', "Z");
    browser.eval(&format!(
        "(at => {{ for (const input of document.querySelectorAll('[type=datetime-local]')) \
         input.valueAsNumber = (Math.floor(at / 60000) - at.getTimezoneOffset()) * 60000; }})(new Date('{time}'))"
    ));
    browser.press("[type=search]", "\n");
    eventually("the range is in the address", || {
        browser.eval("/until=\\d/.test(location.search)") == true
    });
    browser.shows("#log .error", "in charge_card");

    browser.eval("document.querySelector('#follow').click()");
    machine.file("lines", "other\n").run("up -d").ok();
    browser.click("#log button");
    browser.shows("#log .context", "ValueError: no card");
    // A tab opens a new stream when it becomes visible again.
    browser.eval("(document.querySelector('#connection').textContent = '', document.dispatchEvent(new Event('visibilitychange')))");
    browser.shows("#connection", "Live");
    machine.run("restart").ok();
    browser.shows("#log .context", "ValueError: no card");

    browser.open(&format!("{page}?search=(&pattern&download"));
    browser.shows("#log .gap", "the pattern is not valid");
    browser.shows(".filters", "Download");
    browser.has_no_errors();
}

#[test]
#[ignore = "slow"]
fn the_output_of_a_job_says_what_it_lacks_and_appears_while_it_runs() {
    let machine = Machine::new("output-jobs");
    let file = "name: shop
services:
  box:
    build: box
    command: sleep 1000
    stop_signal: SIGKILL
    x-jobs:
      long: {command: seq 700}
      huge: {command: seq 20000}
      slow: {command: [sh, -c, 'echo under way; sleep 2000']}";
    machine.with_box().compose(file).run("up -d").ok();
    machine
        .run("job run box/long")
        .exits(0)
        .never_says("not kept");
    machine
        .run("job run box/huge")
        .says("earlier output is not kept");
    machine.run("job run --dry-run box/slow").ok();
    machine.run("job run -d box/slow").ok();
    machine
        .run("job run --dry-run box/slow")
        .exits(1)
        .says("its previous run has not ended");
    let (dashboard, browser) = (
        Dashboard::start(&machine, &["ui"]),
        Browser::start(&machine),
    );
    let long = "stacks/shop/jobs?job=shop/box/long&run=1";
    browser.open(&format!("{}{long}", dashboard.link));
    browser.shows("#cut", "200 earlier lines");
    browser.shows("#output", "699 700");
    assert_eq!(
        dashboard.page(&format!("{long}&download")).lines().count(),
        700
    );
    browser.open(&format!(
        "{}stacks/shop/jobs?job=shop/box/slow",
        dashboard.link
    ));
    browser.click("#jobs td.actions a[href*=logs]");
    browser.shows("#log", "under way");
    browser.has_no_errors();
}

#[test]
#[ignore = "slow"]
fn ctrl_c_ends_a_flood_in_the_shell_and_a_closed_page_leaves_no_zombie() {
    let machine = Machine::new("output-shell");
    let file = "name: shop\nservices: {box: {build: box, command: sleep 1000}}";
    machine.with_box().compose(file).run("up -d").ok();
    let (dashboard, browser) = (
        Dashboard::start(&machine, &["ui"]),
        Browser::start(&machine),
    );
    browser.open(&format!(
        "{}stacks/shop/shell?service=box&slot=1",
        dashboard.link
    ));
    browser.shows(".xterm-rows", "/ #");
    browser.press(".xterm textarea", "yes flood\n");
    browser.shows(".xterm-rows", "flood flood flood");
    // WebDriver's key for Control.
    browser.press(".xterm textarea", "\u{e009}c");
    browser.shows(".xterm-rows", "/ #");
    browser.press(".xterm textarea", "sleep 2000\n");
    eventually("the command runs", || {
        machine.pids_of("sleep 2000").len() == 1
    });
    browser.click(".brand");
    eventually("only the main process and `ps` are left", || {
        machine.run("exec -T box ps -o stat").ok().lines().count() == 3
    });
}
