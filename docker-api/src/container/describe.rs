//! `GET /containers/ID/json`, and the parts that it shares with the list.

use std::collections::BTreeMap;
use std::net::IpAddr;

use api::node::InspectRequest;
use cluster::view::{PublishedPort, TaskView};
use cluster::{Access, Endpoint, Health, TaskStatus, VolumeName};
use compose_spec::{Mount, MountKind};
use serde_json::{Value, json};

use crate::call::{Call, ok};
use crate::error::{Answer, Result, no_such_container};
use crate::json::{Object, time};
use crate::limits::DETAIL_WAIT;
use crate::model::config::{command, config, hide_values, host_config};
use crate::model::networks::prefix_length;
use crate::model::{Container, View, ids, recreate};
use crate::state::locked;

pub(crate) async fn inspect(call: Call) -> Answer {
    let mut described = describe(&call).await?;
    if call.flag("size") {
        call.add_sizes(std::slice::from_mut(&mut described)).await;
    }
    ok(described)
}

async fn describe(call: &Call) -> Result<Value> {
    let found = call.task()?;
    let image = call.image_config_of(&found.task).await;
    let mut own_status = own_status(call, &found).await;
    let view = call.view();
    let container = view
        .container(found.task.id)
        .ok_or_else(|| no_such_container(&call.name))?;
    let mut task = container.view.task.clone();
    if call.access == Access::Read {
        task.spec = task.spec.for_readers().into();
        // A check that fails often prints its command, with the password in it.
        own_status
            .iter_mut()
            .filter_map(|own| own.container.as_mut())
            .flat_map(|own| &mut own.checks)
            .for_each(|check| check.output.clear());
    }
    let mut config = config(&task, image.as_deref());
    config.insert(
        "Labels".to_owned(),
        json!(container.labels(image.as_deref(), view.files_of(container))),
    );
    if call.access == Access::Read {
        hide_values(&mut config);
    }
    let command = command(&config);
    let mut state = state(container, own_status.as_ref(), &config);
    if call.access == Access::Read && state["Error"] != "" {
        state["Error"] = json!(cluster::HIDDEN_TEXT);
    }
    let (mounts, mut host_config) = (mounts(call, container, &config), host_config(&task.spec));
    if !container.is_standalone() {
        host_config.extend(recreate::host_config(&task, &mounts));
        for field in ["NetworkMode", "IpcMode", "PidMode"] {
            let owner = host_config[field]
                .as_str()
                .and_then(|mode| view.owner_of(&task, mode));
            host_config
                .extend(owner.map(|id| (field.to_owned(), json!(format!("container:{id}")))));
        }
    }
    let log = call
        .api
        .config
        .dirs
        .data
        .join(format!("containers/{}/log", task.id));
    Ok(json!({
        "Id": container.id(), "Name": format!("/{}", container.name()), "Created": time(task.created_at),
        "Path": command.first().unwrap_or(&""), "Args": command.get(1..).unwrap_or_default(),
        "State": state, "RestartCount": container.status.restarts, "Image": container.status.image,
        "ResolvConfPath": "", "HostnamePath": "", "HostsPath": "", "LogPath": log, "MountLabel": "", "ProcessLabel": "", "AppArmorProfile": "",
        "Driver": "overlay2", "Platform": "linux", "GraphDriver": {"Name": "overlay2", "Data": {}},
        "ExecIDs": locked(&call.api.execs).running_in(task.id), "HostConfig": host_config,
        "Mounts": mounts, "NetworkSettings": network_settings(&view, container, &config), "Config": config,
    }))
}

/// Asks the agent for the PID and the last health checks.
async fn own_status(call: &Call, view: &TaskView) -> Option<TaskStatus> {
    let ask = async {
        let mut client = call.client_at(view).await.ok()?;
        let reply = client
            .node
            .inspect(client.request(InspectRequest {
                task: view.task.id.to_string(),
                ..InspectRequest::default()
            }))
            .await
            .ok()?;
        serde_json::from_slice(&reply.get_ref().status_json).ok()
    };
    // A proxy inspects all containers in turn, so it must not wait for other nodes.
    let is_worthwhile = view.task.node == call.api.config.node;
    tokio::time::timeout(DETAIL_WAIT, is_worthwhile.then_some(ask)?)
        .await
        .ok()?
}

