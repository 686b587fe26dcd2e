//! The services, tasks and nodes of the cluster, as Swarm shows them. A single machine is a swarm of one node.

use std::collections::BTreeMap;
use std::net::IpAddr;

use cluster::view::{ClusterView, ServiceView, TaskView};
use cluster::{
    Access, Availability, DesiredState, NetworkName, Node, NodeState, Phase, Role, RunState,
    ServiceKey, ServiceSpec, Task,
};
use serde_json::{Value, json};

use crate::call::{Call, ok};
use crate::error::{Answer, Error, Result};
use crate::fields::without_zeros;
use crate::json::{texts, time};
use crate::limits::DETAIL_WAIT;
use crate::model::networks::prefix_length;
use crate::model::{View, ids};

const STACK_LABEL: &str = "com.docker.stack.namespace";

fn all_services(view: &View) -> impl Iterator<Item = (&ServiceKey, &ServiceView)> {
    view.services
        .iter()
        .filter(|(_, service)| service.spec.one_off.is_none())
}

fn all_tasks(view: &View) -> impl Iterator<Item = (&ServiceView, &TaskView)> {
    all_services(view)
        .flat_map(|(_, service)| service.tasks.values().map(move |task| (service, task)))
}

pub(crate) fn find_service<'v>(
    view: &'v View,
    text: &str,
) -> Result<(&'v ServiceKey, &'v ServiceView)> {
    let named = all_services(view).find(|(key, _)| ids::service_name(key) == text);
    let found =
        named.or_else(|| all_services(view).find(|(key, _)| ids::service(key).starts_with(text)));
    found.ok_or_else(|| Error::not_found(format!("service {text} not found")))
}

pub(crate) fn find_task<'v>(view: &'v View, text: &str) -> Result<&'v TaskView> {
    let found = all_tasks(view).find(|(_, found)| found.task.id.to_string().starts_with(text));
    found
        .map(|(_, found)| found)
        .ok_or_else(|| Error::not_found(format!("task {text} not found")))
}

fn with_stack(labels: &BTreeMap<String, String>, key: &ServiceKey) -> BTreeMap<String, String> {
    labels
        .clone()
        .into_iter()
        .chain([(STACK_LABEL.to_owned(), key.stack.0.clone())])
        .collect()
}

fn service_labels(key: &ServiceKey, spec: &ServiceSpec) -> BTreeMap<String, String> {
    with_stack(
        spec.compose
            .deploy
            .as_ref()
            .map_or(&BTreeMap::new(), |deploy| &deploy.labels),
        key,
    )
}

fn with_prefix(view: &View, name: &NetworkName, address: IpAddr) -> String {
    let length = view
        .networks
        .get(name)
        .and_then(|found| prefix_length(found, address));
    length.map_or_else(
        || address.to_string(),
        |length| format!("{address}/{length}"),
    )
}

fn task_template(call: &Call, key: &ServiceKey, spec: &ServiceSpec) -> Value {
    let compose = &spec.compose;
    let shown = |value: &str| {
        if call.access == Access::Full {
            value.to_owned()
        } else {
            String::new()
        }
    };
    let variables = compose
        .environment
        .iter()
        .filter_map(|(name, value)| Some(format!("{name}={}", shown(value.as_ref()?))));
    let mounts = compose.volumes.iter().map(|mount| {
        let source = mount.source.as_ref().map(|source| spec.volumes.get(source).map_or(source, |name| &name.0));
        without_zeros(json!({"Type": mount.kind, "Source": source, "Target": mount.target, "ReadOnly": mount.read_only}))
    });
    let networks = spec.networks.iter().map(|(name, own)| {
        json!({"Target": ids::network(&name.0), "Aliases": Vec::from_iter([&key.service].into_iter().chain(&own.aliases))})
    });
    let placement = compose
        .deploy
        .as_ref()
        .and_then(|deploy| deploy.placement.as_ref());
    json!({
        "ContainerSpec": without_zeros(json!({
            "Image": compose.image, "Labels": with_stack(&compose.labels, key), "Command": compose.entrypoint, "Args": compose.command,
            "Hostname": compose.hostname, "Env": Vec::from_iter(variables), "Dir": compose.working_dir, "User": compose.user,
            "TTY": compose.tty, "Mounts": Vec::from_iter(mounts),
        })),
        "Networks": Vec::from_iter(networks), "Resources": {}, "ForceUpdate": 0, "Runtime": "container",
        "Placement": without_zeros(json!({"Constraints": placement.map(|placement| &placement.constraints)})),
    })
}

