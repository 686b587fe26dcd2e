//! Engines and shims that die while containers run.

use std::time::{Duration, Instant};

use futures_util::StreamExt;
use runtime::{Error, FoundState, LogQuery, Runtime};
use rustix::process::Signal;

use crate::support::{Machine, config, exec, output, shims, start, wait_for_line};

/// Simulates an engine that dies, and opens a new one.
async fn restart_engine(machine: &Machine, old: Runtime) -> Runtime {
    drop(old);
    open_again(machine).await
}

/// Waits for the store's lock. Tasks that watch shims hold it until they end.
async fn open_again(machine: &Machine) -> Runtime {
    let deadline = Instant::now() + Duration::from_secs(10);
    loop {
        match Runtime::open(machine.config.clone()).await {
            Ok(runtime) => return runtime,
            Err(error) if Instant::now() > deadline => panic!("{error}"),
            Err(_) => tokio::time::sleep(Duration::from_millis(5)).await,
        }
    }
}

fn alive(pid: u32) -> bool {
    std::fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

/// Runs `work` as a separate engine. All of its tasks end with it, as after `kill -9`.
fn engine<T>(work: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .unwrap();
    let value = runtime.block_on(work);
    runtime.shutdown_timeout(Duration::from_secs(10));
    value
}

#[tokio::test]
async fn an_engine_without_cgroups_starts_no_container_with_limits() {
    let mut machine = Machine::new();
    let runtime = machine.runtime().await;
    let mut limited = config(&runtime, "limited", &["polite"]).await;
    limited.resources.memory_bytes = Some(64 << 20);
    runtime.create(limited).await.unwrap();

    machine.config.abilities.cgroups = host_ops::abilities::Cgroups::Unavailable;
    let runtime = restart_engine(&machine, runtime).await;
    let error = runtime.start("limited").await.unwrap_err().to_string();
    assert!(error.contains("cgroup controller `memory`"), "{error}");

    machine.config.abilities = Default::default();
    let runtime = restart_engine(&machine, runtime).await;
    runtime.remove("limited").await.unwrap();
    machine.assert_clean();
}

#[test]
fn new_engines_adopt_running_containers_and_report_exited_ones() {
    let machine = Machine::new();
    let first = machine.config.clone();
    let (pid, started) = engine(async move {
        let runtime = Runtime::open(first).await.unwrap();
        let mut keeps = config(&runtime, "keeps", &["stubborn"]).await;
        keeps.labels.insert("task".into(), "web.1".into());
        let pid = start(&runtime, keeps).await;
        start(&runtime, config(&runtime, "ends", &["polite"]).await).await;
        wait_for_line(&runtime, "ends", "ready").await;
        runtime
            .create(config(&runtime, "waits", &["echo"]).await)
            .await
            .unwrap();
        let found = runtime.list().await.unwrap();
        (
            pid,
            found
                .into_iter()
                .find(|f| f.config.id == "keeps")
                .unwrap()
                .state,
        )
    });
    assert!(alive(pid));
    // This container exits while no engine is running.
    let ends = shims(machine.path()).into_iter().find(|shim| {
        std::fs::read(format!("/proc/{shim}/cmdline"))
            .is_ok_and(|line| String::from_utf8_lossy(&line).contains("ends"))
    });
    let child =
        std::fs::read_to_string(format!("/proc/{0}/task/{0}/children", ends.unwrap())).unwrap();
    let child: i32 = child.trim().parse().unwrap();
    rustix::process::kill_process(
        rustix::process::Pid::from_raw(child).unwrap(),
        rustix::process::Signal::TERM,
    )
    .unwrap();

    let second = machine.config.clone();
    engine(async move {
        let runtime = Runtime::open(second).await.unwrap();
        assert_eq!(runtime.wait("ends").await.unwrap().code, 3);
        let found = runtime.list().await.unwrap();
        let ids: Vec<_> = found.iter().map(|f| f.config.id.as_str()).collect();
        assert_eq!(ids, ["ends", "keeps", "waits"]);
        assert_eq!(
            (&found[1].state, found[1].config.labels["task"].as_str()),
            (&started, "web.1")
        );
        assert_eq!(found[2].state, FoundState::Created);
        assert_eq!(exec(&runtime, "keeps", &["exit", "9"], |_| {}).await.0, 9);
        for id in ["ends", "keeps", "waits"] {
            runtime.remove(id).await.unwrap();
        }
    });
    assert!(!alive(pid));
    machine.assert_clean();
}

#[test]
async fn killing_a_shim_also_kills_its_container() {
    let machine = Machine::new();
    let runtime = machine.runtime().await;
    let pid = start(&runtime, config(&runtime, "c", &["exec", "stubborn"]).await).await;
    wait_for_line(&runtime, "c", "stubborn").await;
    let shim = shims(machine.path())[0];
    kill(shim);
    let exit = runtime.wait("c").await.unwrap();
    assert_eq!(
        (exit.code, exit.error.unwrap().contains("shim was killed")),
        (137, true)
    );
    assert!(!alive(pid));
    // The container can be started again.
    runtime.start("c").await.unwrap();
    runtime.remove("c").await.unwrap();
    machine.assert_clean();
}

/// Checks that the death of a main process is reported while its shim hangs, for example because of a busy disk.
async fn check_death(runtime: &Runtime, id: &str, first: u32, shim: u32) {
    send(shim, Signal::STOP);
    let early =
        tokio::time::timeout(Duration::from_millis(50), runtime.wait_main_process(id)).await;
    assert!(early.is_err(), "the main process is alive: {early:?}");
    let (dead, ()) = tokio::join!(runtime.wait_main_process(id), async {
        send(first, Signal::KILL)
    });
    dead.unwrap();
    // Later callers also learn of the death, although the exit code is not known yet.
    runtime.wait_main_process(id).await.unwrap();
    let found = runtime
        .list()
        .await
        .unwrap()
        .into_iter()
        .find(|found| found.config.id == id)
        .unwrap();
    assert!(
        matches!(found.state, FoundState::Running(_)),
        "{:?}",
        found.state
    );
    send(shim, Signal::CONT);
    assert_eq!(runtime.wait(id).await.unwrap().signal, Some(9));
    runtime.wait_main_process(id).await.unwrap();
}

#[test]
fn a_dead_main_process_is_reported_before_its_shim_records_the_exit() {
    let machine = Machine::new();
    let shim = || shims(machine.path())[0];
    let first = machine.config.clone();
    let adopted = engine(async {
        let runtime = Runtime::open(first).await.unwrap();
        runtime
            .create(config(&runtime, "started", &["stubborn"]).await)
            .await
            .unwrap();
        assert!(matches!(
            runtime.wait_main_process("started").await,
            Err(Error::NotRunning { .. })
        ));
        let pid = runtime.start("started").await.unwrap().pid;
        check_death(&runtime, "started", pid, shim()).await;
        runtime.remove("started").await.unwrap();
        start(&runtime, config(&runtime, "adopted", &["stubborn"]).await).await
    });
    engine(async {
        let runtime = open_again(&machine).await;
        check_death(&runtime, "adopted", adopted, shim()).await;
        runtime.remove("adopted").await.unwrap();
    });
    machine.assert_clean();
}

#[test]
async fn shims_killed_while_no_engine_runs_are_detected() {
    let machine = Machine::new();
    let runtime = machine.runtime().await;
    let pid = start(&runtime, config(&runtime, "c", &["stubborn"]).await).await;
    let shim = shims(machine.path())[0];
    let state = machine.path().join("data/containers/c/exit.json");
    kill(shim);
    runtime.wait("c").await.unwrap();
    // Removes the record that the engine wrote, as if it had died before.
    std::fs::remove_file(state).unwrap();
    let runtime = restart_engine(&machine, runtime).await;
    let found = runtime.list().await.unwrap();
    assert!(
        matches!(&found[0].state, FoundState::Exited(exit) if exit.code == 137),
        "{:?}",
        found[0].state
    );
    assert!(!alive(pid));
    runtime.remove("c").await.unwrap();
    machine.assert_clean();
}

#[test]
async fn incomplete_containers_are_removed_when_an_engine_opens() {
    let machine = Machine::new();
    drop(machine.runtime().await);
    for directory in [
        "data/containers/half",
        "data/snapshots/half/upper",
        "run/c/other",
        "data/containers/torn",
    ] {
        std::fs::create_dir_all(machine.path().join(directory)).unwrap();
    }
    std::fs::write(
        machine.path().join("data/containers/torn/config.json"),
        "{\"conf",
    )
    .unwrap();
    let group = std::fs::read_to_string("/proc/self/mountinfo").unwrap();
    let point = group
        .lines()
        .find(|line| line.contains(" - cgroup"))
        .and_then(|line| line.split(' ').nth(4));
    if let Some(point) = point {
        // Another test's engine removes the shared parent whenever it is empty.
        let lost = format!("{point}/orc/{}/lost", machine.config.engine_id);
        assert!((0..10).any(|_| std::fs::create_dir_all(&lost).is_ok()));
    }
    let runtime = machine.runtime().await;
    assert!(runtime.list().await.unwrap().is_empty());
    machine.assert_clean();
}

#[test]
fn logs_are_read_without_gaps_across_engines() {
    let machine = Machine::new();
    let first = machine.config.clone();
    let seen = engine(async move {
        let runtime = Runtime::open(first).await.unwrap();
        let mut lines = config(&runtime, "c", &["lines", "5000"]).await;
        lines.log.max_bytes = 20_000;
        lines.log.files = 100;
        start(&runtime, lines).await;
        let mut stream = runtime.logs(
            "c",
            LogQuery {
                follow: true,
                ..LogQuery::default()
            },
        );
        let mut last = 0;
        while last < 1000 {
            last = stream.next().await.unwrap().unwrap().seq;
        }
        last
    });
    let second = machine.config.clone();
    engine(async move {
        let runtime = Runtime::open(second).await.unwrap();
        runtime.wait("c").await.unwrap();
        let rest = runtime.logs(
            "c",
            LogQuery {
                after_seq: Some(seen),
                ..LogQuery::default()
            },
        );
        let numbers: Vec<u64> = rest.map(|line| line.unwrap().seq).collect().await;
        assert_eq!(numbers, (seen + 1..=5000).collect::<Vec<_>>());
        assert!(output(&runtime, "c").await.ends_with("line 5000\n"));
        runtime.remove("c").await.unwrap();
    });
    machine.assert_clean();
}

fn kill(pid: u32) {
    send(pid, Signal::KILL);
}

fn send(pid: u32, signal: Signal) {
    let pid = rustix::process::Pid::from_raw(i32::try_from(pid).unwrap()).unwrap();
    rustix::process::kill_process(pid, signal).unwrap();
}
