//! The dashboard of one machine, in a real browser.

use super::running;
use crate::support::{Browser, Dashboard, GitServer, Machine, eventually};

const SHOP: &str = "name: shop
services:
  db: {image: orc/demo, command: demo sleep 1001, environment: {PASSWORD: CANARY}}
  web: {image: orc/demo, command: demo sleep 1002, depends_on: [db]}
";
const MARKUP: &str = "<img src=x onerror=document.title=1><b>bold</b>";

#[test]
#[ignore = "slow"]
fn pages_follow_the_state_and_the_engine() {
    let machine = Machine::new("dashboard");
    machine.run("volume create unused").ok();
    let (dashboard, browser) = (
        Dashboard::start(&machine, &["ui"]),
        Browser::start(&machine),
    );
    browser.open(&dashboard.link);
    browser.shows("#stacks", "No stacks yet");
    machine.compose(SHOP).run("up -d").ok();
    browser.shows("#stacks", "shop running 2 of 2");
    browser.press("#stacks th a", "\n");
    browser.shows(".graph a.good", "1/1 running");
    eventually("both services and their replicas have both plots", || {
        browser.eval("document.querySelectorAll('#services polyline').length") == 8
    });
    machine.kill(machine.pids_of("demo sleep 1001")[0], "KILL");
    browser.shows(".graph a.bad", "0/1 failing");
    browser.click(".brand");
    browser.shows("#problems", "shop/db-1 has exited");
    browser.press("#problems summary", "\n");
    browser.shows("#problems .stages", "killed by signal 9");
    machine.kill_engine();
    browser.shows(".banner", "The connection to the engine is lost");
    machine.run("up -d").ok();
    browser.shows("#problems", "No problems");
    browser.shows("#connection", "Live");
    browser.open(&format!("{}stacks/absent", dashboard.link));
    browser.shows("h1", "There is no stack absent");
    drop(dashboard);
    browser.shows("#connection", "Reconnecting");
    browser.has_no_errors();
}

#[test]
#[ignore = "slow"]
fn actions_need_a_confirmation() {
    let machine = Machine::new("dashboard-actions");
    machine.compose(SHOP).run("up -d").ok();
    machine
        .compose(
            &SHOP
                .replace("CANARY", "CANARY2")
                .replace("1002,", "1002, hostname: second,"),
        )
        .orc(&["up", "-d", "-m", MARKUP])
        .ok();
    let (dashboard, browser) = (
        Dashboard::start(&machine, &["ui"]),
        Browser::start(&machine),
    );
    browser.open(&format!("{}stacks/shop", dashboard.link));
    let before = machine.pids_of("demo sleep");
    browser.click("[aria-label='Restart db']");
    browser.click("#cancel");
    assert_eq!(machine.pids_of("demo sleep"), before);
    browser.ask("Restart db");
    browser.shows("#plan", "restart db-1");
    browser.click("#confirm");
    eventually("only it restarts", || {
        let now = machine.pids_of("demo sleep");
        now.len() == 2
            && now.iter().filter(|pid| before.contains(pid)).count() == 1
            && browser.text("dialog[open]").is_empty()
    });
    browser.press("[aria-label='Scale web']", "\n");
    browser.press("#count input", "\u{e003}3");
    browser.shows("#plan", "from 1 to 3");
    browser.press("#count input", "\n");
    browser.shows("[data-service=web] .service", "3 of 3");
    assert_eq!(running(&machine), 4);
    browser.click(".tabs a[href$=revisions]");
    browser.shows("[data-revision=r2]", MARKUP);
    browser.shows("[data-revision=r2] .diff", "PASSWORD changed");
    browser.shows("[data-revision=r2] .diff", "hostname");
    assert!(
        !browser
            .eval("document.documentElement.outerHTML")
            .to_string()
            .contains("CANARY")
    );
    browser.perform("Restore r1", "r3 restores r1");
    browser.shows("[data-revision=r3]", "succeeded");
    assert_eq!(machine.run("exec -T db demo env PASSWORD").ok(), "CANARY");
    browser.click(".tabs a");
    for (label, result, count) in [
        ("Stop web", "web has stopped", 1),
        ("Start web", "web has started", 4),
        ("Stop stack shop", "The stack has stopped", 0),
        ("Start stack shop", "The stack has started", 4),
    ] {
        browser.perform(label, result);
        assert_eq!(running(&machine), count);
        eventually("the action is no longer offered", || {
            browser.text(&format!("[aria-label='{label}']")).is_empty()
        });
    }
    // The result also arrives if the dialog has stopped waiting for it.
    let engine = machine.engine().unwrap();
    browser.ask("Stop db");
    machine.kill(engine, "STOP");
    browser.click("#confirm");
    browser.shows("#toast", "Stop db…");
    machine.kill(engine, "CONT");
    browser.shows("#toast", "db has stopped");
    browser.has_no_errors();
}

