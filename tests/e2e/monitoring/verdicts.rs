//! What the dashboard says about backups, restores, the trash and failing services, in a real browser.

use crate::jobs::add_directory;
use crate::support::{Browser, Dashboard, Machine, eventually};

#[test]
#[ignore = "slow"]
fn a_new_volume_has_no_backup_and_a_deleted_one_comes_back() {
    let machine = Machine::new("verdict-volumes");
    add_directory(&machine, "vault");
    let deploy = |mounts: &str| {
        let web = format!("volumes: [{mounts}], x-backup: {{to: vault, schedule: '0 0 29 2 *'}}");
        machine
            .compose(&crate::data::stack(&[("web", &web)]))
            .run("up -d")
            .ok();
    };
    deploy("'data:/data'");
    machine.run("exec -T web demo write /data/row kept").ok();
    machine.run("backup run web").ok();
    deploy("'data:/data', 'more:/more'");
    let (dashboard, browser) = (
        Dashboard::start(&machine, &["ui"]),
        Browser::start(&machine),
    );
    browser.open(&format!("{}stacks/shop/volumes", dashboard.link));
    let [saved, added] = ["first", "last"].map(|row| format!("#volumes tbody tr:{row}-child"));
    browser.shows(&saved, "ago Backups");
    browser.shows(&added, "none yet");
    assert!(!browser.text(&added).contains("Backups"));
    browser.perform("Back up shop/web", "has started");
    browser.shows(&added, "ago Backups");

    browser.click(".tabs a[href$=revisions]");
    browser.click("[data-revision=r1] .compare summary");
    browser.shows("[data-revision=r1] .compare", "web volumes");
    machine.run("exec -T web demo write /more/row new").ok();
    browser.ask("Restore r1");
    browser.shows("#plan", "replace web-1");
    browser.shows("#plan .warning", "has its data in shop_more");
    browser.click("#cancel");

    machine.run("down").ok();
    browser.shows(".title", "shop down");
    browser.shows("[data-revision=r2]", "succeeded");
    machine.run("down -v").ok();
    browser.open(&format!("{}stacks/shop/volumes", dashboard.link));
    browser.perform(
        "Restore shop_data from the trash",
        "Volume shop_data is restored",
    );
    machine.run("up -d").ok();
    assert_eq!(machine.run("exec -T web demo cat /data/row").ok(), "kept");
    browser.has_no_errors();
}

#[test]
#[ignore = "slow"]
fn a_restore_waits_for_a_backup_in_the_engine_and_outlives_the_dashboard() {
    let machine = Machine::new("verdict-restore");
    add_directory(&machine, "vault");
    let file = "name: shop
volumes: {data: }
services:
  box:
    build: box
    command: sleep 1000
    stop_signal: SIGKILL
    volumes: ['data:/data', './gate:/gate:ro']
    x-backup:
      to: vault
      schedule: '0 0 29 2 *'
      consistency:
        dump: [sh, -c, 'echo dumping >&2; while [ -e /gate/closed ]; do sleep 0.1; done; cat /data/a']
        load: [sh, -c, 'cat >/data/a']
        covers: /data";
    machine.shell("mkdir gate").ok();
    machine.with_box().compose(file).run("up -d").ok();
    let write = |word: &str| {
        machine
            .orc(&[
                "exec",
                "-T",
                "box",
                "sh",
                "-c",
                &format!("echo {word} >/data/a"),
            ])
            .ok();
    };
    write("saved");
    machine.run("backup run box").ok();
    write("changed");
    let (dashboard, browser) = (
        Dashboard::start(&machine, &["ui"]),
        Browser::start(&machine),
    );
    browser.open(&format!(
        "{}stacks/shop/backups?service=box",
        dashboard.link
    ));
    browser.shows("#backups tbody", "r1");
    let id = browser.text("#backups tbody th");
    machine
        .file("gate/closed", "")
        .run("job run -d box/backup")
        .ok();
    browser.ask(&format!("Restore backup {id}"));
    browser.shows("#plan", "when the running backup has ended");
    browser.click("#confirm");
    browser.shows("[data-job$=restore]", "waiting for a backup");
    browser.open(&format!("{}stacks/shop", dashboard.link));
    browser.shows("#restores", "waiting for a backup");
    drop(dashboard);

    machine.run("job ls").says("waiting for a backup");
    assert_eq!(machine.run("exec -T box cat /data/a").ok(), "changed");
    machine.shell("rm gate/closed").ok();
    eventually("the restore has succeeded", || {
        machine
            .run("job history box/restore")
            .stdout
            .contains("succeeded")
    });
    assert_eq!(machine.run("exec -T box cat /data/a").ok(), "saved");

    let dashboard = Dashboard::start(&machine, &["ui"]);
    browser.open(&format!(
        "{}stacks/shop/backups?service=box",
        dashboard.link
    ));
    browser.click("[data-job$=restore] td.actions a");
    browser.shows(".heading", "Output of run 1");
    browser.has_no_errors();
}

