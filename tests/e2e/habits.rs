//! What people who come from Docker Compose expect of everyday commands.

use crate::support::{Machine, eventually};

const SLEEPER: &str = "image: orc/demo, command: [demo, sleep]";

fn id(machine: &Machine, service: &str) -> String {
    machine.run(&format!("ps -q {service}")).ok().to_owned()
}

#[test]
fn down_keeps_the_services_of_another_file_and_the_containers_of_run() {
    let machine = Machine::new("other-file");
    machine.compose(&format!("services: {{web: {{{SLEEPER}}}}}"));
    machine.file("tests.yaml", &format!("services: {{db: {{{SLEEPER}}}}}"));
    machine.run("up -d").ok();
    machine.run("run -d --name job web").ok();
    machine.run("-f tests.yaml up -d").says("orphan").ok();
    machine
        .run("-f tests.yaml down -v")
        .says("--remove-orphans")
        .ok();
    assert_eq!(machine.run("ps -aq").ok().lines().count(), 2);
    machine.run("stop").ok();
    machine.run("exec job demo echo").ok();
    machine.run("down --remove-orphans").ok();
    assert_eq!(machine.run("ps -aq").ok(), "");
    machine.leaves_nothing();
}

#[test]
fn down_of_a_service_deletes_its_volume_but_not_that_of_a_running_dependency() {
    let machine = Machine::new("reset-one");
    machine.compose(&format!(
        "services:
  db: {{{SLEEPER}, volumes: ['rows:/data']}}
  web: {{{SLEEPER}, volumes: ['files:/data'], depends_on: [db]}}
volumes: {{rows: {{}}, files: {{}}}}"
    ));
    machine.run("up -d").ok();
    for service in ["db", "web"] {
        machine
            .run(&format!("exec {service} demo write /data/a old"))
            .ok();
    }
    machine
        .run("down -v web")
        .says("orc trash restore")
        .never_says("warning")
        .ok();
    machine.run("up -d db").ok();
    assert_eq!(machine.run("volume ls -q").ok(), "work_rows");
    machine
        .run("up -d --scale web=2")
        .never_says("warning")
        .ok();
    machine.run("exec web demo cat /data/a").exits(1);
    machine.run("exec db demo cat /data/a").says("old").ok();
    machine.leaves_nothing();
}

#[test]
fn after_down_a_written_anonymous_volume_is_named_once_and_can_be_restored() {
    let machine = Machine::new("detached");
    machine.compose(&format!(
        "services: {{web: &web {{{SLEEPER}, volumes: [/written]}}, idle: *web}}"
    ));
    machine.run("up -d").ok();
    machine.run("exec web demo write /written/a old").ok();
    machine.run("down").ok();
    let command = machine.run("up -d").suggestion();
    assert_eq!(command.split_whitespace().count(), 3, "{command}");
    machine.run("exec web demo cat /written/a").exits(1);
    machine
        .run("up -d --force-recreate")
        .never_says("restore")
        .ok();
    machine.run(&command).ok();
    machine.run("exec web demo cat /written/a").says("old").ok();

    assert_eq!(machine.run("volume ls -q").ok().lines().count(), 4);
    machine.run("prune -y --volumes").ok();
    assert_eq!(machine.run("volume ls -q").ok().lines().count(), 2);
    machine.leaves_nothing();
}

#[test]
fn a_renewed_anonymous_volume_comes_back_only_with_the_printed_commands() {
    let machine = Machine::new("renewed");
    machine.compose(&format!(
        "services: {{web: {{{SLEEPER}, volumes: [/own]}}}}"
    ));
    for undoes in [true, false] {
        machine.run("up -d").ok();
        machine.run("exec web demo write /own/a old").ok();
        let restored = machine.run(&machine.run("up -d -V").suggestion());
        for command in match undoes {
            true => vec![restored.suggestion()],
            false => vec!["down".to_owned(), "up -d".to_owned()],
        } {
            machine.run(&command).ok();
        }
        assert_eq!(machine.run("exec web demo cat /own/a").code == 0, undoes);
    }
    machine.leaves_nothing();
}