#[test]
#[ignore = "slow"]
fn a_followed_stack_shows_its_commit_and_keeps_its_rules() {
    let machine = Machine::new("dashboard-git");
    let server = GitServer::new(&machine, "127.0.0.1:8000");
    server.push(SHOP, MARKUP);
    machine
        .orc(&["git", "add", &server.url, "--interval", "1h"])
        .ok();
    let (dashboard, browser) = (
        Dashboard::start(&machine, &["ui"]),
        Browser::start(&machine),
    );
    browser.open(&format!("{}stacks/shop", dashboard.link));
    browser.shows(".commit", MARKUP);
    assert_eq!(
        browser.text(".title button, [data-service=web] button"),
        "Restart"
    );
    let commit = server.push("services: [", "Break it");
    browser.perform("Sync infra", &format!("infra is at {}", &commit[..7]));
    browser.shows(".commit", "rejected");
    browser.click(".brand");
    browser.shows("#problems", "compose.yaml:");
    browser.has_no_errors();
}

#[test]
#[ignore = "slow"]
fn logs_stay_text_and_a_flood_leaves_the_page_usable() {
    let machine = Machine::new("dashboard-logs");
    let file = format!(
        "name: shop
services:
  quiet: {{image: orc/demo, command: [demo, echo, '{MARKUP}']}}
  flood: {{image: orc/demo, command: demo count 1, scale: 6, profiles: [flood]}}"
    );
    machine.compose(&file).run("up -d").ok();
    let (dashboard, browser) = (
        Dashboard::start(&machine, &["ui"]),
        Browser::start(&machine),
    );
    browser.open(&format!("{}stacks/shop/logs", dashboard.link));
    browser.shows("#log", &format!("quiet-1 {MARKUP}"));
    assert_eq!(
        browser.eval("document.querySelectorAll('#log span *').length"),
        0
    );
    browser.press("#log", "/");
    assert_eq!(browser.eval("document.activeElement.name"), "search");
    browser.press("[type=search]", "\"><i>\n");
    browser.shows("form:has([type=search][value='\"><i>'])", "Search");
    browser.open(&format!("{}stacks/shop/logs?search=BOLD", dashboard.link));
    browser.shows("#log", MARKUP);
    browser.click(".tabs a[href$=logs]");
    machine.run("up -d flood").ok();
    browser.shows("#log .gap", "lines are not shown");
    assert!(
        browser
            .eval("document.querySelector('#log').childElementCount")
            .as_u64()
            <= Some(2_000)
    );
    browser.click(".tabs a");
    browser.shows("[data-service=flood]", "running");
    browser.has_no_errors();
}

#[test]
#[ignore = "slow: runs alone, because it limits a time"]
fn a_thousand_replicas_are_shown_in_parts() {
    let machine = Machine::new("dashboard-large");
    // Sixty containers and a browser that draws a hundred plots need the processors.
    let _alone = crate::support::alone();
    // No node fits the replicas, so they need no containers.
    let file = "name: shop
services:
  job: {image: orc/demo, command: demo sleep, network_mode: none}
  web: {image: orc/demo, network_mode: none, scale: 1000, deploy: {placement: {constraints: [node.labels.absent == 1]}}}";
    machine.run("cluster init --no-install --advertise 127.0.0.1");
    machine.compose(file).run("up -d");
    let (dashboard, browser) = (
        Dashboard::start(&machine, &["ui"]),
        Browser::start(&machine),
    );
    browser.open(&dashboard.link);
    browser.shows("#problems", "and 999 more");
    browser.click("#stacks th a");
    browser.shows("[data-service=web] .service", "0 of 1000");
    machine.run("scale job=60").ok();
    browser.click("[data-service=job] summary");
    browser.click("[data-service=job] .pages a");
    browser.shows(".pages", "1 to 50 of 60");
    browser.click(".pages a");
    browser.shows("[data-service=job] .replica", "job-60");
    assert!(
        browser
            .eval("document.querySelectorAll('*').length")
            .as_u64()
            < Some(1_000)
    );
}

