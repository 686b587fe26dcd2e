//! Commands that run in a container through `exec`.

use runtime::{Error, ExecConfig};
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::support::{Machine, config, exec, start, wait_for_line};

#[test]
async fn commands_inherit_namespaces_user_environment_and_directory() {
    let machine = Machine::new();
    let runtime = machine.runtime().await;
    let mut container = config(&runtime, "c", &["stubborn"]).await;
    container.user = Some("nobody".into());
    container.env.push(("COLOUR".into(), "blue".into()));
    container.working_dir = Some("/data/deep".into());
    container.hostname = "box".into();
    let pid = start(&runtime, container).await;
    wait_for_line(&runtime, "c", "stubborn").await;

    let (code, text) = exec(&runtime, "c", &["namespaces"], |_| {}).await;
    assert_eq!(code, 0);
    let mut of_init: Vec<String> = std::fs::read_dir(format!("/proc/{pid}/ns"))
        .unwrap()
        .flatten()
        .filter(|entry| {
            !entry
                .file_name()
                .to_str()
                .unwrap()
                .ends_with("_for_children")
        })
        .map(|entry| {
            std::fs::read_link(entry.path())
                .unwrap()
                .to_str()
                .unwrap()
                .to_owned()
        })
        .collect();
    of_init.sort();
    assert_eq!(text.trim(), of_init.join(" "));

    let (_, text) = exec(&runtime, "c", &["env"], |e| {
        e.env = vec![("COLOUR".into(), "red".into())]
    })
    .await;
    assert_eq!(text, "PATH=/bin\nHOSTNAME=box\nHOME=/\nCOLOUR=red\n");
    assert_eq!(
        exec(&runtime, "c", &["cwd"], |_| {}).await.1,
        "/data/deep\n"
    );
    let to_tmp = |e: &mut ExecConfig| e.working_dir = Some("/tmp".into());
    assert_eq!(exec(&runtime, "c", &["cwd"], to_tmp).await.1, "/tmp\n");
    let (_, text) = exec(&runtime, "c", &["cat", "/proc/self/status"], |_| {}).await;
    assert!(text.contains("Uid:\t65534\t65534"), "{text}");
    let (_, text) = exec(&runtime, "c", &["cat", "/proc/self/status"], |e| {
        e.user = Some("7:8".into())
    })
    .await;
    assert!(
        text.contains("Uid:\t7\t7") && text.contains("Gid:\t8\t8"),
        "{text}"
    );

    let (_, groups) = exec(&runtime, "c", &["cat", "/proc/self/cgroup"], |e| {
        e.user = Some("0".into())
    })
    .await;
    assert!(
        !groups.contains("/orc/"),
        "the command is outside of the container's cgroup namespace: {groups}"
    );
    runtime.remove("c").await.unwrap();
    machine.assert_clean();
}

#[test]
async fn streams_are_forwarded() {
    let machine = Machine::new();
    let runtime = machine.runtime().await;
    start(&runtime, config(&runtime, "c", &["stubborn"]).await).await;

    let args = ["demo", "stdin"].map(str::to_owned).into();
    let mut session = runtime
        .exec(
            "c",
            ExecConfig {
                args,
                stdin: true,
                ..Default::default()
            },
        )
        .await
        .unwrap();
    let mut stdin = session.stdin.take().unwrap();
    stdin.write_all(&[b'x'; 200_000]).await.unwrap();
    drop(stdin);
    let mut text = String::new();
    session.stdout.read_to_string(&mut text).await.unwrap();
    assert!(text.starts_with("200000 bytes: xxx"), "{}", &text[..40]);
    assert_eq!(session.wait().await.unwrap(), 0);

    let args = ["demo", "fail", "because"].map(str::to_owned).into();
    let mut session = runtime
        .exec(
            "c",
            ExecConfig {
                args,
                ..Default::default()
            },
        )
        .await
        .unwrap();
    let mut text = String::new();
    session
        .stderr
        .take()
        .unwrap()
        .read_to_string(&mut text)
        .await
        .unwrap();
    assert_eq!(
        (session.wait().await.unwrap(), text.as_str()),
        (1, "because\n")
    );
    runtime.remove("c").await.unwrap();
    machine.assert_clean();
}