fn state(container: Container<'_>, own: Option<&TaskStatus>, config: &Object) -> Value {
    let (status, word) = (container.status, container.state());
    let (own, exit) = (
        own.and_then(|own| own.container.as_ref()),
        status.exit.as_ref(),
    );
    let last_exit = exit.filter(|_| !status.is_alive());
    let mut state = json!({
        "Status": word, "Running": container.is_running(), "Paused": word == "paused", "Restarting": word == "restarting", "Dead": word == "dead",
        "OOMKilled": last_exit.is_some_and(|exit| exit.oom), "Pid": own.and_then(|own| own.pid).unwrap_or(0), "ExitCode": container.exit_code(),
        "Error": last_exit.and_then(|exit| exit.error.as_deref()).unwrap_or_default(),
        "StartedAt": time(status.started_at), "FinishedAt": time(exit.map(|exit| exit.at)),
    });
    let check = |check: &cluster::CheckResult| json!({"Start": time(check.began_at), "End": time(check.ended_at), "ExitCode": check.code, "Output": check.output});
    let log = Vec::from_iter(own.iter().flat_map(|own| &own.checks).map(check));
    let test = config.get("Healthcheck").map(|check| &check["Test"][0]);
    let has_check = test.is_some_and(|kind| kind == "CMD" || kind == "CMD-SHELL");
    let (health, streak) = match status.health {
        // Deployment scripts take a missing `Health` to mean that the image has no check, and would accept a crash.
        Health::None if has_check && last_exit.is_some() => ("unhealthy", 0),
        Health::None => return state,
        Health::Unhealthy { failing_streak, .. } => (container.health(), failing_streak),
        Health::Starting | Health::Healthy => (container.health(), 0),
    };
    state["Health"] = json!({"Status": health, "FailingStreak": streak, "Log": log});
    state
}

/// Returns the mounts of the spec, and the anonymous volumes that the image adds.
pub(crate) fn mounts(call: &Call, container: Container<'_>, config: &Object) -> Vec<Value> {
    let task = &container.view.task;
    let own = &task.spec.compose.volumes;
    let anonymous = |target: &str| {
        VolumeName(cluster::anonymous_name(
            &task.service,
            task.slot,
            task.volume_renewals,
            target.trim_end_matches('/'),
        ))
    };
    let volume = |name: &VolumeName, target: &str, read_only: bool| {
        json!({
            "Type": "volume", "Name": name, "Source": call.mount_point(name), "Destination": target, "Driver": "local", "Mode": "", "RW": !read_only, "Propagation": "",
        })
    };
    let describe = |mount: &Mount| match (mount.kind, &mount.source) {
        (MountKind::Volume, None) => {
            volume(&anonymous(&mount.target), &mount.target, mount.read_only)
        }
        (MountKind::Volume, Some(key)) => volume(
            task.spec
                .volumes
                .get(key)
                .unwrap_or(&VolumeName(key.clone())),
            &mount.target,
            mount.read_only,
        ),
        (kind, source) => json!({
            "Type": kind, "Source": source.as_deref().unwrap_or_default(), "Destination": mount.target, "RW": !mount.read_only,
            "Mode": if mount.read_only { "ro" } else { "" },
            "Propagation": mount.bind.as_ref().and_then(|bind| bind.propagation.as_deref()).unwrap_or(if kind == MountKind::Bind { "rprivate" } else { "" }),
        }),
    };
    let of_image = config
        .get("Volumes")
        .and_then(Value::as_object)
        .into_iter()
        .flat_map(Object::keys);
    let of_image = of_image.filter(|target| {
        own.iter().all(|mount| mount.target != **target)
            && task.status.volumes.contains(&anonymous(target))
    });
    own.iter()
        .map(describe)
        .chain(of_image.map(|target| volume(&anonymous(target), target, false)))
        .collect()
}

/// Returns the exposed ports of a running container, such as `80/tcp`, each with its addresses on the host.
pub(crate) fn ports(
    container: Container<'_>,
    config: &Object,
) -> BTreeMap<String, Vec<(IpAddr, u16)>> {
    if !container.status.is_alive() || container.view.task.endpoints.is_empty() {
        return BTreeMap::new();
    }
    let exposed = config
        .get("ExposedPorts")
        .and_then(Value::as_object)
        .into_iter()
        .flat_map(Object::keys);
    let mut ports = BTreeMap::from_iter(exposed.map(|port| (port.clone(), Vec::new())));
    let is_own = |port: &&PublishedPort| {
        port.slot
            .is_none_or(|slot| slot == container.view.task.slot)
    };
    for port in container.service.ports.iter().filter(is_own) {
        let hosts = client::docker::container::hosts(port)
            .into_iter()
            .map(|host| (host, port.host_port));
        ports
            .entry(format!("{}/{}", port.target, port.protocol))
            .or_default()
            .extend(hosts);
    }
    ports
}

