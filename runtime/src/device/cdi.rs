//! Devices with names such as `nvidia.com/gpu=all`. The files of the Container Device Interface (CDI) say how to
//! change a container that uses one.

use std::path::Path;

use serde_json::json;

use super::catalog::{Catalog, DeviceNode, Edits};
use crate::bundle::Failure;
use crate::device::{Access, Devices, Kind, Node, Rule};

/// The hook types of the OCI runtime specification that a CDI file can use.
const HOOKS: [&str; 6] = [
    "prestart",
    "createRuntime",
    "createContainer",
    "startContainer",
    "poststart",
    "poststop",
];

/// Adds everything that the named devices need to `all`.
///
/// # Errors
/// Fails if no CDI file describes a device, or if a device needs something unsupported.
pub(crate) fn add(names: &[String], all: &mut Devices) -> Result<(), Failure> {
    if names.is_empty() {
        return Ok(());
    }
    let catalog = Catalog::of_host();
    let mut used: Vec<&Path> = Vec::new();
    for name in names {
        let found = catalog.find(name);
        if found.is_empty() {
            return Err(catalog.unknown(name));
        }
        for (path, spec, device) in found {
            let failed = |problem: String| {
                Failure::new(format!("device `{name}` of {}: {problem}", path.display()))
            };
            if !used.contains(&path) {
                used.push(path);
                apply(&spec.container_edits, all).map_err(failed)?;
            }
            apply(&device.container_edits, all).map_err(failed)?;
        }
    }
    Ok(())
}

fn apply(edits: &Edits, all: &mut Devices) -> Result<(), String> {
    if edits.intel_rdt.is_some() || !edits.net_devices.is_empty() {
        return Err("`intelRdt` and `netDevices` are not supported".to_owned());
    }
    for entry in &edits.env {
        let (name, value) = entry
            .split_once('=')
            .ok_or_else(|| format!("`{entry}` is not NAME=VALUE"))?;
        all.env.push((name.to_owned(), value.to_owned()));
    }
    for requested in &edits.device_nodes {
        let (node, rule) = node(requested)?;
        all.nodes.retain(|other| other.path != node.path);
        all.nodes.push(node);
        all.rules.push(rule);
    }
    for mount in &edits.mounts {
        let bind = mount
            .options
            .iter()
            .any(|option| option == "bind" || option == "rbind");
        let kind = mount
            .kind
            .as_deref()
            .unwrap_or(if bind || mount.options.is_empty() {
                "bind"
            } else {
                "none"
            });
        let options = if mount.options.is_empty() {
            vec!["rbind".to_owned(), "ro".to_owned()]
        } else {
            mount.options.clone()
        };
        all.mounts.push(json!({
            "destination": mount.container_path, "source": mount.host_path, "type": kind, "options": options,
        }));
    }
    for hook in &edits.hooks {
        if !HOOKS.contains(&hook.hook_name.as_str()) {
            return Err(format!("unknown hook `{}`", hook.hook_name));
        }
        let mut entry = json!({ "path": hook.path, "args": hook.args, "env": hook.env });
        if let Some(timeout) = hook.timeout {
            entry["timeout"] = json!(timeout);
        }
        all.hooks
            .entry(hook.hook_name.clone())
            .or_default()
            .push(entry);
    }
    all.groups.extend(&edits.additional_gids);
    Ok(())
}

/// Creates the device node and its rule. The host's device provides whatever the CDI file leaves out.
fn node(requested: &DeviceNode) -> Result<(Node, Rule), String> {
    let host = requested.host_path.as_deref().unwrap_or(&requested.path);
    let found = crate::device::node(Path::new(host), requested.path.clone());
    let kind = match requested.kind.as_deref() {
        None | Some("") => None,
        Some("b") => Some(Kind::Block),
        Some("c" | "u") => Some(Kind::Character),
        Some(other) => return Err(format!("device nodes of type `{other}` are not supported")),
    };
    let given = kind.zip(requested.major).zip(requested.minor);
    let node = match (given, found) {
        (Some(((kind, major), minor)), found) => {
            let own = found
                .as_ref()
                .map_or((0o666, 0, 0), |found| (found.mode, found.uid, found.gid));
            Node {
                path: requested.path.clone(),
                source: host.into(),
                kind,
                major,
                minor,
                mode: own.0,
                uid: own.1,
                gid: own.2,
            }
        }
        (None, Some(found)) => found,
        (None, None) => return Err(format!("`{host}` on the host is not a device")),
    };
    let node = Node {
        mode: requested.file_mode.unwrap_or(node.mode),
        uid: requested.uid.unwrap_or(node.uid),
        gid: requested.gid.unwrap_or(node.gid),
        ..node
    };
    let access = requested
        .permissions
        .as_deref()
        .filter(|text| !text.is_empty())
        .unwrap_or("rwm");
    let access = Access::parse(access)
        .ok_or_else(|| format!("invalid permissions `{access}`: use `r`, `w` and `m`"))?;
    let rule = Rule {
        kind: Some(node.kind),
        major: Some(node.major),
        minor: Some(node.minor),
        access,
    };
    Ok((node, rule))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_take_missing_values_from_the_hosts_device() {
        let requested = DeviceNode {
            path: "/dev/nothing".into(),
            host_path: Some("/dev/null".into()),
            permissions: Some("r".into()),
            gid: Some(44),
            ..DeviceNode::default()
        };
        let (made, rule) = node(&requested).unwrap();
        assert_eq!(
            (made.path.as_str(), made.major, made.minor, made.gid),
            ("/dev/nothing", 1, 3, 44)
        );
        assert_eq!(rule.access.letters(), "r");
        let missing = DeviceNode {
            path: "/dev/no-such".into(),
            ..DeviceNode::default()
        };
        assert!(node(&missing).unwrap_err().contains("is not a device"));
    }
}
