//! The life of previews, and their limits. Services have no replicas, so they need no agents.

use compose_spec::manifest::StackEntry;
use serde_json::{Value, json};

use super::*;
use crate::{
    ApplyStack, Change, ChangeKind, FileDigests, Forgotten, Refusal, RevisionOrigin, ServiceKey,
    StackSpec, State,
};

const DAY_MS: u64 = 24 * 3_600_000;

struct Bench {
    state: State,
    now: Timestamp,
    rule: Option<PreviewRule>,
}

fn shop() -> StackName {
    StackName("shop".to_owned())
}

fn project(stack: &str, web: &Value) -> Value {
    let mut service = json!({"image": "web", "scale": 0, "network_mode": "none",
        "volumes": [{"type": "volume", "source": "data", "target": "/data"}]});
    for (key, value) in web.as_object().into_iter().flatten() {
        service[key] = value.clone();
    }
    json!({"name": stack, "services": {"web": service}, "volumes": {"data": {"name": format!("{stack}_data")}}})
}

impl Bench {
    /// Follows a source with the stack `shop`, whose rule matches `p/*`.
    fn new(change: impl FnOnce(&mut PreviewRule)) -> Self {
        let mut rule = PreviewRule::new(vec!["p/*".to_owned()], StackEntry::new("".into()));
        rule.entry.env = [("DOMAIN".into(), "${ORC_PREVIEW}.test.example.org".into())].into();
        change(&mut rule);
        let mut bench = Self {
            state: State::new(),
            now: Timestamp(0),
            rule: Some(rule),
        };
        bench.act("infra", SourceAction::Follow(SourceSettings::default()));
        bench.push_main();
        bench
    }

    fn change(&mut self, kind: ChangeKind) -> Result<(), Refusal> {
        self.state.apply(Change { at: self.now, kind }).map(drop)
    }

    fn try_act(&mut self, name: &str, action: SourceAction) -> Result<(), Refusal> {
        let (name, action) = (name.to_owned(), Box::new(action));
        self.change(ChangeKind::SetSource { name, action })
    }

    #[track_caller]
    fn act(&mut self, name: &str, action: SourceAction) {
        self.try_act(name, action).unwrap();
    }

    fn read(&mut self, source: &str, stack: StackName, definition: Definition) {
        let stacks = Ok(([(stack, definition)].into(), false));
        self.act(
            source,
            self.state.sources[source].read(Commit::default(), stacks),
        );
    }

    fn push_main(&mut self) {
        let definition = Definition {
            previews: self.rule.clone().map(Box::new),
            ..Definition::default()
        };
        self.read("infra", shop(), definition);
        self.settle();
    }

    /// Lists branches, and lets everything settle. `a1` is the branch `p/a` at commit 1. Returns the branches with previews.
    fn list(&mut self, branches: &str) -> String {
        let branch = |word: &str| (format!("p/{}", &word[..1]), word[1..].to_owned());
        let listed = BTreeMap::from_iter(branches.split_whitespace().map(branch));
        if let Some(action) = self.state.sources["infra"].branch_update(&listed, self.now) {
            self.act("infra", action);
        }
        self.settle()
    }

    fn settle(&mut self) -> String {
        for _ in 0..10 {
            for name in Vec::from_iter(self.state.sources.keys().cloned()) {
                self.step(&name);
            }
        }
        let previews = self.state.sources.values().flat_map(|it| &it.preview);
        previews.map(|preview| &preview.branch[2..]).collect()
    }

    fn step(&mut self, name: &str) {
        let Some(source) = self.state.sources.get(name) else {
            return;
        };
        if source.commit.is_none() {
            return self.read(name, StackName(name.to_owned()), Definition::default());
        }
        let mut steps = self.state.decide_sync(source, self.now).steps;
        steps.extend(self.state.decide_previews(name, self.now).steps);
        for step in steps {
            match (&step, step.action()) {
                (SyncStep::Apply { stack, .. }, _) => {
                    self.apply(name, &project(&stack.0, &Value::Null)).unwrap();
                }
                (_, action) => action.into_iter().for_each(|it| self.act(name, it)),
            }
        }
        // This stands in for the agents and the scheduler.
        for (stack, _) in Vec::from_iter(
            self.state
                .stacks
                .iter()
                .map(|(name, it)| (name.clone(), it.removing))
                .filter(|it| it.1),
        ) {
            let volume = Forgotten::Volume(crate::VolumeName(format!("{stack}_data")));
            let service = Forgotten::Service(ServiceKey::new(&stack, "web"));
            for what in [service, volume, Forgotten::Stack(stack)] {
                let _ = self.change(ChangeKind::Forget(what));
            }
        }
    }

