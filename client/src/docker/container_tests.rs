//! Tests of the fields and columns of `docker compose ps`.

use cluster::Exit;

use super::*;
use crate::status::task_text::describe;
use crate::status::task_text::tests::{service, task};

#[test]
fn the_status_is_that_of_docker() {
    let now = Timestamp(61_000);
    let about = About {
        stack: None,
        now,
        images: &BTreeMap::new(),
        whole: false,
    };
    let check =
        |change: fn(&mut cluster::ContainerStatus), state: Option<ContainerState>, expect: &str| {
            let mut view = task(1, state);
            view.task.status.container.iter_mut().for_each(change);
            let service = service(1, Vec::new());
            let row = Row {
                service: "web",
                name: "web",
                view: &service,
                task: &view,
                words: describe(&view, now),
            };
            assert_eq!(about.object(&row)["Status"], expect);
        };
    let exit = |container: &mut cluster::ContainerStatus| {
        container.exit = Some(Exit {
            code: 3,
            oom: false,
            error: None,
            unhealthy: false,
            at: Timestamp(59_000),
        });
    };
    check(|_| {}, None, "Created");
    check(|_| {}, Some(ContainerState::Running), "Up About a minute");
    check(
        |c| c.health = Health::Starting,
        Some(ContainerState::Running),
        "Up About a minute (health: starting)",
    );
    check(
        |c| c.health = Health::Healthy,
        Some(ContainerState::Running),
        "Up About a minute (healthy)",
    );
    check(
        |_| {},
        Some(ContainerState::Paused),
        "Up About a minute (Paused)",
    );
    check(
        exit,
        Some(ContainerState::Exited),
        "Exited (3) 2 seconds ago",
    );
    check(
        exit,
        Some(ContainerState::Restarting { at: now }),
        "Restarting (3) 2 seconds ago",
    );
}

#[test]
fn a_container_has_the_fields_of_docker_compose() {
    let mut view = task(1, Some(ContainerState::Running));
    let spec: cluster::ServiceSpec = serde_json::from_value(json!({
        "compose": {
            "image": "db:1", "command": ["postgres", "-c", "max_connections=1000"], "expose": ["5432"],
            "labels": {"a": "b"},
            "volumes": [
                {"type": "volume", "source": "data", "target": "/data"},
                {"type": "volume", "target": "/anonymous"},
                {"type": "bind", "source": "/srv/very/long/path", "target": "/x"},
            ],
        },
        "networks": {}, "files": [], "volumes": {"data": "shop_data"}, "hash": "h",
    }))
    .unwrap();
    view.task.spec = spec.into();
    let mut service = service(1, Vec::new());
    service.ports = vec![PublishedPort {
        host_ip: None,
        host_port: 8080,
        protocol: "tcp".into(),
        target: 80,
        slot: None,
    }];
    let row = Row {
        service: "web",
        name: "web",
        view: &service,
        task: &view,
        words: describe(&view, Timestamp(0)),
    };
    let from_image = ImageDefaults {
        labels: vec!["a=image".to_owned(), "vendor=x=y".to_owned()],
        entrypoint: vec!["init".to_owned()],
        command: vec!["unused".to_owned()],
    };
    let id = view.task.container().unwrap().image.clone();
    let images = &BTreeMap::from([(id, from_image)]);
    let object = About {
        stack: None,
        now: Timestamp(4_000),
        images,
        whole: false,
    }
    .object(&row);
    let check = |field: &str, expect: Value| assert_eq!(object[field], expect, "{field}");
    check("Command", json!("\"init postgres -c ma…\""));
    check("Mounts", json!("shop_data,/srv/very/long…"));
    check("LocalVolumes", json!("2"));
    check(
        "Ports",
        json!("0.0.0.0:8080->80/tcp, [::]:8080->80/tcp, 5432/tcp"),
    );
    check("RunningFor", json!("3 seconds ago"));
    check("ExitCode", json!(0));
    assert_eq!(object["Publishers"][1]["URL"], "::");
    assert_eq!(
        object["Publishers"][2],
        json!({"URL": "", "TargetPort": 5432, "PublishedPort": 0, "Protocol": "tcp"})
    );
    let labels = object["Labels"].as_str().unwrap();
    assert!(
        labels.starts_with(
            "a=b,vendor=x=y,com.docker.compose.project=shop,com.docker.compose.service=web,"
        ),
        "{labels}"
    );
    let created = object["CreatedAt"].as_str().unwrap();
    assert_eq!(created.split(' ').count(), 4, "{created}");
}
