//! Data directories that move, and the rollbacks of such changes.

use crate::apply::fixtures::*;
use crate::{
    DataAction, ImagePaths, Place, RevisionNote, RevisionOrigin, Rollout, RolloutPolicy,
    RolloutStep, ServiceSpec,
};

const PG: &str = "/var/lib/postgresql/data";

/// Requests `shop/web` with mounts such as `old:/data`, and with variables such as `PGDATA=/pg`.
fn web(image: &str, settings: &str) -> ApplyStack {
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
    let web = json!({"image": image, "network_mode": "host", "volumes": mounts, "environment": variables});
    request(json!({"name": "shop", "services": {"web": web}, "volumes": volumes}))
}

/// Describes the images of two releases of PostgreSQL, of MySQL, and of an application.
fn paths_of(spec: &ServiceSpec) -> Option<ImagePaths> {
    let (volume, postgres) = match spec.compose.image.as_deref()? {
        "17" => (Some(PG), Some(PG)),
        "18" => (
            Some("/var/lib/postgresql"),
            Some("/var/lib/postgresql/18/docker"),
        ),
        "sql" => (Some("/var/lib/mysql"), None),
        _ => (None, None),
    };
    Some(ImagePaths {
        volumes: Vec::from_iter(volume.map(str::to_owned)),
        env: Vec::from_iter(postgres.map(|path| ("PGDATA".to_owned(), path.to_owned()))),
        ..ImagePaths::default()
    })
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

#[test]
fn a_directory_moves_if_its_volume_or_its_path_in_the_volume_changes() {
    for (old, new, expect) in MOVES {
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
        let moves = state.histories[&key("web").stack].data_moves(
            &web(image, new),
            &|_| Vec::new(),
            &|old, new| [old, new].map(paths_of),
        );
        let texts = moves.into_iter().map(|moved| {
            let to = moved
                .to
                .map_or("nothing".to_owned(), |to| to.place.to_string());
            format!("{} > {to}", moved.from.place)
        });
        assert_eq!(
            texts.collect::<String>(),
            expect,
            "`{old_image} {old}` becomes `{image} {new}`"
        );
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
fn a_rollback_restores_code_in_a_path_but_keeps_a_moved_database_with_its_image() {
    let moved = "new:/var/lib/postgresql PGDATA=/var/lib/postgresql/18";
    for (old, new, from, image, expect) in [
        (
            "/srv/v1:/app",
            "/srv/v2:/app",
            "/srv/v1",
            "x:1",
            "/srv/v1:/app",
        ),
        ("/srv/a:PG", "/srv/b:PG", "/srv/a", "x:2", "/srv/b:PG"),
        ("old:PG", moved, "old", "x:2", moved),
        ("old:PG", moved, "none", "x:1", "old:PG"),
    ] {
        let mut state = deployed("x:1", &format!("{old} V=1"));
        up(&mut state, copied(web("x:2", &format!("{new} V=2")), from)).unwrap();
        roll_back(&mut state).unwrap();
        assert_runs(&state, image, &format!("{expect} V=1"));
    }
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