fn mode(service: &ServiceView) -> &'static str {
    if service.spec.is_global() {
        "global"
    } else {
        "replicated"
    }
}

fn describe_service(
    call: &Call,
    view: &View,
    (key, service): (&ServiceKey, &ServiceView),
) -> Value {
    let tasks = || service.tasks.values().map(|found| &found.task);
    let declared_mode = |target: u16| {
        service
            .spec
            .compose
            .ports
            .iter()
            .find(|port| port.target == u32::from(target))
            .and_then(|port| port.mode.as_deref())
    };
    let ports = Vec::from_iter(service.ports.iter().map(|port| {
        json!({"Protocol": port.protocol, "TargetPort": port.target, "PublishedPort": port.host_port, "PublishMode": declared_mode(port.target).unwrap_or("ingress")})
    }));
    let endpoint =
        json!({"Mode": if service.vips.is_empty() { "dnsrr" } else { "vip" }, "Ports": ports});
    let vips = service.vips.iter().map(|(name, address)| json!({"NetworkID": ids::network(&name.0), "Addr": with_prefix(view, name, *address)}));
    let desired = if service.run == RunState::Started {
        service.size()
    } else {
        0
    };
    let mut described = json!({
        "ID": ids::service(key), "Version": {"Index": tasks().map(|task| task.version).max().unwrap_or_default()},
        "CreatedAt": time(tasks().map(|task| task.created_at).min()), "UpdatedAt": time(tasks().map(|task| task.created_at).max()),
        "Spec": {
            "Name": ids::service_name(key), "Labels": service_labels(key, &service.spec), "TaskTemplate": task_template(call, key, &service.spec),
            "Mode": if service.spec.is_global() { json!({"Global": {}}) } else { json!({"Replicated": {"Replicas": service.size()}}) },
            "EndpointSpec": endpoint,
        },
        "Endpoint": {"Spec": endpoint, "Ports": ports, "VirtualIPs": Vec::from_iter(vips)},
    });
    if call.flag("status") {
        let running = service
            .tasks
            .values()
            .filter(|found| task_state(found) == "running")
            .count();
        described["ServiceStatus"] = json!({"RunningTasks": running, "DesiredTasks": desired, "CompletedTasks": tasks().filter(|task| task.has_completed()).count()});
    }
    described
}

pub(crate) async fn services(call: Call) -> Answer {
    let (filters, view) = (
        call.filters(&["id", "label", "mode", "name", "runtime"])?,
        call.view(),
    );
    let matching = all_services(&view).filter(|(key, service)| {
        filters.begins("id", &ids::service(key))
            && filters.begins("name", &ids::service_name(key))
            && filters.is("mode", mode(service))
            && filters.is("runtime", "container")
            && filters.labels(&service_labels(key, &service.spec))
    });
    ok(Vec::from_iter(
        matching.map(|service| describe_service(&call, &view, service)),
    ))
}

pub(crate) async fn service(call: Call) -> Answer {
    let view = call.view();
    ok(describe_service(
        &call,
        &view,
        find_service(&view, &call.name)?,
    ))
}

/// As in Swarm, a task is `running` only while it is ready for requests.
fn task_state(view: &TaskView) -> &'static str {
    let task = &view.task;
    match task.status.phase {
        _ if view.is_node_down => "orphaned",
        _ if task.desired != DesiredState::Run => "shutdown",
        _ if task.is_ready() => "running",
        _ if task.has_completed() => "complete",
        _ if task.final_exit().is_some() => "failed",
        Phase::Assigned => "assigned",
        Phase::Preparing => "preparing",
        Phase::Prepared => "ready",
        Phase::Started | Phase::Removed => "starting",
    }
}

