//! What developers do with previews, without a role on production.

use super::{
    MANIFEST, answers, delete, end, exec, file, follow, lacks, preview, previews, push, serves,
};
use crate::support::{Dashboard, GitServer, Machine, eventually};

#[test]
#[ignore = "slow"]
fn a_developer_debugs_resets_and_removes_a_preview_by_its_branch() {
    skip::unless_installed(&["curl"]);
    let machine = Machine::new("preview-developer");
    let server = GitServer::local(&machine);
    follow(&machine, &server, "volumes: delete", "--interval 1s");
    machine.run("access grant dev deploy shop-preview-*").ok();
    let dev = |words: &str| machine.run_as("dev", words);

    machine.file(
        "source/Dockerfile",
        "FROM orc/demo\nRUN [\"demo\", \"cat\", \"/<b>\"]",
    );
    let built = file("built", "").replace("image: orc/demo", "build: .");
    push(&machine, "preview/a", &built);
    preview(&machine, "preview/a", "Detail", "cannot build `web`");
    dev("-p preview/a logs --build")
        .exits(0)
        .says("No such file");
    dev("git sync preview/a").exits(1).says("No such file");
    dev("git ls infra").exits(0).says("logs --build");
    let dashboard = Dashboard::start(&machine, &["ui", "--read-only"]);
    eventually("the dashboard has the output as text", || {
        let page = dashboard.ask(&dashboard.link, &[]);
        page.contains("No such file") && !page.contains("<b>")
    });
    drop(dashboard);

    let commit = push(
        &machine,
        "preview/a",
        &file("fixed", "environment: {COMMIT: $ORC_COMMIT}"),
    );
    let name = serves(&machine, "preview/a", &commit, "fixed");
    assert_eq!(exec(&machine, &name, "env COMMIT"), commit);
    dev("-p shop/preview/a run --rm web demo write /state/row seed").ok();
    dev("-p preview/a exec -T web demo write /data/row draft").ok();
    assert_eq!(exec(&machine, &name, "cat /state/row"), "seed");
    dev("-p preview/a down -v --override").ok();
    dev(&format!("volume rm git.{name}")).ok();
    dev("git resume preview/a").ok();
    for path in ["/data/row", "/state/row"] {
        lacks(&machine, &name, path);
    }

    dev("git rm infra").exits(1);
    dev("-p preview/a run --rm web demo write /state/row last").ok();
    let copies = || {
        let volumes = dev("trash ls --format {{.Volume}}").ok().to_owned();
        volumes.matches(&format!("git.{name}")).count()
    };
    let copies_before = copies();
    dev("git rm preview/a").ok();
    eventually("the preview is gone", || previews(&machine).is_empty());
    eventually("the developer finds its files in the trash", || {
        copies() > copies_before
    });
    machine
        .run(&format!("-p {name} access log"))
        .says("git sync")
        .says("git rm");
    end(&machine);
}

#[test]
#[ignore = "slow"]
fn a_developer_deletes_the_volumes_of_a_removed_preview() {
    skip::unless_installed(&["curl"]);
    let machine = Machine::new("preview-leftovers");
    let server = GitServer::local(&machine);
    follow(&machine, &server, "max: 1", "--interval 1s");
    machine.run("access grant dev deploy shop-preview-*").ok();
    machine.run("access grant ops deploy shop").ok();
    let dev = |words: &str| machine.run_as("dev", words);
    let commit = push(&machine, "preview/a", &file("branch", ""));
    let name = serves(&machine, "preview/a", &commit, "branch");
    delete(&machine, "preview/a");
    eventually("the preview is gone", || previews(&machine).is_empty());

    dev(&format!("-p {name} down -v")).ok();
    assert_eq!(dev("volume ls -q").ok(), format!("git.{name}"));
    let removal = format!("volume rm git.{name}");
    machine.run_as("ops", &removal).exits(1);
    machine.run_as("ops", "volume ls").never_says(&name);
    dev(&removal).ok();
}

#[test]
#[ignore = "slow"]
fn resuming_everything_keeps_a_preview_that_would_lose_its_volumes() {
    skip::unless_installed(&["curl"]);
    let machine = Machine::new("preview-resume");
    let server = GitServer::local(&machine);
    follow(
        &machine,
        &server,
        "volumes: delete, expire: 24h",
        "--interval 1s",
    );
    let [kept, _] = ["preview/a", "preview/b"].map(|branch| {
        let commit = push(&machine, branch, &file("branch", ""));
        serves(&machine, branch, &commit, "branch")
    });
    exec(&machine, &kept, "write /data/row draft");
    machine
        .run("git suspend infra")
        .exits(0)
        .says("until `orc git resume infra`");
    delete(&machine, "preview/a");
    // The branch of a preview has an expiry as long as the source knows it.
    eventually("the source has noticed the deletion", || {
        preview(&machine, "preview/a", "State", "suspended")["ExpiresAt"].is_null()
    });
    let hint = format!("run `orc git resume {kept}`");
    for _ in 0..2 {
        machine.run("git resume").exits(0).says(&hint);
    }
    preview(&machine, "preview/b", "State", "healthy");
    assert_eq!(exec(&machine, &kept, "cat /data/row"), "draft");
    machine.run(&format!("git resume {kept}")).ok();
    eventually("the preview is gone", || previews(&machine).len() == 1);
    machine
        .run("git resume preview/a")
        .exits(1)
        .says("no source or preview for `preview/a`")
        .says("sync its source first");
    end(&machine);
}