#[test]
fn only_the_volumes_of_returning_replicas_are_named_and_imported_ones_are_used() {
    let machine = Machine::new("detached-replicas");
    machine.compose(&format!(
        "services: {{web: {{{SLEEPER}, volumes: [/own]}}}}"
    ));
    machine.run("up -d --scale web=3").ok();
    for replica in ["web-1", "web-2", "web-3"] {
        machine
            .run(&format!("exec {replica} demo write /own/a {replica}"))
            .ok();
    }
    machine.run("up -d").ok();
    let volumes = machine.run("volume ls -q");
    let [first, second, third] = Vec::from_iter(volumes.ok().lines())[..] else {
        panic!("not three volumes: {volumes}");
    };
    machine
        .run("up -d --scale web=2")
        .says(second)
        .never_says(third)
        .ok();
    machine.run(&format!("volume restore {third}")).exits(1);

    machine.run("down").ok();
    machine
        .run(&format!("volume export {third} -o third.tar"))
        .ok();
    machine
        .run(&format!("volume import --replace {first} third.tar"))
        .ok();
    machine.run("up -d").never_says("restore").ok();
    machine.run("exec web demo cat /own/a").says("web-3").ok();
    machine.leaves_nothing();
}

#[test]
fn a_changed_secret_file_stays_pending_while_a_container_has_the_old_one() {
    let machine = Machine::new("pending-secret");
    machine.compose(&format!(
        "services: {{web: {{{SLEEPER}, scale: 2, secrets: [key]}}}}\nsecrets: {{key: {{file: key}}}}"
    ));
    machine.file("key", "first").run("up -d").ok();
    for (command, code) in [("start", 0), ("restart web-2", 1)] {
        let outcome = machine.file("key", command).run(command);
        assert_eq!(
            outcome.exits(code).stderr.contains("old copy"),
            code == 1,
            "{outcome}"
        );
        machine.run("up -d").ok();
        assert_eq!(
            machine.run("exec web-1 demo cat /run/secrets/key").ok(),
            command
        );
    }
    machine.leaves_nothing();
}

#[test]
fn a_private_secret_file_keeps_the_owner_that_it_was_given() {
    let machine = Machine::new("owned-secret");
    machine.compose(&format!(
        "services: {{db: &db {{{SLEEPER}, secrets: [key]}}, app: {{<<: *db, user: '7:8'}}}}\nsecrets: {{key: {{file: key}}}}"
    ));
    machine
        .file("key", "text")
        .shell("chown 999:998 key; chmod 400 key")
        .ok();
    machine.run("up -d").ok();
    for (service, owner) in [("db", "0400 999:998"), ("app", "0400 7:8")] {
        machine
            .run(&format!("exec {service} demo stat /run/secrets/key"))
            .says(owner);
    }
    machine.leaves_nothing();
}

#[test]
fn dry_runs_of_cp_commit_and_export_change_nothing() {
    let machine = Machine::new("dry-copies");
    machine.compose(&format!("services: {{web: {{{SLEEPER}}}}}"));
    machine.file("note", "text").run("up -d").ok();
    for command in [
        "cp note web:/",
        "cp web:/etc/hosts out",
        "export -o out web",
        "commit web copy",
    ] {
        machine
            .run(&format!("--dry-run {command}"))
            .says("work-web-1")
            .ok();
    }
    machine.run("exec web demo cat /note").exits(1);
    machine.run("image ls").never_says("copy").ok();
    assert!(!machine.work().join("out").exists());
    machine.leaves_nothing();
}

#[test]
fn restart_applies_a_changed_secret_file_with_its_mode_and_keeps_the_container() {
    let machine = Machine::new("renewed-secret");
    machine.compose(&format!(
        "name: shop\nservices: {{web: {{{SLEEPER}, secrets: [key]}}}}\nsecrets: {{key: {{file: '${{KEY:-key}}'}}}}"
    ));
    machine.file("key", "one").file("other", "other");
    machine.shell("chmod 600 key").ok();
    machine.run("up -d").ok();
    machine
        .run("exec web demo stat /run/secrets/key")
        .says("600");
    let (first, secret) = (id(&machine, "web"), || {
        machine.run("exec web demo cat /run/secrets/key")
    });
    for (text, command) in [
        ("two", "restart"),
        ("three", "-p shop restart"),
        ("four", "start"),
    ] {
        if command == "start" {
            machine.run("stop").ok();
            machine.kill_engine();
        }
        machine.file("key", text);
        machine.run(command).never_says("warning").ok();
        assert_eq!(secret().ok(), text);
    }
    machine.run("up -d").ok();
    assert_eq!(id(&machine, "web"), first);

    // The file now names another secret, which only `up` may apply.
    machine.file("key", "five").file(".env", "KEY=other");
    machine.run("restart");
    assert_ne!(secret().ok(), "other");
    machine.leaves_nothing();
}