    fn spec(project: &Value) -> StackSpec {
        let project = serde_json::from_value(project.clone()).unwrap();
        StackSpec::from_project(&project, &FileDigests::default()).unwrap()
    }

    fn apply(&mut self, source: &str, project: &Value) -> Result<(), Refusal> {
        let mut request = ApplyStack::new(Self::spec(project));
        request.note.origin = RevisionOrigin::Source {
            source: source.to_owned(),
            commit: String::new(),
        };
        self.change(ChangeKind::ApplyStack(Box::new(request)))
    }

    fn name(&self, letter: &str) -> String {
        let mut names = self.state.sources.keys();
        let prefix = format!("shop-p-{letter}-");
        names
            .find(|name| name.starts_with(&prefix))
            .unwrap()
            .clone()
    }

    fn skipped(&self) -> String {
        let view = self.state.source_view("infra", self.now).unwrap();
        view.stacks[&shop()].skipped_previews.join("; ")
    }
}

#[test]
fn volumes_are_deleted_only_if_a_rule_still_says_so() {
    type End = fn(&mut Bench);
    let ends: [End; 7] = [
        |bench| drop(bench.list("")),
        |bench| {
            bench.now = Timestamp(DAY_MS);
            assert_eq!(bench.settle(), "a", "only a listing confirms an expiry");
            bench.list("a1");
        },
        |bench| bench.act(&bench.name("a"), SourceAction::Unfollow),
        |bench| bench.act("infra", SourceAction::Unfollow),
        // The source itself follows the branch now.
        |bench| drop(bench.list("a")),
        |bench| {
            let settings = SourceSettings {
                url: "other".into(),
                ..SourceSettings::default()
            };
            bench.act("infra", SourceAction::Follow(settings));
            bench.list("");
        },
        |bench| {
            bench.rule = None;
            bench.push_main();
        },
    ];
    for (number, end) in ends.into_iter().enumerate() {
        for deletes in [false, true] {
            let mut bench = Bench::new(|rule| {
                rule.expire = Some(compose_spec::Duration::from_secs(24 * 3_600));
                rule.deletes_volumes = deletes;
            });
            assert_eq!(bench.list("a1"), "a");
            assert_eq!(
                (bench.state.stacks.len(), bench.state.volumes.len()),
                (2, 2)
            );
            end(&mut bench);
            assert_eq!(bench.settle(), "", "{number}");
            assert_eq!(Vec::from_iter(bench.state.stacks.keys()), [&shop()]);
            assert_eq!(
                bench.state.volumes.len(),
                if deletes && number < 3 { 1 } else { 2 },
                "{number}"
            );
            assert!(
                bench
                    .state
                    .volumes
                    .values()
                    .any(|it| it.stack == shop() && !it.removing)
            );
        }
    }
}

#[test]
fn a_new_or_shorter_expiry_removes_a_preview_but_keeps_its_volumes() {
    let days = |count: i64| Some(compose_spec::Duration::from_secs(count * 24 * 3_600));
    for (old, new, day, keeps_volumes) in [
        (None, days(1), 5, true),
        (days(7), days(1), 5, true),
        (days(7), days(1), 7, false),
        (days(3), days(5), 5, false),
    ] {
        for is_suspended in [false, true] {
            let mut bench = Bench::new(|rule| (rule.expire, rule.deletes_volumes) = (old, true));
            bench.list("a1");
            let name = bench.name("a");
            if is_suspended {
                bench.act(&name, SourceAction::Suspend(None, Suspension::default()));
            }
            bench.now = Timestamp(2 * DAY_MS);
            bench.rule.as_mut().unwrap().expire = new;
            bench.push_main();
            let view = bench.state.source_view(&name, bench.now).unwrap();
            assert!(view.preview.unwrap().expires_at <= Some(Timestamp(day * DAY_MS)));
            bench.now = Timestamp(day * DAY_MS);
            bench.list("a1");
            if is_suspended {
                bench.act(&name, SourceAction::Resume(None));
            }
            assert_eq!(bench.settle(), "");
            let volumes = 1 + usize::from(keeps_volumes);
            assert_eq!(bench.state.volumes.len(), volumes, "{old:?}, day {day}");
        }
    }
}

