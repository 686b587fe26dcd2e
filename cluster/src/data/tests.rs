//! Data directories that move, and the rollbacks of such changes.

use crate::apply::fixtures::*;
use crate::{
    Comparison, DataAction, ImagePaths, Place, RevisionNote, RevisionOrigin, Rollout,
    RolloutPolicy, RolloutStep,
};

const PG: &str = "/var/lib/postgresql/data";

/// Requests `shop/web` with mounts such as `old:/data`, with variables such as `PGDATA=/pg`, and a command such as `$psql`.
fn web(image: &str, settings: &str) -> ApplyStack {
    service("web", image, settings)
}

fn service(name: &str, image: &str, settings: &str) -> ApplyStack {
    let settings = settings
        .replace("PG/", &format!("{PG}/"))
        .replace(":PG", &format!(":{PG}"));
    let (mut mounts, mut volumes, mut variables) = (Vec::new(), json!({}), json!({}));
    for word in settings.split_whitespace() {
        if let Some((name, value)) = word.split_once('=') {
            variables[name] = json!(value);
        } else if let Some((source, target)) = word.split_once(':') {
            let kind = if source.starts_with('/') {
                "bind"
            } else {
                "volume"
            };
            mounts.push(json!({"type": kind, "source": source, "target": target}));
            if kind == "volume" {
                volumes[source] = json!({"name": source});
            }
        }
    }
    let mut service = json!({"image": image, "network_mode": "host", "volumes": mounts, "environment": variables});
    if let Some(command) = settings
        .split_whitespace()
        .find_map(|word| word.strip_prefix('$'))
    {
        service["command"] = json!([command]);
    }
    let mut request =
        request(json!({"name": "shop", "services": {name: service}, "volumes": volumes}));
    request.images.insert(image.to_owned(), paths_of(image));
    request
}

/// Describes the images of PostgreSQL, of other servers and of applications. Their names mean nothing to orc.
fn paths_of(image: &str) -> ImagePaths {
    let (program, volume, postgres) = match image {
        "17" | "17-fork" => ("postgres", Some(PG), Some(PG)),
        "18" => (
            "postgres",
            Some("/var/lib/postgresql"),
            Some("/var/lib/postgresql/18/docker"),
        ),
        "sql" => ("start-sql", Some("/var/lib/mysql"), None),
        "cache" => ("redis-server", Some("/data"), None),
        "cache-fork" => ("valkey-server", Some("/data"), None),
        "objects" => ("object-store", Some("/data"), None),
        _ => ("/usr/bin/node", None, None),
    };
    ImagePaths {
        volumes: Vec::from_iter(volume.map(str::to_owned)),
        entrypoint: vec!["docker-entrypoint.sh".to_owned()],
        command: vec![program.to_owned()],
        env: Vec::from_iter(postgres.map(|path| ("PGDATA".to_owned(), path.to_owned()))),
        working_dir: Some("/data".to_owned()),
    }
}

fn volume(name: &str) -> VolumeName {
    VolumeName(name.to_owned())
}

fn change(state: &mut State, action: ResourceAction) {
    apply(state, ChangeKind::SetResource(action)).unwrap();
}

fn import(state: &mut State, name: &str) {
    change(
        state,
        ResourceAction::Data(DataAction::Add(volume(name), NodeId(1))),
    );
}

/// Returns a state whose first revision has succeeded. The volumes `old` and `new` have data.
fn deployed(image: &str, settings: &str) -> State {
    let mut state = State::new();
    let (node, description) = (NodeId(1), NodeDescription::default());
    apply(&mut state, ChangeKind::PutNode { node, description }).unwrap();
    import(&mut state, "old");
    import(&mut state, "new");
    up(&mut state, web(image, settings)).unwrap();
    let (stack, revision) = (key("web").stack, 1);
    apply(&mut state, ChangeKind::FinishRollout { stack, revision }).unwrap();
    state
}

fn copied(mut request: ApplyStack, from: &str) -> ApplyStack {
    request.without_data.insert(Place::parse(from));
    request
}

fn roll_back(state: &mut State) -> Result<Vec<Event>, Refusal> {
    let stack = key("web").stack;
    let history = &state.histories[&stack];
    let note = RevisionNote {
        origin: RevisionOrigin::Rollback,
        ..RevisionNote::default()
    };
    let request = history.restore(&stack, history.revision(1).unwrap(), note);
    up(state, request)
}