pub(crate) fn networks(view: &View, container: Container<'_>) -> Object {
    let task = &container.view.task;
    let endpoint = |name: &str, endpoint: Option<&Endpoint>| {
        let attachment = endpoint.and_then(|endpoint| task.spec.networks.get(&endpoint.network));
        let alive = endpoint.filter(|_| container.status.is_alive());
        let network = alive.and_then(|endpoint| view.networks.get(&endpoint.network));
        let (v4, v6) = (
            alive.and_then(|alive| alive.v4).map(IpAddr::V4),
            alive.and_then(|alive| alive.v6).map(IpAddr::V6),
        );
        let prefix = |address: Option<IpAddr>| prefix_length(network?, address?);
        let text = |address: Option<IpAddr>| {
            address
                .map(|address| address.to_string())
                .unwrap_or_default()
        };
        let service = (!container.is_standalone() && task.spec.one_off.is_none())
            .then_some(&task.service.service);
        let aliases = Vec::from_iter(
            service
                .into_iter()
                .chain(attachment.iter().flat_map(|own| &own.aliases))
                .cloned(),
        );
        let names = [container.name().to_owned()]
            .into_iter()
            .chain(aliases.clone())
            .chain([container.id()[..12].to_owned()]);
        let of_service = task
            .spec
            .compose
            .mac_address
            .as_ref()
            .filter(|_| endpoint == task.endpoints.first());
        let asked_mac = attachment.and_then(|own| own.mac.as_ref()).or(of_service);
        let lan = network.and_then(|network| network.spec.lan());
        let with_own_mac = alive.filter(|_| lan.is_none_or(|lan| lan.driver.has_own_mac()));
        let fixed =
            attachment.filter(|own| own.ipv4.or(own.ipv6).is_some() || !own.link_local.is_empty());
        json!({
            "IPAMConfig": fixed.map(|own| crate::fields::without_zeros(json!({"IPv4Address": own.ipv4, "IPv6Address": own.ipv6, "LinkLocalIPs": own.link_local}))),
            "Links": Some(&task.spec.compose.external_links).filter(|links| !links.is_empty()), "DriverOpts": null,
            "Aliases": (!aliases.is_empty()).then_some(&aliases),
            "DNSNames": (name != "bridge" && endpoint.is_some()).then(|| Vec::from_iter(names)),
            "NetworkID": ids::network(name), "EndpointID": alive.map(|_| ids::hash(&format!("{name}/{}", task.id))).unwrap_or_default(),
            "MacAddress": asked_mac.cloned().or_else(|| default_mac(with_own_mac?)).unwrap_or_default(),
            "Gateway": text(network.and_then(|network| network.gateway4).map(IpAddr::V4)), "IPAddress": text(v4), "IPPrefixLen": prefix(v4).unwrap_or(0),
            "IPv6Gateway": text(network.and_then(|network| network.gateway6).map(IpAddr::V6)),
            "GlobalIPv6Address": text(v6), "GlobalIPv6PrefixLen": prefix(v6).unwrap_or(0),
        })
    };
    let mode = task
        .spec
        .compose
        .network_mode
        .iter()
        .filter(|mode| matches!(mode.as_str(), "host" | "none"));
    let own = task
        .endpoints
        .iter()
        .map(|own| (own.network.0.clone(), endpoint(&own.network.0, Some(own))));
    own.chain(mode.map(|mode| (mode.clone(), endpoint(mode, None))))
        .collect()
}

/// Returns the hardware address that a node derives from the IP address of an interface.
fn default_mac(endpoint: &Endpoint) -> Option<String> {
    let of_v6 =
        || Some((cluster::stable_hash(endpoint.v6?.to_string().bytes()) as u32).to_be_bytes());
    let [a, b, c, d] = endpoint.v4.map(|v4| v4.octets()).or_else(of_v6)?;
    Some(format!("0a:6f:{a:02x}:{b:02x}:{c:02x}:{d:02x}"))
}

fn network_settings(view: &View, container: Container<'_>, config: &Object) -> Value {
    let bindings = |hosts: Vec<(IpAddr, u16)>| match hosts.is_empty() {
        true => Value::Null,
        false => hosts
            .iter()
            .map(|(host, port)| json!({"HostIp": host, "HostPort": port.to_string()}))
            .collect(),
    };
    let ports = Value::from_iter(
        ports(container, config)
            .into_iter()
            .map(|(port, hosts)| (port, bindings(hosts))),
    );
    let mut settings = json!({
        "Bridge": "", "SandboxID": container.id(), "SandboxKey": "", "Ports": ports, "HairpinMode": false,
        "LinkLocalIPv6Address": "", "LinkLocalIPv6PrefixLen": 0, "SecondaryIPAddresses": null, "SecondaryIPv6Addresses": null,
        "EndpointID": "", "Gateway": "", "GlobalIPv6Address": "", "GlobalIPv6PrefixLen": 0, "IPAddress": "", "IPPrefixLen": 0,
        "IPv6Gateway": "", "MacAddress": "",
    });
    let networks = networks(view, container);
    // The default network also appears at the top.
    for (name, value) in networks
        .get("bridge")
        .and_then(Value::as_object)
        .into_iter()
        .flatten()
    {
        settings
            .get_mut(name)
            .into_iter()
            .for_each(|top| top.clone_from(value));
    }
    settings["Networks"] = Value::Object(networks);
    settings
}
