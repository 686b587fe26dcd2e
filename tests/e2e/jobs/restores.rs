//! A restore brings back everything that the service needs, or else leaves it as it was.

use super::{NEVER, add_directory, in_box, job, leaves_nothing, start_box};
use crate::bad_days::with_demo;
use crate::data::{demo, stack};
use crate::support::{GitServer, Machine, eventually};

#[test]
#[ignore = "slow"]
fn the_previous_data_returns_if_the_service_fails_on_the_restored_data() {
    let machine = Machine::new("restore-crashes");
    add_directory(&machine, "vault");
    machine.shell("mkdir -m 777 host").ok();
    start_box(
        &machine,
        ", './host:/host', 'uploads:/uploads'",
        ", consistency: live",
    );
    in_box(
        &machine,
        "touch /data/poison; echo old | tee /host/file /uploads/file",
    );
    machine.run("job run box/backup").ok();
    in_box(
        &machine,
        "rm /data/poison /uploads/file; echo new | tee /data/file /host/file",
    );

    machine
        .run("backup restore box")
        .exits(1)
        .says("does not work on the restored data")
        .says("the previous data is back in place")
        .says("shop_data-rejected-");
    eventually("the service runs again", || {
        machine.container("box")["State"] == "running"
    });
    assert_eq!(
        in_box(&machine, "cat /data/file /host/file; ls /uploads"),
        "new\nnew"
    );
    assert_eq!(
        machine.shell("cat .orc-restore/host-rejected-*/file").ok(),
        "old"
    );
    eventually("no empty volume is left", || {
        !machine.run("volume ls").ok().contains("-before-")
    });

    // A user who wants that data anyway stops the service first.
    machine.run("stop").ok();
    machine
        .run("backup restore box")
        .exits(0)
        .says("stays stopped");
    assert_eq!(machine.shell("cat host/file").ok(), "old");
    leaves_nothing(machine, "vault");
}

#[test]
#[ignore = "slow"]
fn a_service_that_crashes_after_seconds_fails_the_test_and_the_restore() {
    let machine = Machine::new("restore-late-crash");
    add_directory(&machine, "vault");
    let file = start_box(&machine, "", ", consistency: live");
    let late = file.replace("&& exec sleep 1000", "&& exec sleep 1000; sleep 3; exit 1");
    machine.compose(&late).run("up -d").ok();
    in_box(&machine, "echo >/data/poison");
    machine.run("job run box/backup").ok();
    in_box(&machine, "mv /data/poison /data/harmless");
    machine.run("backup verify").exits(1).says("`box` exited");
    machine
        .run("backup restore box")
        .exits(1)
        .says("the previous data is back in place");
}

#[test]
#[ignore = "slow"]
fn a_restore_into_staging_does_not_replace_a_directory_of_production() {
    let machine = Machine::new("restore-shared");
    add_directory(&machine, "vault");
    machine.shell("mkdir -m 777 host").ok();
    start_box(&machine, ", './host:/host'", ", consistency: live");
    machine.run("job run box/backup").ok();
    machine.run("-p staging up -d").ok();
    machine
        .run("-p staging backup restore box --from shop/box")
        .exits(1)
        .says("would also replace the data of `shop/box`");
}

#[test]
#[ignore = "slow"]
fn a_dump_comes_with_the_other_mounts_and_no_client_sees_it_half_loaded() {
    let machine = Machine::new("restore-dump");
    add_directory(&machine, "vault");
    machine.shell("mkdir -m 777 gate").ok();
    let load = "nslookup -type=a box. && cat >/data/rows && until [ -e /gate/code ]; do sleep 0.1; done && exit $$(cat /gate/code)";
    let dump = format!(", consistency: {{dump: [cat, /data/rows], load: [sh, -c, '{load}']}}");
    let file = start_box(&machine, ", 'uploads:/uploads', './gate:/gate:ro'", &dump);
    let client = "  client: {image: localhost/box, pull_policy: never, command: sleep 1000, stop_signal: SIGKILL}";
    machine.compose(&(file.replace("{dump:", "{covers: /data, dump:") + client));
    machine.run("up -d").exits(0).never_says("warning");
    in_box(
        &machine,
        "echo old | tee /data/rows /data/index /uploads/photo",
    );
    machine.run("job run box/backup").ok();
    assert_eq!(machine.run("backup extract box /uploads/photo").ok(), "old");
    assert_eq!(machine.run("backup dump box").ok(), "old");
    in_box(&machine, "echo new | tee /data/rows /uploads/photo");

    let finds_box = || machine.run("exec -T client nslookup -type=a box.").code == 0;
    let restore = machine.start("backup restore box");
    eventually("the dump is being loaded", || {
        machine.run("exec -T box cat /data/rows").stdout == "old\n"
    });
    assert!(!finds_box());
    machine.shell("echo 3 >code; mv code gate").ok();
    restore.says("the previous data is back in place");
    drop(restore);
    eventually("the service is back", finds_box);
    assert_eq!(
        in_box(&machine, "cat /data/rows /uploads/photo"),
        "new\nnew"
    );

    machine.shell("echo 0 >gate/code").ok();
    machine.run("backup restore box").ok();
    assert_eq!(in_box(&machine, "cat /data/* /uploads/photo"), "old\nold");
    assert!(finds_box());
    machine.run("backup verify").ok();
    leaves_nothing(machine, "vault");
}

