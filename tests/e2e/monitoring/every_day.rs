//! The dashboard's shell, its views of logs, and its pages for jobs, data and usage, in a real browser.

use crate::jobs::add_directory;
use crate::support::{Browser, Dashboard, Machine, eventually};

#[test]
#[ignore = "slow"]
fn vi_follows_the_size_of_the_window_and_the_shell_ends_with_its_page() {
    let machine = Machine::new("dashboard-shell");
    let file = "name: shop\nservices: {box: {build: box, command: sleep 1000, scale: 2}}";
    machine.with_box().compose(file).run("up -d").ok();
    let (dashboard, browser) = (
        Dashboard::start(&machine, &["ui"]),
        Browser::start(&machine),
    );
    browser.open(&format!("{}stacks/shop", dashboard.link));
    browser.press("[data-service=box] summary", "\n");
    browser.press("[aria-label='Shell in box-2']", "\n");
    let write = |keys: &str, answer: &str| {
        browser.press(".xterm textarea", keys);
        browser.shows(".xterm-rows", answer);
    };
    let rows = || {
        browser
            .eval("document.querySelector('.xterm-rows').childElementCount")
            .as_u64()
    };
    browser.shows(".xterm-rows", "/ #");
    write("vi /note\n", "- /note");
    let before = rows();
    browser.resize(900, 1200);
    eventually("the terminal grows", || rows() > before);
    browser.shows(".xterm-rows > :last-child", "/note");
    write("i<b>text", "<b>text");
    write("\u{e00c}", "- /note [Modified]");
    write(":wq\n", "/ #");
    assert_eq!(machine.run("exec box-2 cat /note").ok(), "<b>text");
    write(
        "seq 50000; stty size; exit 3\n",
        &format!("49999 50000 {} ", rows().unwrap()),
    );
    browser.shows("#ended", "exited with code 3");

    browser.click("#again");
    browser.shows(".shell:has(#again[hidden]) .xterm-rows", "/ #");
    write("sleep 2000\n", "sleep 2000");
    eventually("the command runs", || {
        machine.pids_of("sleep 2000").len() == 1
    });
    browser.click(".brand");
    eventually("it ends with its page", || {
        machine.pids_of("sleep 2000").is_empty()
    });
    browser.has_no_errors();
}

#[test]
#[ignore = "slow"]
fn logs_show_colours_levels_and_fields_and_reach_removed_containers() {
    let machine = Machine::new("dashboard-lines");
    let file = "name: shop
configs: {lines: {file: lines}}
services:
  app: {image: orc/demo, command: demo cat /lines /absent, configs: [lines]}
  web: {image: orc/demo, depends_on: {app: {condition: service_completed_successfully}}}";
    machine
        .compose(file)
        .file("lines", "an earlier version\n")
        .run("up -d")
        .exits(1);
    let lines = "time\x1b[31mout\x1b[0m\n10%\r50%\r100%\n\x1b]0;title\x07\x1b[2JWARN slow\n{\"level\":\"error\",\"msg\":\"no money\",\"<u>\":\"<b>7</b>\"}\n";
    machine.file("lines", lines).run("up -d").exits(1);
    let (dashboard, browser) = (
        Dashboard::start(&machine, &["ui"]),
        Browser::start(&machine),
    );
    browser.open(&format!("{}stacks/shop", dashboard.link));
    browser.shows(".problem.bad pre", "timeout 100% WARN slow");
    browser.shows("[data-service=web] .badge", "stopped");
    browser.click(".tabs a[href$=logs]");
    browser.shows("#log .text .ansi1", "out");
    browser.shows("#log .warn", "app-1 WARN slow");
    browser.click("#log .error summary");
    browser.shows("#log dl", "<u> <b>7</b>");
    browser.click("[name=containers] [value=all]");
    browser.shows("#log", "app-1 r1 an earlier version");
    let page = format!("{}stacks/shop/logs", dashboard.link);
    for (query, expect) in [
        ("search=TIMEOUT", "timeout"),
        ("search=^W|mon.y&pattern", "WARN slow no money"),
        ("level=error&search=o+m", "no money"),
        ("containers=r1&search=er+v", "an earlier version"),
        (
            "search=(&pattern",
            "the pattern is not valid: unclosed group at character 1",
        ),
    ] {
        browser.open(&format!("{page}?{query}"));
        eventually(query, || browser.text("#log .text, #log .gap") == expect);
    }
    browser.open(&page);
    for (name, expect) in [("since", true), ("until", false)] {
        browser.eval(&format!(
            "document.querySelector('[name={name}]').value = '2020-01-02T03:04'"
        ));
        browser.click("[name=download]");
        let file = machine.work().join("../Downloads/shop.log");
        let is_complete = || machine.shell("ls ../Downloads").stdout == "shop.log\n";
        eventually("the browser saves the file", is_complete);
        assert_eq!(
            std::fs::read_to_string(&file)
                .unwrap()
                .contains("Z app-1 | timeout\n"),
            expect
        );
        std::fs::remove_file(file).unwrap();
    }
    browser.has_no_errors();
}

