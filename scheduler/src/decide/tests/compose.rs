//! Containers that Docker's API has created for a project, or connected to further networks.

use cluster::{
    ApplyStack, ChangeKind, ContainerAction, NetworkName, NetworkSpec, OneOff, Refusal,
    ResourceAction, RunAction, ServiceKey, StackName, StopOptions,
};
use serde_json::{Value, json};

use crate::testing::{Bench, key, stack};

const DATA: &str = "/var/lib/postgresql/data";

/// Returns a project whose service `db` keeps a database in a volume.
fn project(volume: &str, more: Value) -> ApplyStack {
    let mut db = more;
    db["image"] = json!("postgres");
    if !volume.is_empty() {
        db["volumes"] = json!([{"type": "volume", "source": "data", "target": DATA}]);
    }
    let volumes = json!({"data": {"name": if volume.is_empty() { "unused" } else { volume }}});
    stack(json!({"name": "hello", "services": {"db": db}, "volumes": volumes}))
}

/// Creates and starts a standalone container. `one_off` is the value of Compose's label, if Compose creates it.
fn run(
    bench: &mut Bench,
    name: &str,
    one_off: Option<&str>,
    like: ApplyStack,
) -> Result<(), Refusal> {
    let mut spec = (*like.spec.services["db"]).clone();
    spec.networks.clear();
    spec.compose.container_name = Some(name.to_owned());
    spec.one_off = Some(OneOff {
        service: "container".to_owned(),
        auto_remove: false,
        standalone: Some(Box::default()),
    });
    if let Some(one_off) = one_off {
        let labels = [
            ("project", "hello"),
            ("service", "db"),
            ("config-hash", "0"),
            ("oneoff", one_off),
        ];
        for (label, value) in labels {
            let label = format!("com.docker.compose.{label}");
            spec.compose.labels.insert(label, value.to_owned());
        }
    }
    let create = ContainerAction::Create {
        spec: Box::new(spec),
        volumes: like.spec.volumes.into_values().collect(),
    };
    let create = ResourceAction::Container(name.to_owned(), create);
    bench.apply(ChangeKind::SetResource(create))?;
    bench.converge();
    bench.apply(ChangeKind::SetRun {
        services: vec![ServiceKey::new(&StackName::standalone(), name)],
        action: RunAction::Start,
    })?;
    bench.converge();
    Ok(())
}

/// Returns the running containers, each with the stack that stores it.
fn running(bench: &Bench) -> Vec<String> {
    let tasks = bench.state.tasks.values().filter(|task| task.is_alive());
    let mut names = Vec::from_iter(
        tasks.map(|task| format!("{}/{}", task.service.stack, task.container_name())),
    );
    names.sort();
    names
}

fn refusal<T>(result: Result<T, Refusal>) -> String {
    result
        .err()
        .map(|refusal| refusal.to_string())
        .unwrap_or_default()
}

#[test]
fn a_service_starts_only_after_the_container_of_compose_is_gone() {
    let mut bench = Bench::with_nodes(1);
    let published = || {
        project(
            "data",
            json!({"ports": [{"target": 1, "published": "5432"}]}),
        )
    };
    run(&mut bench, "hello-db-1", Some("False"), published()).unwrap();
    bench.up(published()).unwrap();
    bench.decide();
    assert_eq!(bench.state.tasks_of(&key("db")).count(), 0);
    let waits = bench.waits();
    assert!(
        waits.contains("db-1: stopping container `hello-db-1`"),
        "{waits}"
    );
    bench.converge();
    assert_eq!(running(&bench), ["hello/hello-db-1"]);
}

#[test]
fn a_request_that_cannot_replace_a_container_changes_nothing() {
    let anonymous = "0123456789abcdef".repeat(4);
    let plain = || project("data", json!({}));
    let keeping = ApplyStack {
        no_recreate: true,
        ..plain()
    };
    for (name, one_off, volume, request, expected) in [
        (
            "hello-db-1",
            None,
            "other",
            plain(),
            "needs the container name `hello-db-1`",
        ),
        (
            "hello-db-1",
            Some("False"),
            "data",
            keeping,
            "cannot keep container",
        ),
        (
            "hello-db-run-1",
            Some("True"),
            "data",
            plain(),
            "a second container would corrupt",
        ),
        (
            "hello-db-1",
            Some("False"),
            &anonymous,
            project("", json!({})),
            "without that data",
        ),
    ] {
        let mut bench = Bench::with_nodes(1);
        run(&mut bench, name, one_off, project(volume, json!({}))).unwrap();
        let found = refusal(bench.up(request));
        assert!(found.contains(expected), "{expected}: {found}");
        bench.converge();
        assert_eq!(running(&bench), [format!("/{name}")]);
    }
}