#[test]
#[ignore = "slow"]
fn a_restore_waits_for_a_job_while_the_service_runs_and_the_job_can_be_stopped() {
    let machine = Machine::new("restore-job");
    add_directory(&machine, "vault");
    let file = start_box(&machine, "", ", consistency: live");
    let jobs = "    x-jobs: {report: {command: [sleep, '4141']}, inside: {exec: true, command: [sleep, '4242']}}";
    machine.compose(&(file + jobs)).run("up -d").ok();
    machine.run("job run box/backup").ok();
    for (name, process) in [("inside", "sleep 4242"), ("report", "sleep 4141")] {
        machine.run(&format!("job run -d {name}")).ok();
        eventually("the job runs", || !machine.pids_of(process).is_empty());
    }
    machine.run("job stop inside").exits(0).says("stopped");
    eventually("its command has ended", || {
        machine.pids_of("sleep 4242").is_empty()
    });

    let restore = machine.start("backup restore box");
    restore.says("job stop box/report");
    assert_eq!(machine.container("box")["State"], "running");
    machine.run("job stop report").ok();
    assert!(machine.pids_of("sleep 4141").is_empty());
    restore.says("restore succeeded");
    drop(restore);
    assert_eq!(
        job(&machine, "box/report")["Problem"],
        "it was stopped with `orc job stop`"
    );
    machine
        .run("job stop report")
        .exits(0)
        .says("is not running");
    leaves_nothing(machine, "vault");
}

#[test]
#[ignore = "slow"]
fn a_followed_stack_keeps_its_committed_files_through_a_restore() {
    let machine = Machine::new("restore-tracked");
    add_directory(&machine, "vault");
    let server = GitServer::local(&machine);
    let file = format!(
        "name: shop
services:
  web:
    image: orc/demo
    command: demo sleep
    volumes: ['./site:/site', './site/page:/page:ro']
    x-backup: {{to: vault, schedule: {NEVER}}}"
    );
    machine
        .shell("mkdir source/site; cd source/site; echo first | tee page dropped seed")
        .ok();
    server.push(&file, "Start");
    machine
        .run(&format!("git add {} --name infra", server.url))
        .exits(0)
        .never_says("leave out");
    let write = |path: &str, text: &str| {
        machine
            .run(&format!(
                "-p shop exec -T web demo write /site/{path} {text}"
            ))
            .ok();
    };
    write("seed", "grown");
    write("upload", "saved");
    machine.run("-p shop job run web/backup").ok();
    machine
        .shell("echo second >source/site/page; rm source/site/dropped")
        .ok();
    server.commit("Change the page");
    machine.run("git sync infra").ok();
    write("upload", "later");

    machine.run("-p shop backup restore web").ok();
    let read = |path: &str| machine.run(&format!("-p shop exec -T web demo cat /site/{path}"));
    for (path, text) in [("page", "second"), ("seed", "grown"), ("upload", "saved")] {
        assert_eq!(read(path).ok(), text);
    }
    read("dropped").exits(1);

    let with_volume = file.replace("volumes: [", "volumes: ['new:/new', ") + "\nvolumes: {new: }";
    server.push(&with_volume, "Add a volume");
    machine
        .run("git sync infra")
        .exits(0)
        .says("starts on the new, empty volume `shop_new`");
}

#[test]
#[ignore = "slow"]
fn the_copy_for_a_test_reaches_no_socket_of_the_host() {
    let machine = Machine::new("verify-confined");
    add_directory(&machine, "vault");
    machine.shell("mkdir -p shared/run").ok();
    let _server = std::os::unix::net::UnixListener::bind(machine.work().join("shared/run/api"))
        .expect("a socket");
    let file = start_box(&machine, ", './shared:/shared:ro'", ", consistency: live");
    let check = "    healthcheck: {test: 'test -e /tmp/real || test ! -S /shared/run/api', interval: 200ms}";
    machine.compose(&(file + check)).run("up -d").ok();
    in_box(
        &machine,
        "test -S /shared/run/api; mkdir -p /tmp; echo | tee /tmp/real /data/file",
    );
    machine.run("job run box/backup").ok();
    machine.run("backup verify").ok();
    leaves_nothing(machine, "vault");
}