fn desired_state(task: &Task) -> &'static str {
    match task.desired {
        DesiredState::Run if task.is_successor() => "ready",
        DesiredState::Run if task.final_exit().is_none() => "running",
        _ => "shutdown",
    }
}

fn describe_task(call: &Call, view: &View, found: &TaskView) -> Value {
    let mut found = found.clone();
    if call.access == Access::Read {
        found.hide_texts();
    }
    let (found, task) = (&found, &found.task);
    let attachments = task.endpoints.iter().map(|endpoint| {
        let name = &endpoint.network;
        let addresses = Vec::from_iter(endpoint.addresses().each().map(|address| with_prefix(view, name, address)));
        let labels = view.networks.get(name).map(|network| &network.spec.compose.labels);
        json!({"Network": {"ID": ids::network(&name.0), "Spec": {"Name": name, "Labels": labels}}, "Addresses": addresses})
    });
    let exit = task
        .final_exit()
        .filter(|exit| exit.code != 0)
        .map(|exit| format!("task: non-zero exit ({})", exit.code));
    let status = json!({
        "Timestamp": time(task.status.at), "State": task_state(found), "Message": found.waits.as_ref().map(|wait| &wait.reason),
        "Err": task.problem().map(|problem| problem.message.clone()).or(exit),
        "ContainerStatus": task.container().map(|_| json!({"ContainerID": ids::container(task.id), "ExitCode": task.final_exit().map_or(0, |exit| exit.code)})),
    });
    without_zeros(json!({
        "ID": task.id, "Version": {"Index": task.version}, "CreatedAt": time(task.created_at), "UpdatedAt": time(task.status.at),
        "Spec": task_template(call, &task.service, &task.spec), "ServiceID": ids::service(&task.service), "NodeID": task.node.to_string(),
        "Slot": if task.spec.is_global() { 0 } else { task.slot }, "Status": without_zeros(status), "DesiredState": desired_state(task),
        "NetworksAttachments": Vec::from_iter(attachments),
    }))
}

pub(crate) async fn tasks(call: Call) -> Answer {
    let (filters, view) = (
        call.filters(&[
            "desired-state",
            "id",
            "label",
            "name",
            "node",
            "service",
            "runtime",
            "_up-to-date",
        ])?,
        call.view(),
    );
    let services = filters
        .values("service")
        .iter()
        .map(|text| Ok(find_service(&view, text)?.0))
        .collect::<Result<Vec<_>>>()?;
    let nodes = filters
        .values("node")
        .iter()
        .map(|text| Ok(find_node(&view, text)?.id))
        .collect::<Result<Vec<_>>>()?;
    let matching = all_tasks(&view).filter(|(service, found)| {
        let task = &found.task;
        (services.is_empty() || services.contains(&&task.service))
            && (nodes.is_empty() || nodes.contains(&task.node))
            && filters.is("desired-state", desired_state(task))
            && filters.begins("id", &task.id.to_string())
            && filters.begins(
                "name",
                &format!(
                    "{}.{}.{}",
                    ids::service_name(&task.service),
                    task.slot,
                    task.id
                ),
            )
            && filters.any("_up-to-date", |_| found.current)
            && filters.labels(&service_labels(&task.service, &service.spec))
    });
    ok(Vec::from_iter(
        matching.map(|(_, found)| describe_task(&call, &view, found)),
    ))
}

pub(crate) async fn task(call: Call) -> Answer {
    let view = call.view();
    ok(describe_task(&call, &view, find_task(&view, &call.name)?))
}