#[test]
#[ignore = "slow"]
fn requests_need_the_token_and_the_own_origin() {
    let machine = Machine::new("dashboard-guard");
    machine.compose(SHOP).run("up -d").ok();
    let dashboard = Dashboard::start(&machine, &["ui", "--port", "7000"]);
    let (link, own) = (dashboard.link.as_str(), "Origin: http://127.0.0.1:7000");
    let (actions, scale) = (
        format!("{link}actions"),
        "-daction=scale&stack=shop&name=web&replicas=2",
    );
    let wrong = format!("http://127.0.0.1:7000/{}/", "0".repeat(32));
    for (url, flags, status) in [
        (link, &[][..], 200),
        ("http://127.0.0.1:7000/", &[], 401),
        (&wrong, &[], 401),
        (&format!("{wrong}?live"), &[], 401),
        (&format!("{wrong}actions"), &["-H", own, scale], 401),
        (link, &["-H", "Host: example.org:7000"], 403),
        (link, &["-H", "Origin: http://127.0.0.1:8080"], 403),
        (&format!("{wrong}shell"), &socket(own), 401),
        (&format!("{link}shell"), &socket("Origin:"), 403),
        (&actions, &[scale], 403),
        (&format!("{link}plan"), &[scale], 403),
        (&actions, &["-H", "Origin: null", scale], 403),
        (
            &actions,
            &["-H", own, &format!("{scale}&a={}", "a".repeat(5_000))],
            413,
        ),
    ] {
        let answer = dashboard.ask(url, flags);
        assert!(
            answer.contains(&format!("HTTP/1.1 {status}")) && answer.contains("default-src 'none'"),
            "{url} {flags:?}: {answer}"
        );
    }
    // A page of another origin knows the link, and sends the form.
    let browser = Browser::start(&machine);
    machine.run("run -d -p 8080:80 web demo serve").ok();
    machine.answers("127.0.0.1:8080");
    browser.open("http://127.0.0.1:8080/");
    browser.eval(&format!("fetch('{actions}', {{method: 'POST', mode: 'no-cors', body: '{}'}}).then(() => 0, () => 0)", &scale[2..]));
    assert_eq!(machine.pids_of("demo sleep").len(), 2);
    assert_eq!(open_shell(&browser, link), "refused");
    browser.open(link);
    assert_eq!(open_shell(&browser, &wrong), "refused");
    assert_eq!(open_shell(&browser, link), "This image has no shell.");
    drop(dashboard);
    let reader = Dashboard::start(&machine, &["ui", "--read-only", "--port", "7000"]);
    assert!(
        reader
            .ask(&format!("{}actions", reader.link), &["-H", own, scale])
            .contains("`--read-only`")
    );
    browser.open(&format!("{}stacks/shop", reader.link));
    browser.click("[data-service=web] summary");
    browser.shows("#services", "web-1");
    assert_eq!(browser.text("button, a[href*=shell]"), "");
    assert_eq!(open_shell(&browser, &reader.link), "refused");
}

/// Returns the flags with which `curl` opens a WebSocket.
fn socket(origin: &str) -> [&str; 6] {
    [
        "-HConnection: upgrade",
        "-HUpgrade: websocket",
        "-HSec-WebSocket-Version: 13",
        "-HSec-WebSocket-Key: a2V5",
        "-H",
        origin,
    ]
}

/// Returns the first message of a shell that the current page opens.
fn open_shell(browser: &Browser<'_>, link: &str) -> serde_json::Value {
    let url = link.replace("http", "ws") + "shell?stack=shop&service=web";
    browser.eval(&format!("new Promise(end => Object.assign(new WebSocket('{url}'), {{onmessage: event => end(event.data), onerror: () => end('refused')}}))"))
}