#[track_caller]
fn assert_runs(state: &State, image: &str, settings: &str) {
    let (found, expected) = (
        &state.service(&key("web")).unwrap().spec,
        web(image, settings).spec,
    );
    assert_eq!(found.compose, expected.services["web"].compose);
    assert_eq!(found.volumes, expected.services["web"].volumes);
    let newest = state.histories[&expected.name].newest().unwrap();
    assert_eq!(newest.volumes, expected.volumes);
}

/// The image and the settings before and after a change, and the move that it causes.
const MOVES: [(&str, &str, &str); 27] = [
    ("17 old:PG", "17 new:PG", "old > new"),
    ("17 old:PG", "17 /srv/db:PG", "old > /srv/db"),
    ("17 old:PG", "17", "old > nothing"),
    (
        "17 old:PG",
        "17 old:/var/lib/postgres/data",
        "old > nothing",
    ),
    ("17 old:PG", "17 old:/var/lib/postgresql", "old > nothing"),
    (
        "17 old:PG",
        "18 old:/var/lib/postgresql",
        "old > old/18/docker",
    ),
    ("17 old:PG", "18 old:PG", "old > nothing"),
    ("17 old:PG", "18 old:PG PGDATA=PG/", ""),
    ("17 old:PG", "17 old:PG PGDATA=PG/inner", "old > old/inner"),
    ("17 old:PG", "17 old:PG PGDATA=/elsewhere", "old > nothing"),
    (
        "17 old:/pg PGDATA=/pg/1",
        "17 old:/pg PGDATA=/pg/2",
        "old/1 > old/2",
    ),
    (
        "18 old:/var/lib/postgresql PGDATA=/var/lib/postgresql/own",
        "18 old:/var/lib/postgresql",
        "old/own > old/18/docker",
    ),
    ("17 old:/pg PGDATA=/pg", "17 old:/pg", "old > nothing"),
    ("17 old:PG", "17 old:/pg PGDATA=/pg", ""),
    ("17 old:/pg PGDATA=/pg", "17 old:PG", ""),
    ("17 old:PG", "17 old:PG new:/more", ""),
    ("sql old:/var/lib/mysql", "sql old:/typo", "old > nothing"),
    ("sql old:/var/lib/mysql", "app old:/bitnami/mysql", ""),
    (
        "sql old:/var/lib/mysql",
        "sql old:/var/lib/mysql PGDATA=/pg",
        "",
    ),
    (
        "app old:/var/lib",
        "sql old:/var/lib",
        "old/mysql > nothing",
    ),
    ("app old:/uploads", "app new:/uploads", "old > new"),
    (
        "app old:/www",
        "app old:/www new:/www/uploads",
        "old/uploads > new",
    ),
    (
        "app old:/www new:/www/uploads",
        "app old:/www",
        "new > old/uploads",
    ),
    ("app old:/uploads", "app", "old > nothing"),
    ("app old:/uploads", "app old:/files", "old > nothing"),
    ("app old:/uploads", "app old:/files FILES=/files", ""),
    ("app old:/uploads", "app new:/uploads old:/before", ""),
];

/// Returns the moves that a change causes. The service is called `web` before, and `new_name` afterwards.
fn moves(old: &str, new_name: &str, new: &str) -> String {
    let [(old_image, old), (image, new)] =
        [old, new].map(|text| text.split_once(' ').unwrap_or((text, "")));
    let mut state = deployed(old_image, old);
    // The stack need not run.
    let remove = ChangeKind::RemoveStack {
        stack: key("web").stack,
        volumes: false,
        only: None,
        stop_options: StopOptions::default(),
    };
    apply(&mut state, remove).unwrap();
    let (history, request) = (
        &state.histories[&key("web").stack],
        service(new_name, image, new),
    );
    let moves = Comparison::new(history, &request, &request.images, &|_| Vec::new()).moves();
    let texts = moves.into_iter().map(|moved| {
        let to = moved
            .to
            .map_or("nothing".to_owned(), |to| to.place.to_string());
        format!("{} > {to}", moved.from.place)
    });
    texts.collect()
}

