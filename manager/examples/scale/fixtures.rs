//! The simulated nodes, stacks and containers.

use std::net::Ipv4Addr;
use std::sync::Arc;

use api::Identity;
use api::pki::{Authority, NodeKey};
use cluster::{ApplyStack, FileDigests, NodeDescription, NodeId, Role, StackSpec, TaskStatus};
use serde_json::{from_value, json};

/// The manager's node. It runs no tasks.
pub(crate) const MANAGER: NodeId = NodeId(0x7000_0000);

pub(crate) const AUTHORITY_FILE: &str = "authority.json";

pub(crate) fn identity(
    authority: &Authority,
    key: &NodeKey,
    node: NodeId,
    role: Role,
) -> Arc<Identity> {
    Arc::new(Identity {
        trust: Default::default(),
        node,
        role,
        cluster: authority.id(),
        certificate: authority.issue(&key.public_key(), node, role).unwrap(),
        key: key.key.clone(),
        authority: authority.certificate.clone(),
    })
}

pub(crate) fn worker(number: usize) -> NodeId {
    NodeId(MANAGER.0 + 1 + number as u64)
}

/// Describes a node. Nothing connects to its address, which is reserved for benchmarks (RFC 2544).
pub(crate) fn description(node: NodeId) -> NodeDescription {
    let [.., high, low] = node.0.to_be_bytes();
    let address = Ipv4Addr::new(198, 18, high, low);
    NodeDescription {
        name: format!("n{}", node.0 - MANAGER.0),
        cpu_nanos: 16_000_000_000,
        memory_bytes: 64 << 30,
        program: env!("CARGO_PKG_VERSION").to_owned(),
        os: "linux".to_owned(),
        architecture: "amd64".to_owned(),
        addresses: vec![address.into()],
        routes: vec!["198.18.0.0/15".parse().unwrap()],
        control: Some((address, 7946).into()),
        data: Some((address, 4790).into()),
        ..NodeDescription::default()
    }
}

/// Returns a stack with one network and one service.
pub(crate) fn stack(name: &str, replicas: usize) -> ApplyStack {
    // The watches of earlier stacks would end during the later measurements.
    let deploy =
        json!({"resources": {"reservations": {"cpus": 0.1}}, "update_config": {"monitor": "1ms"}});
    let web = json!({"image": "orc/demo", "scale": replicas, "deploy": deploy});
    let project = from_value(json!({"name": name, "services": {"web": web}})).unwrap();
    ApplyStack::new(StackSpec::from_project(&project, &FileDigests::default()).unwrap())
}

pub(crate) fn running(is_healthy: bool, at: u64) -> TaskStatus {
    let container = json!({
        "state": "running", "generation": 1, "pid": 4242, "started_at": 1, "restarts": 0,
        "health": if is_healthy { "healthy" } else { "starting" }, "image": format!("sha256:{:064}", 0),
    });
    from_value(json!({"phase": "started", "at": at, "container": container})).unwrap()
}