/// Starts a preview with data and the rule `volumes: delete`, and returns its name. Only syncs list the branches.
fn preview_without_polling(machine: &Machine, server: &GitServer<'_>) -> String {
    follow(machine, server, "volumes: delete", "--interval 99999h");
    let commit = push(machine, "preview/a", &file("branch", ""));
    machine.run("git sync").ok();
    let name = serves(machine, "preview/a", &commit, "branch");
    exec(machine, &name, "write /data/row draft");
    name
}

fn change_rule(machine: &Machine, server: &GitServer<'_>, rule: &str) {
    machine.file("source/orc.yaml", &MANIFEST.replace("MORE", rule));
    server.push(&file("production", ""), "Change the rule");
    machine.run("git sync").ok();
}

#[test]
#[ignore = "slow"]
fn resuming_everything_keeps_a_preview_whose_branch_was_deleted_since_the_last_poll() {
    skip::unless_installed(&["curl"]);
    let machine = Machine::new("preview-resume-early");
    let server = GitServer::new(&machine, "127.0.0.1:3000");
    let name = preview_without_polling(&machine, &server);
    let command = format!("`orc git resume {name}`");
    machine.run("git suspend preview/a").exits(0).says(&command);
    machine.run("git suspend infra/shop").ok();
    delete(&machine, "preview/a");
    machine.run("git resume").exits(0).says(&command);
    machine.run("git sync").ok();
    assert_eq!(exec(&machine, &name, "cat /data/row"), "draft");

    let commit = push(&machine, "preview/a", &file("again", ""));
    change_rule(&machine, &server, "volumes: keep");
    machine
        .run("git resume")
        .exits(0)
        .never_says("stays suspended");
    serves(&machine, "preview/a", &commit, "again");
    end(&machine);
}

#[test]
#[ignore = "slow"]
fn a_preview_returns_with_its_data_after_a_wrong_expiry() {
    skip::unless_installed(&["curl"]);
    let machine = Machine::new("preview-wrong-expiry");
    let server = GitServer::new(&machine, "127.0.0.1:3000");
    let name = preview_without_polling(&machine, &server);
    change_rule(&machine, &server, "volumes: delete, expire: 1s");
    eventually("the preview has expired", || {
        machine.run("git sync").ok();
        previews(&machine).is_empty()
    });
    change_rule(&machine, &server, "volumes: delete, expire: 30d");
    preview(&machine, "preview/a", "State", "healthy");
    assert_eq!(exec(&machine, &name, "cat /data/row"), "draft");
    end(&machine);
}

#[test]
#[ignore = "downloads restic"]
fn only_an_admin_loads_a_backup_of_production_into_a_preview() {
    skip::unless_installed(&["curl"]);
    let machine = Machine::new("preview-restore");
    let server = GitServer::local(&machine);
    crate::jobs::add_directory(&machine, "vault");
    follow(&machine, &server, "volumes: delete", "--interval 1s");
    let saved = |word| file(word, "x-backup: {to: vault, schedule: '@yearly'}");
    server.push(&saved("production"), "Add backups");
    machine.run("git sync").ok();
    for path in ["/data/row", "/state/row"] {
        exec(&machine, "shop", &format!("write {path} saved"));
    }
    machine.run("-p shop backup run").ok();
    exec(&machine, "shop", "write /data/row later");

    let commit = push(&machine, "preview/a", &saved("branch"));
    let name = serves(&machine, "preview/a", &commit, "branch");
    machine.run("access grant dev deploy shop*").ok();
    let restore = "-p preview/a backup restore web --from shop/web";
    machine
        .run_as("dev", restore)
        .exits(1)
        .says("only an admin");
    machine.run("-p preview/a backup run").exits(1);
    machine
        .run("-p preview/a backup restore web")
        .exits(1)
        .says("--from");
    machine.run(restore).exits(0).says("can read this data");
    let rows =
        |stack| ["cat /data/row", "cat /state/row"].map(|command| exec(&machine, stack, command));
    assert_eq!(
        [rows(&name), rows("shop")],
        [["saved", "saved"], ["later", "saved"]]
    );
    let url = preview(&machine, "preview/a", "State", "healthy")["Urls"][0].clone();
    answers(&machine, url.as_str().expect("a URL"), "branch");
    machine.run(restore).exits(0).says("-before-");
    machine.run("git rm preview/a").ok();
    eventually("no copy of the data is left", || {
        !machine.run("volume ls -q").ok().contains(&name)
    });
}