#[test]
fn a_directory_moves_if_its_volume_or_its_path_in_the_volume_changes() {
    for (old, new, expect) in MOVES {
        assert_eq!(moves(old, "web", new), expect, "`{old}` becomes `{new}`");
    }
}

#[test]
fn a_new_service_is_a_renamed_one_if_it_has_the_same_repository_or_database_server() {
    for (old, new, expect) in [
        ("17 old:PG", "17-fork new:PG", "old > new"),
        ("17 old:PG", "17-fork", "old > nothing"),
        ("17 old:PG", "17-fork old:PG", ""),
        ("17 old:PG", "17 $psql", ""),
        ("17 old:PG", "17 $start-db new:PG", "old > new"),
        (
            "17 old:PG",
            "18 new:/var/lib/postgresql",
            "old > new/18/docker",
        ),
        ("cache old:/data", "cache-fork new:/data", "old > new"),
        ("cache old:/data", "objects new:/data", ""),
        ("app:1 old:/uploads", "other-app new:/uploads", ""),
        (
            "app:1 old:/uploads",
            "docker.io/library/app:2 new:/uploads",
            "old > new",
        ),
        ("app:1 old:/uploads", "app:1", "old > nothing"),
        ("app:1 old:/uploads", "worker", ""),
        ("app:1 old:/uploads", "worker new:/queue", ""),
    ] {
        assert_eq!(moves(old, "store", new), expect, "`{old}` becomes `{new}`");
    }
}

#[test]
fn a_rollback_stays_on_a_copy_and_undoes_a_start_without_the_data() {
    type Between = fn(&mut State);
    let forget: Between = |state| {
        change(
            state,
            ResourceAction::Data(DataAction::Forget(Place::parse("new"))),
        );
    };
    let remove: Between = |state| change(state, ResourceAction::RemoveVolume(volume("old")));
    let cases: [(&str, Between, &str); 6] = [
        ("old", |_| {}, "new"),
        ("old", forget, "old"),
        ("old", |state| import(state, "old"), "old"),
        ("none", |_| {}, "old"),
        ("none", |state| import(state, "new"), "new"),
        ("none", remove, "new"),
    ];
    for (copied_from, between, expect) in cases {
        let mut state = deployed("app:1", "old:/uploads");
        up(
            &mut state,
            copied(web("app:2", "new:/uploads"), copied_from),
        )
        .unwrap();
        between(&mut state);
        roll_back(&mut state).unwrap();
        assert_runs(&state, "app:1", &format!("{expect}:/uploads"));
        let newest = state.histories[&key("web").stack].newest().unwrap();
        assert!(
            newest.note.message.contains(&format!("`{expect}`")),
            "{newest:?}"
        );
    }
}

#[test]
fn a_forgotten_volume_gets_its_node_back_when_the_service_leaves_it() {
    for (settings, expect) in [("new:PG", Some(NodeId(1))), ("old:PG V=2", None)] {
        let mut state = deployed("x", "old:PG");
        let forget = DataAction::Forget(Place::parse("old"));
        change(&mut state, ResourceAction::Data(forget));
        up(&mut state, web("x", settings)).unwrap();
        assert_eq!(state.volumes[&volume("old")].node, expect, "{settings}");
    }
}

#[test]
fn a_rollback_restores_code_in_a_path_but_keeps_moved_data_and_the_image_of_its_database() {
    const HOME: &str = "new:/var/lib/postgresql";
    // The last column has the paths to which the client has found that a container has written.
    for (old, new, from, expect, written) in [
        (
            "app:1 /srv/v1:/app",
            "app:2 /srv/v2:/app",
            "/srv/v1",
            "app:1 /srv/v1:/app",
            "",
        ),
        (
            "app:1 /srv/a:/up",
            "app:2 /srv/b:/up",
            "/srv/a",
            "app:1 /srv/b:/up",
            "/srv/a",
        ),
        (
            "app:1 /srv/a:/up",
            "app:2 /srv/b:/up",
            "none",
            "app:1 /srv/a:/up",
            "/srv/a",
        ),
        (
            "cache /srv/a:/data",
            "cache /srv/b:/data",
            "/srv/a",
            "cache /srv/b:/data",
            "",
        ),
        (
            "17 /srv/a:PG",
            "17-fork /srv/b:PG",
            "/srv/a",
            "17-fork /srv/b:PG",
            "",
        ),
        (
            "17 old:PG",
            &format!("18 {HOME}"),
            "old",
            &format!("18 {HOME}"),
            "",
        ),
        ("17 old:PG", &format!("18 {HOME}"), "none", "17 old:PG", ""),
    ] {
        let [old, new, expect] = [old, new, expect].map(|text| text.split_once(' ').unwrap());
        let mut state = deployed(old.0, &format!("{} V=1", old.1));
        let mut request = copied(web(new.0, &format!("{} V=2", new.1)), from);
        request.written_paths.insert(Place::parse(written));
        up(&mut state, request).unwrap();
        roll_back(&mut state).unwrap();
        assert_runs(&state, expect.0, &format!("{} V=1", expect.1));
        let history = &state.histories[&key("web").stack];
        assert_eq!(
            history.left_data.len(),
            usize::from(from == "none"),
            "{new:?}"
        );
    }
}