#[test]
fn compose_cannot_start_a_second_server_or_take_a_name() {
    let tool = json!({"command": ["psql"]});
    let allowed = json!({"labels": {"orc.many-writers": "true"}});
    for (name, one_off, more, expected) in [
        (
            "hello-db-2",
            "False",
            json!({}),
            "a second container would corrupt",
        ),
        (
            "hello-db-run-1",
            "True",
            json!({}),
            "a second container would corrupt",
        ),
        (
            "hello-db-1",
            "True",
            tool.clone(),
            "name `hello-db-1` is already in use",
        ),
        ("hello-db-run-1", "True", tool, ""),
        ("hello-db-2", "False", allowed, ""),
    ] {
        let mut bench = Bench::with_nodes(1);
        bench.up(project("data", json!({}))).unwrap();
        bench.converge();
        let found = refusal(run(&mut bench, name, Some(one_off), project("data", more)));
        assert!(
            found.contains(expected) && found.is_empty() == expected.is_empty(),
            "{name}: {found}"
        );
    }
}

#[test]
fn compose_can_replace_a_container_that_has_a_fixed_name() {
    let mut bench = Bench::with_nodes(1);
    let named = || project("data", json!({"container_name": "database"}));
    bench.up(named()).unwrap();
    let options = StopOptions::default();
    for action in [RunAction::Stop(options.clone()), RunAction::Remove(options)] {
        bench.converge();
        let services = vec![key("db")];
        bench
            .apply(ChangeKind::SetRun { services, action })
            .unwrap();
    }
    bench.converge();
    run(&mut bench, "database", Some("False"), named()).unwrap();
    assert_eq!(running(&bench), ["/database"]);
    bench.up(named()).unwrap();
    bench.converge();
    assert_eq!(running(&bench), ["hello/database"]);
}

#[test]
fn a_renamed_database_starts_only_after_its_former_container_is_gone() {
    let renamed = |remove_orphans| {
        let mut request = project("data", json!({}));
        let spec = request.spec.services.remove("db").unwrap();
        request.spec.services.insert("pg".to_owned(), spec);
        request.declared_services = ["pg".to_owned()].into();
        request.remove_orphans = remove_orphans;
        request
    };
    let mut bench = Bench::with_nodes(1);
    bench.up(project("data", json!({}))).unwrap();
    bench.converge();
    assert!(refusal(bench.up(renamed(false))).contains("a second container would corrupt"));

    let only_created = ApplyStack {
        no_start: true,
        ..renamed(false)
    };
    bench.up(only_created).unwrap();
    bench.converge();
    let start = bench.apply(ChangeKind::SetRun {
        services: vec![key("pg")],
        action: RunAction::Start,
    });
    assert!(refusal(start).contains("a second container would corrupt"));

    bench.up(renamed(true)).unwrap();
    bench.decide();
    assert!(
        bench
            .state
            .tasks_of(&key("pg"))
            .all(|task| task.gate == cluster::Gate::Held
                || task.desired != cluster::DesiredState::Run)
    );
    bench.converge();
    assert_eq!(running(&bench), ["hello/hello-pg-1"]);

    let of_compose = run(
        &mut bench,
        "hello-db-1",
        Some("False"),
        project("data", json!({})),
    );
    assert!(refusal(of_compose).contains("a second container would corrupt"));
}

#[test]
fn a_connection_lasts_until_the_container_is_replaced() {
    let mut bench = Bench::with_nodes(1);
    let network = NetworkName("extra".to_owned());
    let create = ResourceAction::CreateNetwork(Box::new(NetworkSpec {
        name: network.clone(),
        compose: Default::default(),
    }));
    bench.apply(ChangeKind::SetResource(create)).unwrap();
    bench.up(project("data", json!({}))).unwrap();
    bench.converge();
    let connect = ResourceAction::ConnectTask {
        task: bench.task("db", 1).id,
        network: network.clone(),
        attachment: Some(Box::default()),
    };
    bench.apply(ChangeKind::SetResource(connect)).unwrap();
    for (more, expected) in [
        (json!({}), &["hello_default", "extra"][..]),
        (json!({"command": ["new"]}), &["hello_default"]),
    ] {
        bench.converge();
        bench.up(project("data", more)).unwrap();
        bench.converge();
        let endpoints = bench.task("db", 1).endpoints.iter();
        assert_eq!(
            Vec::from_iter(endpoints.map(|own| own.network.0.as_str())),
            expected
        );
        assert_eq!(
            bench.state.users_of_network(&network).len(),
            expected.len() - 1
        );
        assert!(bench.state.has_exact_lookup());
    }
    assert!(bench.state.used_addresses(&network).is_none());
}
