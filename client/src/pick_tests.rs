//! The services, replicas and dependencies that names select.

use cluster::{StackName, Version};

use super::*;
use crate::status::task_text::tests::{service, task};

fn view(services: &[(&str, &[&str])]) -> StackView {
    let services = services.iter().map(|(name, needs)| {
        let mut service = service(1, Vec::new());
        let mut spec = (*service.spec).clone();
        for need in *needs {
            spec.compose
                .depends_on
                .insert((*need).to_owned(), compose_spec::Dependency::default());
        }
        service.spec = spec.into();
        ((*name).to_owned(), service)
    });
    StackView {
        name: StackName("shop".into()),
        version: Version(1),
        removing: false,
        services: services.collect(),
        networks: Default::default(),
        volumes: Default::default(),
        config_files: Vec::new(),
        maintenance: None,
    }
}

#[test]
fn names_of_the_file_and_of_existing_services_are_accepted() {
    let declared = ["web".to_owned(), "db".to_owned()].into();
    let stack = Stack {
        name: "shop".into(),
        declared,
        ..Stack::default()
    };
    let view = view(&[("web", &[]), ("old", &[])]);
    let check = |names: &[&str], expect: Result<&[&str], (&str, &str)>| {
        let names: Vec<String> = names.iter().map(|&name| name.to_owned()).collect();
        match (services(&stack, Some(&view), &names), expect) {
            (Ok(found), Ok(expect)) => {
                assert_eq!(
                    found
                        .into_iter()
                        .map(|(name, _)| name.as_str())
                        .collect::<Vec<_>>(),
                    expect
                );
            }
            (Err(Failure::Problem(problem)), Err((message, hint))) => {
                assert_eq!(
                    (problem.message.as_str(), problem.hint.as_deref()),
                    (message, Some(hint))
                );
            }
            (found, expect) => panic!("{names:?}: {found:?}, not {expect:?}"),
        }
    };
    check(&[], Ok(&["old", "web"]));
    check(&["web"], Ok(&["web"]));
    check(&["db"], Ok(&[]));
    check(
        &["wbe"],
        Err((
            "no such service: wbe",
            "defined services are `db`, `old`, `web`; did you mean `web`?",
        )),
    );
}

#[test]
fn replicas_are_selected_by_name_or_container() {
    let mut view = view(&[("db", &[])]);
    let web = service(3, vec![task(2, None)]);
    view.services.insert("web".into(), web);
    assert_eq!(replica(Some(&view), "web-3"), Some(("web", 3)));
    assert_eq!(replica(Some(&view), "shop-web-1"), Some(("web", 1)));
    assert_eq!(replica(Some(&view), "web-4"), None);
    assert_eq!(replica(Some(&view), "web"), None);
    let select = |names: &[&str]| {
        let names: Vec<String> = names.iter().map(|&name| name.to_owned()).collect();
        let selection = Selection::new(Some(&view), &names);
        [1, 2].map(|slot| selection.includes("web", slot))
    };
    assert_eq!(select(&["web-2", "db"]), [false, true]);
    assert_eq!(select(&["web-2", "web"]), [true, true]);
    assert_eq!(select(&[]), [true, true]);
}

#[test]
fn dependencies_are_added() {
    let view = view(&[
        ("web", &["api", "gone"]),
        ("api", &["db"]),
        ("db", &[]),
        ("other", &["web"]),
    ]);
    let found = with_dependencies(&view, &["web".to_owned()]);
    assert_eq!(found, ["api", "db", "web"].map(str::to_owned).into());
}