#[test]
fn a_history_keeps_the_images_of_its_revisions_without_their_other_variables() {
    let mut state = deployed("app:0", "old:/uploads");
    for version in 1..=crate::limits::REVISIONS + 1 {
        up(&mut state, web(&format!("app:{version}"), "old:/uploads")).unwrap();
    }
    let history = &state.histories[&key("web").stack];
    assert_eq!(history.images.len(), history.revisions.len());

    let mut image = paths_of("17");
    for name in ["TOKEN", "REDIS_ARGS"] {
        image.env.push((name.to_owned(), "secret".to_owned()));
    }
    image.drop_other_variables();
    assert_eq!(
        json!(image.env),
        json!([["PGDATA", PG], ["REDIS_ARGS", ""]])
    );
}

#[test]
fn an_automatic_rollback_restores_the_code_or_ends_if_only_the_volume_has_changed() {
    for (version, is_rolled_back) in [("V=2", true), ("V=1", false)] {
        let mut state = deployed("x", "old:PG V=1");
        let mut request = copied(web("x", &format!("new:PG {version}")), "old");
        request.rollout = Some(RolloutPolicy {
            timeout_ms: 1_000,
            rolls_back: true,
        });
        up(&mut state, request).unwrap();
        for step in [
            RolloutStep::Fail("slow".to_owned()),
            RolloutStep::End { output: None },
        ] {
            let (stack, revision) = (key("web").stack, 2);
            apply(
                &mut state,
                ChangeKind::FailRollout {
                    stack,
                    revision,
                    step,
                },
            )
            .unwrap();
        }
        assert_runs(&state, "x", "new:PG V=1");
        let result = &state.histories[&key("web").stack]
            .revision(2)
            .unwrap()
            .rollout;
        assert_eq!(
            matches!(result, Rollout::Failed(_)),
            !is_rolled_back,
            "{result:?}"
        );
        let refusal = refusal_text(&roll_back(&mut state).unwrap_err());
        assert!(refusal.contains("`orc volume forget new`"), "{refusal}");
    }
}

#[test]
fn a_single_replica_starts_no_server_on_the_files_of_another() {
    let db = |source: &str, replicas: u32| {
        let mount = json!({"type": "bind", "source": source, "target": PG});
        json!({"image": "postgres", "network_mode": "host", "volumes": [mount], "scale": replicas})
    };
    for (served, started, is_refused) in [(1, 1, true), (1, 2, false), (2, 2, true), (2, 1, false)]
    {
        let mut state = running_as(db(&format!("/srv/{served}"), 1));
        let id = *state.tasks.keys().next().unwrap();
        let status = &mut state.tasks.get_mut(&id).unwrap().status;
        status.data.get_or_insert_default().database = Some(crate::Database {
            mount: PG.to_owned(),
            inner: String::new(),
            locks_itself: false,
            is_assumed: false,
        });
        let mut copy = one_service("staging", db("/srv/{{.Task.Slot}}", 2));
        copy.no_start = true;
        let replica = (ServiceKey::new(&copy.spec.name, "web"), started);
        up(&mut state, copy).unwrap();
        let start = ChangeKind::SetReplicaRun {
            replicas: [replica].into(),
            action: RunAction::Start,
        };
        let refusal = apply(&mut state, start).err();
        assert_eq!(
            refusal.map(|refusal| refusal.to_string().contains("would corrupt")),
            is_refused.then_some(true),
            "{served} {started}"
        );
    }
}