#[test]
fn the_working_directory_of_a_removed_preview_is_its_own_until_a_source_takes_the_name() {
    let mut bench = Bench::new(|_| {});
    bench.list("a1");
    let name = bench.name("a");
    let directory = crate::VolumeSpec::working_directory(&name);
    let declare = |bench: &mut Bench| {
        let mut request = ApplyStack::new(Bench::spec(&project(&name, &Value::Null)));
        request.inputs = "with files".to_owned();
        let definition = Definition {
            inputs: request.inputs.clone(),
            ..Definition::default()
        };
        bench.read(&name, request.spec.name.clone(), definition);
        request
            .spec
            .volumes
            .insert("files".to_owned(), directory.clone());
        request.note.origin = RevisionOrigin::Source {
            source: name.clone(),
            commit: String::new(),
        };
        bench
            .change(ChangeKind::ApplyStack(Box::new(request)))
            .unwrap();
    };
    let owner = |state: &State| {
        state
            .owner_of_volume(&state.volumes[&directory.name])
            .clone()
    };
    declare(&mut bench);
    assert_eq!(bench.list(""), "");
    assert_eq!(owner(&bench.state).0, name);

    bench.act(&name, SourceAction::Follow(SourceSettings::default()));
    declare(&mut bench);
    assert!(owner(&bench.state).is_standalone());
}

#[test]
fn an_expired_or_removed_preview_returns_only_with_a_push() {
    let mut bench =
        Bench::new(|rule| rule.expire = Some(compose_spec::Duration::from_secs(24 * 3_600)));
    bench.list("a1 b1 c1");
    bench.now = Timestamp(DAY_MS - 1);
    assert_eq!(bench.list("a1 b2 c2"), "abc");
    let decision = bench.state.decide_previews("infra", Timestamp(0));
    assert_eq!(decision.wake_at, Some(Timestamp(DAY_MS)));
    bench.now = Timestamp(DAY_MS);
    bench.act(&bench.name("c"), SourceAction::Unfollow);
    assert_eq!(bench.list("a1 b2 c2"), "b");
    assert_eq!(bench.list("a2 b2 c3"), "abc");
    assert_eq!(bench.state.stacks.len(), 4);
}

#[test]
fn branches_beyond_max_are_reported_and_the_newest_gets_the_next_place() {
    let mut bench = Bench::new(|rule| rule.max = 2);
    assert_eq!(bench.list("c1 d1 e1"), "cd");
    bench.now = Timestamp(1);
    assert_eq!(bench.list("a1 b1 c1 d1 e1 f1"), "cd");
    assert_eq!(
        bench.skipped(),
        "no preview for `p/a`, `p/b`, `p/f` and 1 more: `max` is 2"
    );
    assert_eq!(bench.list("d1 e1 f1"), "df");
    // A lower limit removes nothing.
    bench.rule.as_mut().unwrap().max = 1;
    bench.push_main();
    assert_eq!(
        (bench.list("d1 f1"), bench.skipped()),
        ("df".into(), String::new())
    );

    let flood = (0..2_000)
        .map(|number| format!("p/a{number}"))
        .chain(["p/f".to_owned()]);
    let flood = BTreeMap::from_iter(flood.map(|name| (name, "1".to_owned())));
    bench.act(
        "infra",
        bench.state.sources["infra"]
            .branch_update(&flood, bench.now)
            .unwrap(),
    );
    assert_eq!(bench.settle(), "f");
    assert!(
        bench
            .skipped()
            .ends_with("1000 branches match, which is the limit")
    );
}