#[test]
fn restart_fails_unless_it_applies_a_changed_secret_file() {
    let machine = Machine::new("rotated-secret");
    let file = format!(
        "name: shop
services:
  db: {{{SLEEPER}}}
  web: {{{SLEEPER}, secrets: [key], depends_on: {{db: {{condition: service_started, restart: true}}}}}}
secrets: {{key: {{file: key}}}}"
    );
    machine
        .file("app/compose.yaml", &file)
        .file("app/key", "one");
    machine.run("-f app/compose.yaml up -d").ok();
    let secret = || machine.run("-p shop exec web demo cat /run/secrets/key");
    for name in ["web", "shop-web-1", "db"] {
        machine.file("app/key", name);
        machine.run(&format!("-p shop restart {name}")).ok();
        assert_eq!(secret().ok(), name);
    }
    let fails = |command: &str, reason: &str| {
        let run = machine.run(command);
        run.exits(1).says("keeps its old copy").says(reason);
        assert_eq!(secret().ok(), "db");
    };
    machine.shell("rm app/key").ok();
    fails("-p shop restart web", "No such file");
    // Without the project, the stored paths may belong to another machine.
    machine.shell("rm app/compose.yaml").ok();
    machine.run("-p shop restart web").ok();
    machine.file("app/key", "new");
    fails("-p shop restart web", "no Compose file");
    machine
        .file("app/compose.yaml", &file)
        .file("app/key", "db");
    machine.run("-p shop scale web=2").ok();
    machine.file("app/key", "new");
    fails("-p shop restart shop-web-1", "together");

    // An update whose containers cannot start leaves the old containers running.
    let stuck = file.replace("secrets: [key]", "secrets: [key], entrypoint: [/missing]");
    machine.file("app/compose.yaml", &stuck);
    machine
        .run("-f app/compose.yaml up -d --scale web=2")
        .exits(1);
    machine
        .run("-p shop restart web")
        .exits(1)
        .says("keeps its old copy");

    machine.compose(&file).file("key", "new");
    machine.leaves_nothing();
}

#[test]
fn a_diff_names_a_tag_that_has_moved() {
    let machine = Machine::new("diff-tag");
    let build = |release: u32| {
        machine.file(
            "app/Dockerfile",
            &format!("FROM orc/demo\nENV RELEASE={release}"),
        );
        machine.run("image build -t localhost/app app").ok();
    };
    build(1);
    machine.compose("services: {web: {image: localhost/app, command: [demo, sleep]}}");
    machine.run("up -d").ok();
    machine.run("diff").exits(0);
    build(2);
    machine.run("diff").exits(2).says("image  localhost/app ");
    machine.run("up -d").ok();
    machine.run("diff").exits(0);
    machine.leaves_nothing();
}

#[test]
fn containers_stay_when_the_definition_of_their_network_changes() {
    let machine = Machine::new("reconnected");
    let up = |network: &str| {
        machine.compose(&format!(
            "services:
  db: {{image: orc/demo, command: [demo, serve]}}
  web: {{{SLEEPER}, depends_on: [db]}}
networks: {{default: {{{network}}}}}"
        ));
        machine.run("up -d").ok();
        eventually("`web` reaches `db`", || {
            machine.run("exec web demo get http://db/healthz").code == 0
        });
        machine.run("ps -q").ok().to_owned()
    };
    let first = up("");
    assert_eq!(up("labels: {team: shop}"), first);
    for prefix in ["10.91.1.", "10.91.2."] {
        assert_eq!(
            up(&format!("ipam: {{config: [{{subnet: {prefix}0/24}}]}}")),
            first
        );
        machine.run("exec web demo resolve db").says(prefix).ok();
        machine
            .run("exec web demo cat /etc/hosts")
            .says(prefix)
            .ok();
    }
    assert_eq!(
        up("internal: true, ipam: {config: [{subnet: 10.91.2.0/24}]}"),
        first
    );
    machine.leaves_nothing();
}

#[test]
fn commands_outlive_their_client() {
    let machine = Machine::new("outlives");
    machine.with_box().compose(
        "services: {box: {build: box, command: [sleep, '999'], stop_signal: KILL, volumes: ['./out:/out']}}",
    );
    machine.run("up -d").ok();
    for (name, command) in [("exec", "exec -T"), ("run", "run --rm -T")] {
        let script = format!(
            ": >/out/{name}; until [ -e /out/{name}-go ]; do echo; sleep 0.1; done; cat; : >/out/{name}-done"
        );
        machine
            .shell(&format!(
                "mkfifo {name}; {} {command} box sh -c '{script}' <>{name} >/dev/null 2>&1 &
                 until [ -e out/{name} ]; do sleep 0.05; done; kill -9 $!",
                machine.orc_path()
            ))
            .ok();
        machine.file(&format!("out/{name}-go"), "");
        eventually("the command finishes", || {
            machine.work().join(format!("out/{name}-done")).exists()
        });
    }
    eventually("`--rm` removes the container", || {
        machine.run("ps -aq").ok().lines().count() == 1
    });
    machine.leaves_nothing();
}