#[test]
#[ignore = "slow"]
fn files_inside_the_directory_of_a_dump_are_restored() {
    let machine = Machine::new("restore-nested");
    add_directory(&machine, "vault");
    machine
        .shell("mkdir -p app/files/uploads; chmod -R 777 app")
        .ok();
    let dump = ", consistency: {covers: /db, dump: [cat, /db/rows], load: [sh, -c, 'test -e /uploads/photo && cat >/db/rows']}";
    start_box(
        &machine,
        ", './app:/db', './app/files/uploads:/uploads'",
        dump,
    );
    in_box(&machine, "echo old | tee /db/rows /uploads/photo");
    machine.run("job run box/backup").ok();
    in_box(&machine, "echo new | tee /db/rows /uploads/photo");
    machine.run("backup restore box").ok();
    assert_eq!(in_box(&machine, "cat /db/rows /uploads/photo"), "old\nold");
    machine.run("backup verify").ok();
    leaves_nothing(machine, "vault");
}

#[test]
#[ignore = "slow"]
fn each_volume_gets_its_own_files_after_one_has_taken_the_path_of_another() {
    let machine = Machine::new("restore-swapped");
    add_directory(&machine, "vault");
    let file = start_box(&machine, ", 'uploads:/uploads'", ", consistency: live");
    in_box(&machine, "echo rows >/data/file; echo photo >/uploads/file");
    machine.run("job run box/backup").ok();
    in_box(&machine, "rm /data/file /uploads/file");
    let moved = file.replace(
        "'data:/data', 'uploads:/uploads'",
        "'data:/db', 'uploads:/data'",
    );
    machine.compose(&moved).run("up -d").ok();
    machine.run("backup restore box").ok();
    assert_eq!(in_box(&machine, "cat /db/file /data/file"), "rows\nphoto");
    leaves_nothing(machine, "vault");
}

#[test]
#[ignore = "slow"]
fn a_site_gets_the_newest_backup_of_a_volume_whose_services_wait_for_a_database() {
    crate::support::skip_own_setup();
    let old = Machine::new("restore-order-old");
    let key = add_directory(&old, "vault");
    let mut file = start_box(&old, "", ", consistency: live");
    for name in ["app", "worker"] {
        file += &format!(
            "  {name}:
    image: orc/demo
    command: demo sleep
    depends_on: [box]
    volumes: ['uploads:/uploads']
    x-backup: {{to: vault, schedule: {NEVER}, consistency: live}}
"
        );
    }
    old.compose(&file).run("up -d").ok();
    for name in ["app", "worker"] {
        old.run(&format!("exec -T {name} demo write /uploads/last {name}"))
            .ok();
        old.run(&format!("job run {name}/backup")).ok();
    }
    old.run("backup run box").ok();

    let new = Machine::new("restore-order-new");
    new.install_restic();
    let vault = old.work().join("vault");
    new.run(&format!(
        "cluster restore --no-install --from {} --key {key}",
        vault.display()
    ))
    .ok();
    assert_eq!(
        new.run("-p shop exec -T app demo cat /uploads/last").ok(),
        "worker"
    );
}

#[test]
#[ignore = "slow"]
fn a_restore_says_why_the_database_cannot_start_for_its_dump() {
    let machine = Machine::new("restore-no-start");
    add_directory(&machine, "vault");
    machine.file("settings", "any");
    let dump = ", consistency: {covers: /data, dump: [echo, rows], load: [wc]}";
    let file = start_box(&machine, "", dump);
    machine.run("job run box/backup").ok();
    machine
        .compose(&file.replace("'data:/data'", "'data:/data', './settings:/settings:ro'"))
        .run("up -d")
        .ok();
    machine.shell("rm settings").ok();
    machine
        .run("backup restore box")
        .exits(1)
        .says("`box` cannot start")
        .says("settings");
}

#[test]
#[ignore = "slow"]
fn the_replaced_files_of_a_bind_mount_reach_neither_an_image_nor_git() {
    let machine = Machine::new("restore-private");
    add_directory(&machine, "vault");
    let backup = format!("x-backup: {{to: vault, schedule: {NEVER}}}");
    let web = format!("volumes: ['./app/uploads:/uploads'], {backup}");
    let built = format!("  app: {{build: app, {}}}", with_demo("sleep"));
    machine
        .file("app/Dockerfile", "FROM scratch\nCOPY . /src\n")
        .file("app/.dockerignore", "uploads\n")
        .file("app/.gitignore", "uploads\n")
        .compose(&(stack(&[("web", &web)]) + &built));
    machine.run("up -d").ok();
    demo(&machine, "web", "write /uploads/private old").ok();
    machine.run("backup run web").ok();
    demo(&machine, "web", "write /uploads/private new").ok();
    machine.run("backup restore web").ok();

    machine.run("up -d --build").ok();
    let copied = machine.run("exec -T app /bin/demo ls /src");
    let copied = Vec::from_iter(copied.ok().split_whitespace());
    assert_eq!(copied, [".dockerignore", ".gitignore", "Dockerfile"]);
    let added = machine.shell("cd app; git init -q; git add .; git ls-files");
    assert_eq!(added.ok(), copied.join("\n"));
    let kept = machine.shell("cat app/.orc-restore/uploads-before-*/private");
    assert_eq!(kept.ok(), "new");
}