#[test]
fn a_suspension_or_an_invalid_commit_keeps_previews() {
    let mut bench = Bench::new(|_| {});
    bench.list("a1 b1");
    let (a, suspend) = (bench.name("a"), || {
        SourceAction::Suspend(None, Suspension::default())
    });
    bench.act(
        "infra",
        bench.state.sources["infra"].read(Commit::default(), Err("typo".into())),
    );
    assert_eq!(bench.settle(), "ab");
    bench.act(&a, suspend());
    bench.act("infra", suspend());
    assert_eq!(bench.list("c1"), "ab");
    assert!(bench.try_act(&a, SourceAction::Resume(None)).is_err());
    bench.act("infra", SourceAction::Resume(None));
    assert_eq!(bench.settle(), "ac");
    bench.act("infra", SourceAction::Rename("other".into()));
    assert_eq!(bench.settle(), "ac");
    bench.act(&a, SourceAction::Resume(None));
    assert_eq!(bench.settle(), "c");
}

#[test]
fn a_view_says_whether_only_a_suspension_keeps_the_volumes() {
    for deletes in [false, true] {
        let mut bench = Bench::new(|rule| rule.deletes_volumes = deletes);
        bench.list("a1 b1");
        bench.act("infra", SourceAction::Suspend(None, Suspension::default()));
        assert_eq!(bench.list("b1"), "ab");
        let is_kept = ["a", "b"].map(|letter| {
            let view = bench.state.source_view(&bench.name(letter), bench.now);
            view.unwrap().preview.unwrap().is_deletion_suspended
        });
        assert_eq!(is_kept, [deletes, false]);
    }
}

#[test]
fn a_preview_takes_no_name_that_is_in_use() {
    let mut bench = Bench::new(|rule| rule.deletes_volumes = true);
    bench.list("a1");
    let name = bench.name("a");
    bench.list("");
    let up = ApplyStack::new(Bench::spec(&project(&name, &Value::Null)));
    bench.change(ChangeKind::ApplyStack(Box::new(up))).unwrap();
    assert_eq!(bench.list("a1"), "");
    assert!(bench.skipped().ends_with("is taken"), "{}", bench.skipped());
    bench.list("");
    assert_eq!(
        (bench.state.stacks.len(), bench.state.volumes.len()),
        (2, 2)
    );
}

#[test]
fn a_preview_gets_only_what_is_given_to_previews() {
    let mut bench = Bench::new(|_| {});
    let variable = |name: &str| BTreeMap::from([(name.to_owned(), "value".to_owned())]);
    let mut settings = SourceSettings {
        env: variable("PLAIN"),
        secret_env: variable("SECRET"),
        webhook_secret: "word".into(),
        adopt: true,
        ..SourceSettings::default()
    };
    settings.credentials.age_key = Some("age".into());
    settings.credentials.signers = Some("signers".into());
    bench.act("infra", SourceAction::Follow(settings.clone()));
    let permit = |text: &str| BTreeSet::from([text.parse().unwrap()]);
    bench.act("infra", SourceAction::Permit(permit("secret:key"), true));
    bench.list("a1");
    let name = bench.name("a");
    let describe = |bench: &Bench| {
        let Source {
            settings, permits, ..
        } = &bench.state.sources[&name];
        assert!(settings.restricted && !settings.adopt && settings.webhook_secret.is_empty());
        assert_eq!(settings.credentials.signers.as_deref(), Some("signers"));
        let variables = settings.env.keys().chain(settings.secret_env.keys());
        let all = variables.chain(&settings.credentials.age_key).cloned();
        let all = Vec::from_iter(all.chain(permits.iter().map(ToString::to_string)));
        all.join(" ").replace(&name["shop-".len()..], "A")
    };
    assert_eq!(
        describe(&bench),
        "ORC_PREVIEW stack:shop-A domain:A.test.example.org"
    );

    let given = PreviewSettings {
        secret_env: variable("GIVEN"),
        age_key: Some("second".into()),
        permits: permit("network:mail"),
        ..PreviewSettings::default()
    };
    bench.act("infra", SourceAction::SetPreviews(given));
    // A restricted source cannot give away a domain that it lacks.
    settings.restricted = true;
    bench.act("infra", SourceAction::Follow(settings.clone()));
    assert_eq!(
        describe(&bench),
        "ORC_PREVIEW GIVEN second network:mail stack:shop-A"
    );
    for action in [
        SourceAction::Follow(settings),
        SourceAction::Permit(permit("volume:shop_data"), true),
        SourceAction::Rename("other".into()),
    ] {
        let refusal = bench.try_act(&name, action).unwrap_err().to_string();
        assert!(refusal.contains("is a preview"), "{refusal}");
    }
}