fn find_node<'v>(view: &'v View, text: &str) -> Result<&'v Node> {
    let named = view.nodes.values().find(|node| node.name() == text);
    let found = named.or_else(|| {
        view.nodes
            .values()
            .find(|node| node.id.to_string().starts_with(text))
    });
    found.ok_or_else(|| Error::not_found(format!("node {text} not found")))
}

pub(crate) fn address(node: &Node) -> IpAddr {
    node.description
        .control
        .map_or(std::net::Ipv4Addr::LOCALHOST.into(), |control| control.ip())
}

pub(crate) fn is_manager(node: &Node) -> bool {
    node.member.role == Role::Manager || node.description.control.is_none()
}

/// Asks the manager of this engine about the cluster. Single machines and workers have no answer.
async fn cluster_view(call: &Call) -> Option<ClusterView> {
    let mut client = call.client();
    let reply = tokio::time::timeout(
        DETAIL_WAIT,
        client
            .control
            .get_cluster(api::control::GetClusterRequest {}),
    )
    .await
    .ok()?
    .ok()?;
    serde_json::from_slice(&reply.get_ref().cluster_json).ok()
}

fn describe_node(node: &Node, cluster: Option<&ClusterView>) -> Value {
    let (description, member) = (&node.description, &node.member);
    let availability = match member.availability {
        Availability::Active => "active",
        Availability::Cordoned => "pause",
        Availability::Drained => "drain",
    };
    let manager = is_manager(node).then(|| json!({
        "Leader": description.control.is_none() || cluster.is_some_and(|cluster| cluster.group.leader == Some(node.id)),
        "Reachability": if node.state == NodeState::Ready { "reachable" } else { "unreachable" }, "Addr": description.control,
    }));
    without_zeros(json!({
        "ID": node.id.to_string(), "Version": {"Index": node.version}, "CreatedAt": time(member.joined_at), "UpdatedAt": time(member.joined_at),
        "Spec": {"Labels": member.labels, "Role": if is_manager(node) { "manager" } else { "worker" }, "Availability": availability},
        "Description": {
            "Hostname": node.name(), "Platform": {"Architecture": description.architecture, "OS": description.os},
            "Resources": {"NanoCPUs": description.cpu_nanos, "MemoryBytes": description.memory_bytes},
            "Engine": {"EngineVersion": description.program, "Labels": description.labels},
        },
        "Status": {"State": if node.state.is_down() { "down" } else { "ready" }, "Addr": address(node)}, "ManagerStatus": manager,
    }))
}

pub(crate) async fn nodes(call: Call) -> Answer {
    let (filters, cluster) = (
        call.filters(&["id", "label", "membership", "name", "node.label", "role"])?,
        cluster_view(&call).await,
    );
    let view = call.view();
    let named = view.nodes.values().filter(|node| {
        filters.begins("id", &node.id.to_string()) && filters.begins("name", node.name())
    });
    let matches = |node: &Value| {
        filters.is("membership", "accepted")
            && filters.any("role", |role| node["Spec"]["Role"] == role)
            && filters.labels(&texts(node.pointer("/Description/Engine/Labels")))
            && filters.has_labels("node.label", &texts(node.pointer("/Spec/Labels")))
    };
    ok(Vec::from_iter(
        named
            .map(|node| describe_node(node, cluster.as_ref()))
            .filter(matches),
    ))
}

/// A proxy asks this for each task, so the answer does not wait to learn who leads.
pub(crate) async fn node(call: Call) -> Answer {
    ok(describe_node(find_node(&call.view(), &call.name)?, None))
}

/// The tokens stay empty: `orc cluster token` creates them.
pub(crate) async fn cluster(call: Call) -> Answer {
    let cluster = cluster_view(&call).await;
    ok(json!({
        "ID": cluster.as_ref().map_or(&call.api.config.engine_id, |cluster| &cluster.id), "Version": {"Index": call.view().version},
        "CreatedAt": time(cluster.map(|cluster| cluster.created_at)), "Spec": {"Name": "default", "Labels": {}}, "JoinTokens": {"Worker": "", "Manager": ""},
    }))
}
