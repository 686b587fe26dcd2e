//! Finding things in the dashboard of a large stack, and its accessibility.

use crate::support::{Browser, Dashboard, Machine, axe, eventually};

/// Starts a stack of `count` services, of which `worker` has exited, and `web` has a job that has failed.
fn start(machine: &Machine, count: usize) {
    let mut file = "name: shop
services:
  worker: {image: orc/demo, command: demo cat /absent, network_mode: none}
  web:
    image: orc/demo
    command: demo serve
    ports: ['8080:80']
    x-routes: [shop.localhost:81]
    x-jobs: {report: {schedule: '0 0 29 2 *', command: demo cat /no-report}}
"
    .to_owned();
    for number in 3..=count {
        file += &format!(
            "  service-{number}: {{image: orc/demo, command: demo sleep 10{number:02}, network_mode: none, depends_on: [web]}}\n"
        );
    }
    machine.compose(&file).run("up -d");
    machine.run("job run web/report").exits(1);
}

#[test]
#[ignore = "slow"]
fn a_large_stack_is_one_table_in_which_services_and_logs_are_found() {
    let machine = Machine::new("dashboard-table");
    start(&machine, 30);
    let dashboard = Dashboard::start(&machine, &["ui"]);
    let browser = Browser::start(&machine);
    browser.open(&format!("{}stacks/shop", dashboard.link));
    browser.shows("#problems", "web/report");
    browser.shows("#services tbody:nth-of-type(-n+2)", "worker failing");
    let end = browser
        .eval("Math.round(document.querySelector('#services').getBoundingClientRect().bottom)");
    assert!(end.as_u64().is_some_and(|end| end <= 2 * 900), "{end}");
    assert_eq!(browser.eval("document.querySelector('.graph').open"), false);

    // A row stays expanded and keeps the focus when it moves to the top.
    assert!(!browser.text("#services").contains("service-9-1"));
    browser.press("[data-service=service-9] summary", "\n");
    machine.kill(machine.pids_of("demo sleep 1009")[0], "KILL");
    browser.shows("#services tbody:nth-of-type(-n+3)", "service-9-1");
    assert_eq!(
        browser.eval("document.activeElement.innerText"),
        "service-9"
    );

    browser.press("[name=filter]", "SERVICE-2 running");
    eventually("only ten services pass the filter", || {
        browser.eval("document.querySelectorAll('#services tbody').length") == 10
    });
    assert_eq!(
        browser.eval("document.activeElement.value"),
        "SERVICE-2 running"
    );

    browser.click("#problems .more > summary");
    browser.click("[data-kind=job_failed] [data-name=log]");
    browser.shows("#output", "/no-report");
    browser.click(".brand");
    browser.press("[name=filter]", "shop/work");
    browser.shows("#stacks", "worker shop failing");
    browser.click("[aria-label='Logs of shop/worker']");
    browser.shows("#log", "/absent");
    browser.has_no_errors();
}

#[test]
#[ignore = "slow: downloads axe-core"]
fn no_page_has_a_serious_accessibility_problem() {
    let script = axe();
    let machine = Machine::new("dashboard-accessibility");
    start(&machine, 3);
    machine.run("volume create old").ok();
    machine
        .run("run --rm -v old:/old web demo write /old/file x")
        .ok();
    machine.run("volume rm old").ok();
    let dashboard = Dashboard::start(&machine, &["ui"]);
    let browser = Browser::start(&machine);
    let check = format!(
        "(() => {{ {script};
            document.querySelectorAll('details').forEach(details => details.open = true);
            return axe.run().then(({{violations, passes}}) => [passes.length, violations
                .filter(({{id, impact}}) => ['serious', 'critical'].includes(impact) || id == 'heading-order')
                .map(({{id, nodes}}) => `${{id}}: ${{nodes[0].html}}`)]);
        }})()"
    );
    let all_stacks = [
        "",
        "?filter=w",
        "routes",
        "jobs",
        "volumes",
        "nodes",
        "audit",
    ]
    .map(str::to_owned);
    let one_stack = [
        "",
        "/logs",
        "/jobs",
        "/volumes",
        "/backups?service=web",
        "/revisions",
        "/container?service=web&slot=1",
        "/shell?service=web&slot=1",
    ]
    .map(|page| format!("stacks/shop{page}"));
    let mut found = Vec::new();
    for (scheme, width) in [
        ("light", 1280),
        ("dark", 1280),
        ("light", 390),
        ("dark", 390),
    ] {
        browser.prefer(scheme);
        browser.emulate_width(width);
        for page in all_stacks.iter().chain(&one_stack) {
            browser.open(&format!("{}{page}", dashboard.link));
            browser.shows("#connection", "Live");
            let overflow = "document.documentElement.scrollWidth > innerWidth";
            assert_eq!(browser.eval(overflow), false, "/{page} at {width} pixels");
            if page == "stacks/shop" {
                browser.ask("Stop stack shop");
            }
            let result = browser.eval(&check);
            assert!(result[0].as_u64() > Some(10), "too few rules ran: {result}");
            let violations = result[1].as_array().expect("a list").iter();
            found.extend(
                violations.map(|violation| format!("{scheme} {width} /{page}: {violation}")),
            );
        }
    }
    assert!(found.is_empty(), "{found:#?}");
}
