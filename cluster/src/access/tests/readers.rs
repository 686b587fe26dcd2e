//! What a spec still says once its secret values are gone.

use crate::apply::fixtures::*;
use crate::{FileMount, HostAccess, ServiceSpec};

/// Returns the answers that clients take from a spec, whatever their role.
fn facts(spec: &ServiceSpec) -> Value {
    let compose = &spec.compose;
    json!({
        "has routes": spec.has_routes(),
        "routed ports": Vec::from_iter(spec.routed_ports()),
        "has a probe": spec.probe().unwrap().is_some(),
        "workload": format!("{:?}", spec.declared_workload()),
        "is confined": spec.is_confined(),
        "replicas": spec.replicas(),
        "container": spec.container_name(&key("web"), 1),
        "job": spec.marks.run_of_job,
        "hooks": [compose.pre_start.len(), compose.pre_stop.len()],
        "stop": [compose.init, compose.stop_signal, compose.stop_grace_period],
        "shared": [compose.ipc, compose.pid],
        "tmpfs": compose.tmpfs,
        "files": Vec::from_iter(spec.files.iter().map(|file| &file.path)),
    })
}

#[test]
fn a_concealed_spec_keeps_the_facts_that_clients_ask_for_and_no_secret() {
    let hook = json!([{"command": ["canary"], "environment": {"KEY": "canary"}}]);
    let headers = json!({"request": {"Token": "canary"}});
    for mut service in [
        json!({}),
        json!({"x-routes": ["*.example.org:81/canary", {"host": "a.test", "headers": headers}]}),
        json!({"x-routes": [{"host": "old.test", "redirect": "https://new.test/canary"}]}),
        json!({"x-probe": {"http": "80/canary"}, "x-workload": "once", "x-key": "canary"}),
        json!({"pre_start": hook, "pre_stop": hook, "post_start": hook}),
        json!({"init": true, "stop_signal": "SIGHUP", "stop_grace_period": "1m0s", "scale": 0}),
        json!({"ipc": "shareable", "pid": "host", "tmpfs": ["/run"]}),
    ] {
        service["image"] = "web".into();
        let plain = (*one_service("shop", service.clone()).spec.services["web"]).clone();
        let mut marked = plain.clone();
        marked.marks.confinement = Some(HostAccess::Denied);
        marked.marks.run_of_job = Some("report".to_owned());
        marked.marks.has_underscore_names = true;
        marked.files.push(FileMount {
            target: "/run/secrets/key".to_owned(),
            digest: "canary".to_owned(),
            uid: None,
            gid: None,
            mode: 0o400,
            path: Some("/srv/shop/key".to_owned()),
        });
        for spec in [plain, marked] {
            let sent = json!(spec.concealed()).to_string();
            assert!(!sent.contains("canary"), "{sent}");
            let received: ServiceSpec = serde_json::from_slice(sent.as_bytes()).unwrap();
            assert_eq!(facts(&received), facts(&spec), "{service}");
            assert!(received.is_concealed(), "{service}");
            assert_eq!(crate::diff::differences(&received, &spec), [], "{service}");
        }
    }
}