#[test]
fn a_preview_cannot_use_what_production_or_another_preview_has() {
    let mut bench = Bench::new(|_| {});
    let given = PreviewSettings {
        permits: ["domain:example.org", "target:offsite"]
            .map(|it| it.parse().unwrap())
            .into(),
        ..PreviewSettings::default()
    };
    bench.act("infra", SourceAction::SetPreviews(given));
    bench.list("a1 b1");
    let (a, b) = (bench.name("a"), bench.name("b"));
    let check = |project: Value, expect: &str| {
        let result = bench.state.check_restricted(&a, &Bench::spec(&project));
        let found = result.map_or_else(|refusal| refusal.with_hint(), |()| "allowed".to_owned());
        assert!(found.contains(expect), "{project}: {found}");
    };
    let web = |attributes: Value| project(&a, &attributes);
    let route = |host: &str| web(json!({"x-routes": [host]}));
    let label = |name: &str| name["shop-".len()..].to_owned();
    check(route(&format!("{}.test.example.org", label(&a))), "allowed");
    check(route(&format!("api-{}.example.org", label(&a))), "allowed");
    check(
        route(&format!("{}.example.com", label(&a))),
        "grant infra --previews domain:example.com`",
    );
    for host in [
        "shop.example.org",
        "*.example.org",
        &format!("{}.example.org", label(&b)),
    ] {
        check(route(host), "must contain `${ORC_PREVIEW}`");
    }
    for other in ["shop", &b] {
        let mut project = web(Value::Null);
        project["volumes"]["data"]["name"] = format!("{other}_data").into();
        check(project, "does not own volume");
    }
    check(
        web(json!({"scale": 101})),
        "101 containers; the limit for a preview is 100",
    );
    let routes = (0..21).map(|number| format!("r{number}-{}.example.org", label(&a)));
    check(
        web(json!({"x-routes": Vec::from_iter(routes)})),
        "21 routes",
    );
    check(web(json!({"privileged": true})), "restricted");
    check(web(json!({"ports": [{"target": 80}]})), "allowed");
    for attributes in [
        json!({"ports": [{"target": 80, "published": "8080"}]}),
        json!({"x-jobs": {"mail": {"schedule": "0 * * * *"}}}),
        json!({"x-backup": {"to": "offsite", "schedule": "0 * * * *"}}),
    ] {
        check(web(attributes), "a preview cannot have");
    }
}

#[test]
fn a_nearly_full_disk_holds_back_new_previews_and_names_the_largest_stack() {
    let (mut bench, node) = (Bench::new(|_| {}), crate::NodeId(1));
    let description = crate::NodeDescription {
        name: "n1".to_owned(),
        ..Default::default()
    };
    bench
        .change(ChangeKind::PutNode { node, description })
        .unwrap();
    assert_eq!(bench.list("a1"), "a");
    let largest = [
        (format!("{}_data", bench.name("a")), 9 << 30),
        ("shop_data".to_owned(), 1 << 30),
    ];
    let store = crate::Store {
        is_full: true,
        largest: largest.into(),
        ..Default::default()
    };
    bench.change(ChangeKind::PutStore(node, store)).unwrap();
    assert_eq!(bench.list("a2 b1"), "a");
    assert_eq!(
        bench.skipped(),
        "no preview for `p/b`: the disk of n1 is nearly full"
    );
    assert_eq!(
        bench.state.largest_stacks(node),
        [(bench.name("a"), 9 << 30), ("shop".to_owned(), 1 << 30)]
    );
    bench
        .change(ChangeKind::PutStore(node, Default::default()))
        .unwrap();
    assert_eq!(bench.settle(), "ab");
}