#[test]
#[ignore = "slow"]
fn jobs_run_volumes_are_saved_and_plots_begin_with_the_recording() {
    let machine = Machine::new("dashboard-data");
    add_directory(&machine, "vault");
    let file = "name: shop
volumes: {data: , unsaved: }
services:
  web:
    image: orc/demo
    command: demo serve
    ports: ['8080:80']
    volumes: ['data:/data', 'unsaved:/other:ro']
    x-backup: {to: vault, schedule: '0 0 29 2 *'}
    x-jobs: {report: {command: [demo, cat, /<b>]}}";
    machine.compose(file).run("up -d").ok();
    machine
        .shell("head -c 3M /dev/zero >\"$ORC_DATA_DIR/volumes/shop_data/_data/file\"")
        .ok();
    let (dashboard, browser) = (
        Dashboard::start(&machine, &["ui"]),
        Browser::start(&machine),
    );
    browser.open(&format!("{}stacks/shop", dashboard.link));
    browser.shows(".ports a[href='http://127.0.0.1:8080/']", "8080");
    browser.perform("Record usage", "Recording has started");
    browser.click(".tabs a[href$=jobs]");
    browser.perform("Run shop/web/report", "Run 1 of");
    browser.click(".brand");
    browser.press("#problems a[href*='report&run=']", "\n");
    browser.shows("#jobs tbody", "1 failed");
    browser.shows("#output", "/<b>");
    browser.click(".tabs a[href$=volumes]");
    // The directory's own size depends on the file system.
    browser.shows("#volumes tbody tr:first-child", " 3.0");
    browser.shows("#volumes tbody tr:first-child", " MiB none yet");
    browser.perform("Back up shop/web", "has started");
    browser.shows("#volumes tbody tr:first-child", "ago");
    browser.shows("#volumes tbody tr:last-child", "not set up");
    browser.click(".tabs a[href$=nodes]");
    browser.shows(".disk", "volumes 3.0");
    drop(dashboard);

    // A new dashboard has no samples of its own from before its start.
    let first_ms = "(own => +own.start + own.step * own.values.split('|').concat('end').findIndex(Boolean))(document.querySelector('figure .plot').dataset)";
    let dashboard = crate::support::eventually_some("a plot begins before its dashboard", || {
        let (began_ms, dashboard) = (client::now_ms(), Dashboard::start(&machine, &["ui"]));
        browser.open(&format!("{}stacks/shop", dashboard.link));
        browser.shows("figure.memory strong", "iB");
        (browser.eval(first_ms).as_u64()? < began_ms).then_some(dashboard)
    });
    machine
        .compose(&file.replace("8080", "8081"))
        .run("up -d")
        .ok();
    browser.shows("figure text.mark", "r2");
    browser.shows("figure.memory .scale", "MiB");
    eventually("the pointer shows a value", || {
        browser.point_at("figure.memory .plot");
        browser.text(".cursor").contains("iB")
    });
    browser.has_no_errors();
    drop(dashboard);
    machine.run("engine restart").ok();
    assert_eq!(machine.run("engine record").ok(), "on");
}
