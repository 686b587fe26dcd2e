//! What a user may do with the private base images of a stack.

use std::sync::Arc;

use client::cluster::{ApplyStack, FileDigests, StackSpec};
use serde_json::json;
use tonic::Code;

use super::wire::{Connection, Rpc};
use crate::support::{GitServer, Machine, Uploads};

const REGISTRY: &str = "127.0.0.1:5081";

fn with_password(machine: &Machine, line: &str) {
    let orc = machine.orc_path();
    let script = format!("echo pass | {orc} {line} -u user --password-stdin");
    machine.shell(&script).ok();
}

/// Pushes a new image to a private tag, and keeps neither the image nor the login.
fn publish(machine: &Machine, tag: &str, version: u32) {
    with_password(machine, &format!("login {REGISTRY}"));
    let text = format!("FROM scratch\nCOPY Dockerfile /\nLABEL tag={tag} version={version}\n");
    machine.file("image/Dockerfile", &text);
    for line in ["build image -t", "push", "rm"] {
        machine.run(&format!("image {line} {REGISTRY}/{tag}")).ok();
    }
    machine.run(&format!("logout {REGISTRY}")).ok();
}

fn built_on(base: &str) -> String {
    format!("FROM {base} AS base\nFROM orc/demo\nCOPY --from=base /Dockerfile /base\n")
}

/// Makes one call as `dev`, without the checks of the command line.
fn call(machine: &Machine, name: &str, fields: &[(&str, &str)]) -> Code {
    let rpc = Rpc::all().into_iter().find(|rpc| rpc.name == name);
    let rpc = rpc.expect("a call");
    let message = fields.iter().flat_map(|(path, text)| rpc.field(path, text));
    let script = format!("exec {} engine connect --as dev", machine.orc_path());
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async {
        let connection = Connection::through(machine, &script);
        let reply = connection.call(&rpc, message.collect(), usize::MAX).await;
        reply.map_or_else(|status| status.code(), |_| Code::Ok)
    })
}

#[test]
#[ignore = "slow"]
fn a_deployer_can_look_up_the_private_base_of_a_stack_but_not_use_it() {
    let machine = Machine::new("private-base");
    let _registry = Uploads::new(&machine, REGISTRY);
    for tag in ["base:1", "base:2", "other:1"] {
        publish(&machine, tag, 1);
    }
    with_password(&machine, &format!("registry add {REGISTRY}"));
    let (base, other) = (format!("{REGISTRY}/base:1"), format!("{REGISTRY}/other:1"));
    let service = "command: demo sleep, stop_grace_period: 0s";
    let git = GitServer::local(&machine);
    machine.file("source/Dockerfile", &built_on(&base));
    let file = format!("name: shop\nservices: {{web: {{build: ., {service}}}}}");
    git.push(&file, "Start");
    machine.run(&format!("git add {}", git.url)).ok();
    machine.run("access grant dev deploy shop blog").ok();
    let dev = |words: &str| machine.run_as("dev", words);

    let outdated = || dev("-p shop image outdated");
    outdated().exits(0).says("no tag has moved");
    publish(&machine, "base:1", 2);
    outdated().exits(0).says(&base);

    machine.file("app/Dockerfile", &built_on(&base));
    for (image, command) in [
        (format!("image: '{base}'"), "-p shop pull"),
        (format!("image: '{base}'"), "-p blog up -d"),
        ("build: app".to_owned(), "-p blog build"),
    ] {
        machine.compose(&format!("services: {{web: {{{image}, {service}}}}}"));
        dev(command).exits(1).says("is not an admin");
    }

    let project = json!({"name": "blog", "services": {"web": {"image": "orc/demo", "scale": 0}}});
    let project = serde_json::from_value(project).expect("a project");
    let mut spec = StackSpec::from_project(&project, &FileDigests::default()).expect("a spec");
    let web = Arc::make_mut(spec.services.get_mut("web").expect("a service"));
    web.base_images.insert(other.clone(), other.as_str().into());
    let request = json!(ApplyStack::new(spec)).to_string();
    let fields = [("apply_stack_json", request.as_str())];
    assert_eq!(call(&machine, "Control/ApplyStack", &fields), Code::Ok);
    for (stack, reference, expected) in [
        ("shop", &base, Code::Ok),
        (
            "shop",
            &base.replace("base:1", "base:2"),
            Code::PermissionDenied,
        ),
        ("blog", &base, Code::PermissionDenied),
        ("blog", &other, Code::PermissionDenied),
    ] {
        let fields = [("stack", stack), ("reference", reference.as_str())];
        let code = call(&machine, "Node/ImageResolve", &fields);
        assert_eq!(code, expected, "{reference} for {stack}");
    }

    // The bases of a user's own build are recorded.
    let grant = format!("access grant --stack blog image:{other}");
    machine.run(&grant).ok();
    machine.file("app/Dockerfile", &built_on(&other));
    dev("-p blog up -d --build").ok();
    publish(&machine, "other:1", 2);
    dev("-p blog image outdated").exits(0).says(&other);
}
