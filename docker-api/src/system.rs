//! Describes the engine and its host.

use axum::response::IntoResponse;
use serde_json::{Value, json};

use crate::call::{Call, ok};
use crate::container::list;
use crate::error::{Answer, Error};
use crate::filters::Filters;
use crate::json::time;
use crate::limits::VERSIONS;
use crate::swarm::{address, is_manager};
use crate::{image, volume};

/// The release of Docker whose API this is. Clients choose features by it, and some refuse versions below 1.6.
const DOCKER_VERSION: &str = "26.1.0+orc";
const PRODUCT: &str = concat!("orc ", env!("CARGO_PKG_VERSION"));

pub(crate) async fn ping(_: Call) -> Answer {
    Ok((
        [
            ("builder-version", "1"),
            ("cache-control", "no-cache, no-store, must-revalidate"),
        ],
        "OK",
    )
        .into_response())
}

fn kernel() -> String {
    rustix::system::uname()
        .release()
        .to_string_lossy()
        .into_owned()
}

pub(crate) async fn version(_: Call) -> Answer {
    let mut version = json!({
        "ApiVersion": format!("1.{}", VERSIONS.end()), "MinAPIVersion": format!("1.{}", VERSIONS.start()), "Os": "linux",
        "Arch": units::ARCHITECTURE, "KernelVersion": kernel(), "GitCommit": "", "GoVersion": "", "Experimental": "false",
    });
    version["Components"] =
        json!([{"Name": "Engine", "Version": DOCKER_VERSION, "Details": version}]);
    (
        version["Version"],
        version["Platform"],
        version["Experimental"],
    ) = (
        json!(DOCKER_VERSION),
        json!({"Name": PRODUCT}),
        json!(false),
    );
    ok(version)
}

pub(crate) async fn info(call: Call) -> Answer {
    let (images, config) = (call.client().images(None).await?.len(), &call.api.config);
    let view = call.view();
    let count = |states: &[&str]| {
        view.containers(call.node)
            .filter(|found| states.contains(&found.state()))
            .count()
    };
    let (all, running, paused) = (
        view.containers(call.node).count(),
        count(&["running", "restarting"]),
        count(&["paused"]),
    );
    let node = view.nodes.get(&config.node);
    let description = node
        .map(|node| node.description.clone())
        .unwrap_or_default();
    let is_unified = std::path::Path::new("/sys/fs/cgroup/cgroup.controllers").exists();
    let swarm = match description.control {
        Some(_) => json!({
            "NodeID": config.node.to_string(), "NodeAddr": node.map(address), "LocalNodeState": "active", "ControlAvailable": true, "Error": "",
            "Nodes": view.nodes.len(), "Managers": view.nodes.values().filter(|node| is_manager(node)).count(), "RemoteManagers": null,
        }),
        None => {
            json!({"NodeID": "", "NodeAddr": "", "LocalNodeState": "inactive", "ControlAvailable": false, "Error": "", "RemoteManagers": null})
        }
    };
    let insecure_registries = (config.insecure_registries)();
    ok(json!({
        "ID": config.engine_id, "Name": node.map(cluster::Node::name), "ServerVersion": DOCKER_VERSION, "OperatingSystem": PRODUCT, "OSType": "linux",
        "Architecture": std::env::consts::ARCH, "KernelVersion": kernel(), "NCPU": description.cpu_nanos / 1_000_000_000, "MemTotal": description.memory_bytes,
        "Containers": all, "ContainersRunning": running, "ContainersPaused": paused, "ContainersStopped": all - running - paused, "Images": images,
        "Driver": "overlay2", "DriverStatus": [], "LoggingDriver": "json-file", "DockerRootDir": config.dirs.data, "Swarm": swarm,
        "CgroupDriver": "cgroupfs", "CgroupVersion": if is_unified { "2" } else { "1" }, "DefaultRuntime": "runc", "Runtimes": {"runc": {}},
        "Plugins": {"Volume": ["local"], "Network": ["bridge", "host", "ipvlan", "macvlan", "null", "overlay"], "Log": ["fluentd", "gelf", "journald", "json-file", "local", "loki", "syslog"]},
        "MemoryLimit": true, "SwapLimit": true, "CpuCfsPeriod": true, "CpuCfsQuota": true, "CPUShares": true, "CPUSet": true, "PidsLimit": true,
        "Debug": false, "ExperimentalBuild": false, "IPv4Forwarding": true, "LiveRestoreEnabled": true, "SecurityOptions": ["name=seccomp,profile=builtin"],
        "RegistryConfig": registry_config(insecure_registries),
        "IndexServerAddress": "https://index.docker.io/v1/", "SystemTime": time(cluster::Timestamp(api::now_ms())),
        "Labels": Vec::from_iter(description.labels.iter().map(|(name, value)| format!("{name}={value}"))),
    }))
}

fn registry_config(insecure_registries: Vec<String>) -> Value {
    let index = |name: &str, is_hub: bool| json!({"Name": name, "Mirrors": [], "Secure": is_hub, "Official": is_hub});
    let mut indexes = json!({});
    let mut subnets = vec!["127.0.0.0/8".to_owned(), "::1/128".to_owned()];
    for entry in insecure_registries {
        if !entry.contains('/') {
            indexes[&entry] = index(&entry, false);
        } else if !subnets.contains(&entry) {
            subnets.push(entry);
        }
    }
    // Docker Hub is secure even if it is listed.
    indexes["docker.io"] = index("docker.io", true);
    json!({"IndexConfigs": indexes, "InsecureRegistryCIDRs": subnets, "Mirrors": []})
}

pub(crate) async fn disk_usage(call: Call) -> Answer {
    let images = image::rows(&call, &Filters::default()).await?;
    let mut containers = list::rows(&call, &Filters::default(), true).await?;
    call.add_sizes(&mut containers).await;
    let bytes: u64 = images
        .iter()
        .filter_map(|image| image["Size"].as_u64())
        .sum();
    ok(
        json!({"LayersSize": bytes, "Images": images, "Containers": containers, "Volumes": volume::usage(&call).await, "BuildCache": []}),
    )
}

pub(crate) async fn plugins(_: Call) -> Answer {
    ok(Vec::<Value>::new())
}

/// Test suites call this before and after their tests, and expect the status 503 outside of a swarm.
pub(crate) async fn leave_swarm(call: Call) -> Answer {
    let view = call.view();
    let node = view.nodes.get(&call.api.config.node);
    Err(match node.and_then(|node| node.description.control) {
        Some(_) => {
            Error::not_implemented("Swarm's calls cannot change the cluster; use `orc node rm`")
        }
        None => Error::new(
            http::StatusCode::SERVICE_UNAVAILABLE,
            "This node is not part of a swarm",
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn info_lists_insecure_names_and_subnets_separately() {
        let entries = ["a.test:5000", "docker.io", "10.0.0.0/8", "127.0.0.0/8"];
        let config = registry_config(entries.map(str::to_owned).to_vec());
        assert_eq!(config["IndexConfigs"]["a.test:5000"]["Secure"], false);
        assert_eq!(config["IndexConfigs"]["docker.io"]["Secure"], true);
        let subnets = json!(["127.0.0.0/8", "::1/128", "10.0.0.0/8"]);
        assert_eq!(config["InsecureRegistryCIDRs"], subnets);
    }
}