#[test]
async fn exit_codes_and_errors_are_reported() {
    let machine = Machine::new();
    let runtime = machine.runtime().await;
    start(&runtime, config(&runtime, "c", &["stubborn"]).await).await;
    assert_eq!(exec(&runtime, "c", &["exit", "42"], |_| {}).await.0, 42);
    for (command, code) in [("nonesuch", 127), ("/etc/passwd", 126)] {
        let config = ExecConfig {
            args: vec![command.into()],
            ..Default::default()
        };
        let error = runtime.exec("c", config).await.err().unwrap();
        assert_eq!(error.exit_code(), Some(code), "{error}");
    }
    runtime.signal("c", 9).await.unwrap();
    runtime.wait("c").await.unwrap();
    let config = ExecConfig {
        args: vec!["demo".into()],
        ..Default::default()
    };
    assert!(matches!(
        runtime.exec("c", config).await.err(),
        Some(Error::NotRunning { .. })
    ));
    runtime.remove("c").await.unwrap();
    machine.assert_clean();
}

#[test]
async fn timeouts_kill_a_command_with_its_children() {
    let machine = Machine::new();
    let runtime = machine.runtime().await;
    let mut container = config(&runtime, "c", &["stubborn"]).await;
    // Without an init, nobody would reap the orphans of a killed command.
    container.init = true;
    start(&runtime, container).await;
    wait_for_line(&runtime, "c", "stubborn").await;
    let (code, _) = exec(&runtime, "c", &["exec", "stubborn"], |e| {
        e.timeout_ms = Some(300)
    })
    .await;
    assert_eq!(code, 137);
    wait_for_pids(&runtime, 2).await;

    let args = ["demo", "exec", "stubborn"].map(str::to_owned).into();
    let session = runtime
        .exec(
            "c",
            ExecConfig {
                args,
                ..Default::default()
            },
        )
        .await
        .unwrap();
    wait_for_pids(&runtime, 4).await;
    drop(session);
    wait_for_pids(&runtime, 2).await;
    runtime.remove("c").await.unwrap();
    machine.assert_clean();
}

#[test]
async fn the_cgroup_of_a_command_is_removed_although_a_child_outlived_it() {
    let machine = Machine::new();
    let runtime = machine.runtime().await;
    let mut container = config(&runtime, "c", &["stubborn"]).await;
    container.init = true;
    start(&runtime, container).await;
    wait_for_line(&runtime, "c", "stubborn").await;
    exec(&runtime, "c", &["background"], |_| {}).await;
    wait_for_pids(&runtime, 3).await;
    let cgroup = (machine.cgroups().iter())
        .flat_map(|engine| engine.join("c").read_dir().into_iter().flatten())
        .map(|entry| entry.unwrap().path())
        .find(|path| path.is_dir())
        .expect("the child keeps its cgroup");
    let child = std::fs::read_to_string(cgroup.join("cgroup.procs")).unwrap();
    let child = Pid::from_raw(child.trim().parse().unwrap()).unwrap();
    kill_process(child, Signal::KILL).unwrap();
    wait_for_pids(&runtime, 2).await;

    exec(&runtime, "c", &["exit", "0"], |_| {}).await;
    assert!(!cgroup.exists(), "{} remains", cgroup.display());
    runtime.remove("c").await.unwrap();
    machine.assert_clean();
}

/// Waits until the container has the given number of processes.
async fn wait_for_pids(runtime: &runtime::Runtime, expect: u64) {
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(20);
    while runtime.stats(vec!["c".into()]).await["c"].pids != expect {
        assert!(
            std::time::Instant::now() < deadline,
            "the container never had {expect} processes"
        );
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
}

#[test]
async fn concurrent_commands_get_their_own_exit_codes() {
    let machine = Machine::new();
    let runtime = machine.runtime().await;
    start(&runtime, config(&runtime, "c", &["stubborn"]).await).await;
    let commands = (0..20).map(async |number: i32| {
        let text = number.to_string();
        exec(&runtime, "c", &["exit", &text], |_| {}).await.0
    });
    let codes = futures_util::future::join_all(commands).await;
    assert_eq!(codes, (0..20).collect::<Vec<_>>());
    let (code, text) = exec(&runtime, "c", &["background"], |_| {}).await;
    assert!(code == 0 && text.starts_with("left "), "{text}");
    runtime.remove("c").await.unwrap();
    machine.assert_clean();
}
