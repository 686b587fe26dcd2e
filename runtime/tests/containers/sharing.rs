//! Containers that use the namespaces and mounts of others.

use runtime::{InjectedFile, Joined, Mount, MountSource, VolumesFrom};

use crate::support::{Machine, config, exec, start, wait_for_line};

fn namespace(pid: u32, kind: &str) -> std::path::PathBuf {
    std::fs::read_link(format!("/proc/{pid}/ns/{kind}")).unwrap()
}

#[test]
async fn containers_can_join_namespaces_of_a_running_one() {
    let machine = Machine::new();
    let runtime = machine.runtime().await;
    let mut owner = config(&runtime, "owner", &["stubborn"]).await;
    owner.files = vec![InjectedFile {
        target: "/etc/hosts".into(),
        begins_with: None,
        host_lines: Vec::new(),
        stored_as: None,
        content: b"192.0.2.1 known".to_vec(),
        mode: 0o644,
        uid: Some(0),
        gid: Some(0),
        writable: true,
    }];
    let mut joining = config(&runtime, "joining", &["stubborn"]).await;
    let of = || Some("owner".to_owned());
    joining.joined = Joined {
        network: of(),
        ipc: of(),
        pid: of(),
    };
    runtime.create(owner).await.unwrap();
    runtime.create(joining.clone()).await.unwrap();
    let early = runtime.start("joining").await.unwrap_err();
    assert!(early.to_string().contains("`owner`"), "{early}");
    let owner = runtime.start("owner").await.unwrap();
    let started = runtime.start("joining").await.unwrap();
    for kind in ["net", "ipc", "pid"] {
        assert_eq!(
            namespace(started.pid, kind),
            namespace(owner.pid, kind),
            "{kind}"
        );
    }
    for kind in ["mnt", "uts"] {
        assert_ne!(
            namespace(started.pid, kind),
            namespace(owner.pid, kind),
            "{kind}"
        );
    }
    let runs = started.joined;
    assert_eq!(
        (runs.network, runs.ipc, runs.pid),
        (Some(owner.pid), Some(owner.pid), Some(owner.pid))
    );
    wait_for_line(&runtime, "joining", "stubborn").await;
    let run = async |id: &str, command: &[&str]| exec(&runtime, id, command, |_| {}).await.1;
    let written = run("owner", &["write", "/dev/shm/x", "shared"]).await;
    assert!(written.contains("ok"), "{written}");
    let text = run("joining", &["cat", "/dev/shm/x", "/etc/hosts"]).await;
    assert!(text.contains("shared") && text.contains("known"), "{text}");
    // When the main process of a pid namespace dies, the kernel kills all others in it.
    runtime.kill_all("owner").await.unwrap();
    assert_eq!(runtime.wait("joining").await.unwrap().code, 137);
    for id in ["joining", "owner"] {
        runtime.remove(id).await.unwrap();
    }
    machine.assert_clean();
}

#[test]
async fn mounts_of_other_containers_do_not_replace_own_ones() {
    let machine = Machine::new();
    let runtime = machine.runtime().await;
    let volume = |name: &str, target: &str| Mount {
        source: MountSource::Volume {
            path: machine.path().join(name),
            copy_up: false,
            subpath: None,
            device: None,
        },
        target: target.to_owned(),
        read_only: false,
    };
    let mut first = config(&runtime, "first", &["stubborn"]).await;
    first.mounts = vec![volume("data", "/data"), volume("other", "/taken/")];
    runtime.create(first).await.unwrap();
    let mut second = config(&runtime, "second", &["stubborn"]).await;
    second.mounts = vec![volume("own", "/taken")];
    second.volumes_from = vec![VolumesFrom {
        container: "first".into(),
        read_only: false,
    }];
    start(&runtime, second).await;
    let mut third = config(&runtime, "third", &["stubborn"]).await;
    third.volumes_from = vec![VolumesFrom {
        container: "second".into(),
        read_only: true,
    }];
    start(&runtime, third).await;
    let inside = async |id: &str, command: &[&str]| exec(&runtime, id, command, |_| {}).await.1;
    assert!(
        inside("second", &["write", "/data/x", "shared"])
            .await
            .contains("ok")
    );
    assert!(
        inside("second", &["write", "/taken/y", "own"])
            .await
            .contains("ok")
    );
    assert!(
        inside("third", &["cat", "/data/x"])
            .await
            .contains("shared")
    );
    assert!(inside("third", &["cat", "/taken/y"]).await.contains("own"));
    assert!(
        inside("third", &["write", "/data/x", "no"])
            .await
            .contains("Read-only file system")
    );
    for id in ["third", "second", "first"] {
        runtime.remove(id).await.unwrap();
    }
    machine.assert_clean();
}