#[test]
#[ignore = "slow"]
fn stopped_paused_and_failing_services_are_shown_as_they_are() {
    let machine = Machine::new("verdict-states");
    machine
        .run("route set --http-port 8080 --https-port 8443")
        .ok();
    let file = "name: shop
x-all: &all {image: orc/demo, command: demo sleep, stop_grace_period: 0s}
services:
  api: {<<: *all, command: demo serve, x-routes: [shop.localhost:80]}
  db: {<<: *all}
  web: {<<: *all}
  broken: {<<: *all, command: demo exit 2, profiles: [more]}
  hungry: {<<: *all, command: demo alloc 200, mem_limit: 32m, memswap_limit: 32m, profiles: [more]}
  sick: {<<: *all, healthcheck: {test: [CMD, demo, exit, '1'], interval: 100ms, retries: 1}, profiles: [more]}";
    machine.compose(file).run("up -d").ok();
    let (dashboard, browser) = (
        Dashboard::start(&machine, &["ui"]),
        Browser::start(&machine),
    );
    browser.open(&format!("{}stacks/shop", dashboard.link));
    machine.run("pause web").ok();
    browser.shows("[data-service=web] .badge", "paused");
    browser.shows(".title .badge", "paused");
    browser.perform("Resume web", "web has resumed");
    browser.perform("Stop db", "db has stopped");
    browser.shows("[data-service=db] .badge", "stopped");
    eventually("the focus stays in the row", || {
        browser.eval("document.activeElement.closest('[data-service=db]') !== null") == true
    });
    browser.perform("Stop api", "api has stopped");
    browser.shows("#routes", "api has no ready replica");
    machine.run("route ls").says("`api` has no ready replica");
    browser.click(".brand");
    browser.shows("#problems", "2 services are stopped");
    browser.shows("#stacks", "shop partly stopped");

    machine.run("up -d hungry sick");
    machine.run("create broken").ok();
    browser.click("#stacks th a");
    browser.perform(
        "Start broken",
        "broken was started, but broken-1 has exited",
    );
    browser.open(&format!("{}stacks/shop?service=hungry", dashboard.link));
    browser.shows("[data-kind=service_exited]", "hungry-1");
    browser.shows("[data-kind=out_of_memory]", "mem_limit");
    assert_eq!(browser.text("[data-kind=out_of_memory] details"), "");
    browser.open(&format!("{}?filter=unhealthy", dashboard.link));
    browser.shows("#stacks tbody", "sick shop failing");
    browser.open(&dashboard.link);
    browser.shows(".chip", "broken hungry sick api");
    browser.has_no_errors();
}

#[test]
#[ignore = "slow"]
fn a_page_says_that_its_engine_hangs() {
    let machine = Machine::new("verdict-silence");
    machine
        .compose(&crate::data::stack(&[("web", "")]))
        .run("up -d")
        .ok();
    let (dashboard, browser) = (
        Dashboard::start(&machine, &["ui"]),
        Browser::start(&machine),
    );
    browser.open(&dashboard.link);
    browser.shows("#connection", "Live");
    let engine = machine.engine().unwrap();
    machine.kill(engine, "STOP");
    browser.shows(".banner", "engine");
    browser.shows("#connection", "Reconnecting");
    machine.kill(engine, "CONT");
    browser.shows("#connection", "Live");
    browser.has_no_errors();
}
