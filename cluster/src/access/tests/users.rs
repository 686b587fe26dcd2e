//! Tests which specs a user with the role `deploy` may send, whichever client has created them.

use super::restricted::{mount, site};
use crate::StoredFile;
use crate::access::{Action, Caller, Credential, Role, Target, User};
use crate::apply::fixtures::*;

pub(super) fn change(state: &mut State, action: Action) -> Result<Vec<Event>, Refusal> {
    apply(state, ChangeKind::Access(Box::new(action)))
}

pub(super) fn grant(user: &str, role: Role, pattern: &str) -> Action {
    let rights = User {
        roles: [(pattern.to_owned(), role)].into(),
        ..User::default()
    };
    Action::Grant {
        user: user.to_owned(),
        rights,
    }
}

/// Returns the state of [`site`], with the user `ci` for the stack `blog`.
fn team() -> State {
    let mut state = site();
    change(&mut state, grant("ci", Role::Deploy, "blog")).unwrap();
    state
}

fn blog(mut web: Value, mut project: Value) -> ApplyStack {
    web["image"] = web.get("image").cloned().unwrap_or("web".into());
    (project["name"], project["services"]) = ("blog".into(), json!({"web": web}));
    request(project)
}

pub(super) fn caller(state: &State, user: &str) -> Caller {
    state
        .authenticate(&Credential::Name(user.into()), Timestamp(0))
        .unwrap()
}

fn deploy(state: &mut State, request: ApplyStack) -> String {
    deploy_as(state, "ci", request)
}

/// Applies a request as a user, and returns the refusal.
pub(super) fn deploy_as(state: &mut State, user: &str, mut request: ApplyStack) -> String {
    let caller = caller(state, user);
    let stack = Target::Stack(request.spec.name.clone());
    let result = (state.authorize(&caller, Role::Deploy, &stack))
        .and_then(|()| state.admit_stack(&caller, caller.limited().unwrap(), &mut request))
        .and_then(|admitted| {
            admitted
                .change
                .into_iter()
                .try_for_each(|action| change(state, action).map(drop))
        })
        .and_then(|()| up(state, request));
    result
        .err()
        .map(|refusal| refusal_text(&refusal))
        .unwrap_or_default()
}

fn with_volume(options: Value) -> ApplyStack {
    blog(
        json!({"volumes": mount("data")}),
        json!({"volumes": {"data": options}}),
    )
}

#[test]
fn a_user_gets_neither_the_node_nor_the_objects_of_other_stacks() {
    let only = |web: Value| blog(web, json!({}));
    let secret = json!({"secrets": {"key": {"name": "key", "external": true}}});
    let bind = json!({"driver_opts": {"type": "none", "o": "bind", "device": "/"}});
    for (request, expect) in [
        (
            one_service("shop", json!({"image": "a"})),
            "`orc access grant ci deploy shop`",
        ),
        (only(json!({"privileged": true})), "needs the role `admin`"),
        (only(json!({"userns_mode": "host"})), "the role `admin`"),
        (with_volume(bind), "needs the role `admin`"),
        (
            with_volume(json!({"name": "shop_db_data"})),
            "--stack blog volume:shop_db_data`",
        ),
        (
            with_volume(json!({"name": "blog-new.db.1.0123456789abcdef"})),
            "--stack blog volume:blog-new.db",
        ),
        (
            with_volume(json!({"name": "blog-admin_data-2"})),
            "--stack blog volume:blog-admin_data-2`",
        ),
        (
            only(json!({"image": "shop-db"})),
            "--stack blog image:shop-db`",
        ),
        (
            only(json!({"ports": [{"target": 1, "published": "1000-1030"}]})),
            "--stack blog port:1000-1023`",
        ),
        (
            only(json!({"x-routes": ["a.test"]})),
            "--stack blog domain:a.test`",
        ),
        (
            blog(json!({"secrets": [{"source": "key"}]}), secret),
            "--stack blog secret:key`",
        ),
    ] {
        let mut state = team();
        up(&mut state, one_service("blog-admin", json!({"image": "a"}))).unwrap();
        let found = deploy(&mut state, request);
        assert!(found.contains(expect), "{expect}: {found}");
    }
    let mut state = team();
    assert_eq!(deploy(&mut state, with_volume(json!({}))), "");
    let spec = super::rights::spec_of_new_task(&state, "blog");
    assert!(spec.is_kept_from_host() && spec.compose.userns_mode.is_some());
}

#[test]
fn a_path_that_an_admin_has_mounted_stays_out_of_reach_after_down() {
    let mut state = team();
    let bind = json!({"driver_opts": {"type": "none", "o": "bind", "device": "/"}});
    up(&mut state, with_volume(bind)).unwrap();
    let found = deploy(&mut state, blog(json!({}), json!({})));
    assert!(
        found.contains("through the `driver_opts` of a volume"),
        "{found}"
    );
    state.stacks.remove(&StackName("blog".into()));
    let external = || with_volume(json!({"name": "blog_data", "external": true}));
    assert!(deploy(&mut state, external()).contains("`driver_opts`"));
    state
        .users
        .get_mut("ci")
        .unwrap()
        .permits
        .insert("volume:blog_data".parse().unwrap());
    assert!(deploy(&mut state, external()).contains("`driver_opts`"));
}