#[test]
fn a_program_gets_a_stop_signal_that_came_before_its_handler() {
    let machine = Machine::new("early-signal");
    machine.with_box().compose(
        "services: {box: {build: box, stop_grace_period: 1m, command: [sh, -c, 'sleep 2; trap \"exit 7\" TERM; sleep 999 & wait']}}",
    );
    machine.run("up -d").ok();
    machine.run("stop").ok();
    assert_eq!(machine.container("box")["ExitCode"], 7);
    machine.leaves_nothing();
}

#[test]
fn containers_do_not_inherit_the_limits_of_the_shell_that_starts_the_engine() {
    let machine = Machine::new("shell-limits");
    machine.compose(&format!("services: {{web: {{{SLEEPER}}}}}"));
    let line = format!(
        "ulimit -Sn 512; ulimit -Ss 4096; ulimit -St 9999; exec {} up -d",
        machine.orc_path()
    );
    machine.shell(&line).ok();
    let limits = machine.run("exec web demo cat /proc/1/limits");
    limits
        .says("8388608")
        .never_says(" 512 ")
        .never_says("9999")
        .ok();
    machine.leaves_nothing();
}

#[test]
fn outside_a_project_ps_and_stats_show_all_stacks() {
    let machine = Machine::new("all-stacks");
    machine.compose(&format!("services: {{web: {{{SLEEPER}}}}}"));
    for stack in ["blog", "shop"] {
        machine.run(&format!("-p {stack} up -d")).ok();
    }
    for command in ["ps", "stats --no-stream"] {
        let outside = machine.shell(&format!("cd / && {} {command}", machine.orc_path()));
        outside.says("blog").says("shop").ok();
        machine
            .run(&format!("-p blog {command}"))
            .never_says("shop")
            .ok();
    }
    for stack in ["blog", "shop"] {
        machine.run(&format!("-p {stack} down -v")).ok();
    }
    machine.leaves_nothing();
}

#[test]
fn up_recreates_a_volume_with_other_options_only_after_a_confirmation() {
    let machine = Machine::new("changed-volume");
    let file = |volume: &str| {
        format!(
            "services: {{web: {{{SLEEPER}, volumes: ['data:/data']}}}}\nvolumes: {{data: {{{volume}}}}}"
        )
    };
    machine.compose(&file("")).run("up -d").ok();
    machine.run("exec web demo write /data/a old").ok();
    machine.run("up -d -y").ok();
    machine.compose(&file("driver_opts: {type: tmpfs, device: tmpfs}"));
    machine.run("up -d").exits(1).says("orc up -y");
    machine.run("up -d -y --no-recreate").exits(1);
    machine.run("exec web demo cat /data/a").says("old").ok();
    machine.run("down").ok();
    let borrowed = file("name: work_data, driver_opts: {type: tmpfs, device: tmpfs}");
    machine.file("other.yaml", &borrowed);
    machine.run("-p other -f other.yaml up -d -y").exits(1);
    machine.run("up -d -y").says("orc trash restore").ok();
    machine.run("exec web demo cat /data/a").exits(1);
    machine.leaves_nothing();
}

#[test]
fn up_warns_only_about_an_optional_dependency_that_has_failed() {
    let machine = Machine::new("optional");
    for (code, warns) in [(0, false), (1, true)] {
        machine.compose(&format!(
            "services:
  cache: {{{SLEEPER}, healthcheck: {{test: [CMD, demo, exit, '{code}'], interval: 100ms, retries: 1}}}}
  app: {{{SLEEPER}, depends_on: {{cache: {{condition: service_healthy, required: false}}}}}}"
        ));
        let up = machine.run("up -d");
        up.ok();
        assert_eq!(
            up.stderr.contains("optional dependency `cache`"),
            warns,
            "{up}"
        );
        machine.run("down").ok();
    }
    machine.leaves_nothing();
}

#[test]
fn status_only_warns_about_a_finished_service_with_a_published_port() {
    let machine = Machine::new("test-runner");
    for (code, severity) in [(0, "warning"), (1, "error")] {
        machine.compose(&format!(
            "services: {{tests: {{image: orc/demo, command: [demo, exit, '{code}'], ports: ['9323:80']}}}}"
        ));
        machine.run("up");
        let status = machine.run("status --format json").json();
        assert_eq!(status[0]["Problems"][0]["Severity"], severity);
    }
    machine.leaves_nothing();
}
