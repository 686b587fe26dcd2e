//! Containers of `orc run`.

use cluster::{ChangeKind, Forgotten, OneOff, RunAction, StopOptions};
use serde_json::json;

use crate::testing::{Bench, check, key, one};

#[test]
fn a_one_off_does_not_affect_its_stack() {
    let mut bench = Bench::with_nodes(1);
    bench.up(one(json!({"image": "x"}))).unwrap();
    bench.converge();
    let mut spec = (*bench.state.service(&key("web")).unwrap().spec).clone();
    spec.compose.ports.clear();
    spec.one_off = Some(OneOff {
        standalone: None,
        service: "web".to_owned(),
        auto_remove: false,
    });
    let put = ChangeKind::CreateOneOff {
        service: key("web-run-1"),
        spec: Box::new(spec),
        held: false,
    };
    bench.apply(put).unwrap();
    check(
        &bench.converge(),
        "web-run-1 gets 1=10.201.0.3 in hello_default
         create web-run-1-1 on a",
    );
    bench.up(one(json!({"image": "x"}))).unwrap();
    let action = RunAction::Remove(StopOptions::default());
    bench
        .apply(ChangeKind::SetRun {
            services: vec![key("web-run-1")],
            action,
        })
        .unwrap();
    check(
        &bench.converge(),
        "remove web-run-1-1
         forget task web-run-1-1
         forget service web-run-1",
    );
    let forget = ChangeKind::Forget(Forgotten::Service(key("web")));
    assert!(
        bench.apply(forget).is_err(),
        "a declared service cannot be forgotten"
    );
}

#[test]
fn abandoned_one_offs_are_removed_if_auto_remove_is_set() {
    let check = |auto_remove: bool, held: bool, release: bool, removed: bool| {
        let mut bench = Bench::with_nodes(1);
        bench.up(one(json!({"image": "x"}))).unwrap();
        bench.converge();
        let mut spec = (*bench.state.service(&key("web")).unwrap().spec).clone();
        spec.compose.ports.clear();
        spec.one_off = Some(OneOff {
            standalone: None,
            service: "web".to_owned(),
            auto_remove,
        });
        let service = key("web-run-1");
        let put = ChangeKind::CreateOneOff {
            service: service.clone(),
            spec: Box::new(spec),
            held,
        };
        bench.apply(put).unwrap();
        bench.converge();
        if release {
            bench
                .apply(ChangeKind::ReleaseOneOff {
                    service: service.clone(),
                })
                .unwrap();
        } else {
            bench.exit("web-run-1", 3);
        }
        bench.converge();
        let there = bench.state.service(&service).is_some();
        assert_eq!(
            there, !removed,
            "auto_remove {auto_remove}, held {held}, release {release}"
        );
    };
    check(true, false, true, false);
    check(true, true, true, true);
    check(false, true, true, true);
    check(false, false, true, false);
    check(true, false, false, true);
    check(false, false, false, false);
}