#[test]
fn a_former_value_of_a_secret_does_not_lead_to_the_next_one() {
    let mut state = team();
    let secrets = json!({"secrets": {"key": {"file": "key"}}});
    let mut guess = blog(json!({"secrets": [{"source": "key"}]}), secrets);
    let spec = std::sync::Arc::make_mut(guess.spec.services.get_mut("web").unwrap());
    spec.files[0]
        .digest
        .clone_from(&state.files["secret/key"].digest);
    assert_eq!(deploy(&mut state, guess), "");
    assert_eq!(
        state.users_of_file("secret/key", &state.files["secret/key"]),
        []
    );
    let file = StoredFile {
        digest: "11".into(),
        size: 1,
        created_at: Timestamp(0),
    };
    let (key, author) = ("secret/key".to_owned(), String::new());
    apply(
        &mut state,
        ChangeKind::SetResource(ResourceAction::UpdateFile { key, file, author }),
    )
    .unwrap();
    let spec = &state.stacks[&StackName("blog".into())].services["web"].spec;
    assert_eq!(spec.files[0].digest, "00");
}

#[test]
fn a_user_plants_no_volume_or_image_for_another_stack() {
    let mut state = team();
    assert_eq!(
        deploy(&mut state, with_volume(json!({"name": "blog-new_data"}))),
        ""
    );
    let web = json!({"image": "a", "volumes": mount("data")});
    let other =
        request(json!({"name": "blog-new", "services": {"web": web}, "volumes": {"data": {}}}));
    assert!(refusal(&mut state, other).contains("a stack that user `ci` deploys"));

    let caller = caller(&state, "ci");
    for name in ["shop-db", "postgres", "registry.example/blog-web"] {
        assert!(state.admit_build(&caller, name).is_err(), "{name}");
    }
    for action in state.admit_build(&caller, "blog-new-web").unwrap() {
        change(&mut state, action).unwrap();
    }
    let other = one_service("blog-new", json!({"image": "blog-new-web"}));
    assert!(refusal(&mut state, other).contains("belongs to stack `blog`"));
}

#[test]
fn a_user_only_operates_a_stack_while_it_is_privileged() {
    let volume = Target::Volume(crate::VolumeName("blog_data".into()));
    let stack = Target::Stack(StackName("blog".into()));
    for is_privileged in [false, true] {
        let mut state = site();
        let web = json!({"volumes": mount("data"), "privileged": is_privileged});
        up(&mut state, blog(web, json!({"volumes": {"data": {}}}))).unwrap();
        change(&mut state, grant("ci", Role::Deploy, "blog")).unwrap();
        let ci = caller(&state, "ci");
        for target in [&stack, &volume] {
            let result = state.authorize(&ci, Role::Deploy, target);
            assert_eq!(result.is_err(), is_privileged, "{target:?}: {result:?}");
        }
        assert_eq!(state.authorize(&ci, Role::Operate, &stack), Ok(()));
    }
}

#[test]
fn a_secret_belongs_to_the_longest_stack_name_even_before_its_first_deployment() {
    let mut state = site();
    change(&mut state, grant("ann", Role::Deploy, "shop")).unwrap();
    change(&mut state, grant("bob", Role::Deploy, "shop_admin")).unwrap();
    change(&mut state, grant("eve", Role::Deploy, "*_api")).unwrap();
    for (name, owner) in [
        ("shop_key", "ann"),
        ("shop_api_key", "ann"),
        ("shop_admin_key", "bob"),
    ] {
        let target = Target::File(format!("secret/{name}"));
        for user in ["ann", "bob", "eve"] {
            let result = state.authorize(&caller(&state, user), Role::Deploy, &target);
            assert_eq!(result.is_ok(), user == owner, "{user} {name}: {result:?}");
        }
    }
}

#[test]
fn a_link_works_once_and_all_logins_end_with_their_user_or_their_time() {
    let mut state = team();
    let settings = json!({"host": "ops.localhost"});
    change(
        &mut state,
        Action::SetDashboard(serde_json::from_value(settings).unwrap()),
    )
    .unwrap();
    let (link, session) = (Credential::hash("link"), Credential::hash("session"));
    change(
        &mut state,
        Action::AddLink {
            link: link.clone(),
            user: "ci".into(),
        },
    )
    .unwrap();
    assert!(state.check_link(&link, Timestamp(7 + 5 * 60_000)).is_err());
    let user = |state: &State, token: &str, at| {
        let caller = state.authenticate(&Credential::Session(token.into()), Timestamp(at));
        caller.ok().map(|caller| caller.name)
    };
    assert_eq!(user(&state, "link", 8), None);
    let sign_in = Action::SignIn { link, session };
    change(&mut state, sign_in.clone()).unwrap();
    assert!(change(&mut state, sign_in).is_err());
    assert_eq!(user(&state, "session", 8).as_deref(), Some("ci"));
    assert_eq!(user(&state, "session", 7 + 12 * 3_600_000), None);
    change(
        &mut state,
        Action::Revoke {
            user: "ci".into(),
            rights: None,
        },
    )
    .unwrap();
    change(&mut state, grant("ci", Role::Read, "blog")).unwrap();
    assert_eq!(user(&state, "session", 8), None);
}
