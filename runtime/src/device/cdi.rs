//! Devices with names such as `nvidia.com/gpu=all`. The files of the Container Device Interface (CDI) say how to
//! change a container that uses one. The field names are those of SPEC.md in cncf-tags/container-device-interface.

use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde_json::{Value, json};

use crate::bundle::Failure;
use crate::device::{Access, Devices, Kind, Node, Rule};
use crate::limits;

/// The directories of CDI files. Files in the later one take precedence.
const DIRECTORIES: [&str; 2] = ["/etc/cdi", "/var/run/cdi"];
/// The hook types of the OCI runtime specification that a CDI file can use.
const HOOKS: [&str; 6] = [
    "prestart",
    "createRuntime",
    "createContainer",
    "startContainer",
    "poststart",
    "poststop",
];

/// A CDI file.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Spec {
    cdi_version: String,
    /// `vendor.com/class`.
    kind: String,
    #[serde(default)]
    devices: Vec<Named>,
    /// Applies to every container that uses one of the devices.
    #[serde(default)]
    container_edits: Edits,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Named {
    name: String,
    #[serde(default)]
    container_edits: Edits,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Edits {
    env: Vec<String>,
    device_nodes: Vec<DeviceNode>,
    mounts: Vec<Mount>,
    hooks: Vec<Hook>,
    additional_gids: Vec<u32>,
    intel_rdt: Option<Value>,
    net_devices: Vec<Value>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct DeviceNode {
    path: String,
    host_path: Option<String>,
    #[serde(rename = "type")]
    kind: Option<String>,
    major: Option<u32>,
    minor: Option<u32>,
    file_mode: Option<u32>,
    permissions: Option<String>,
    uid: Option<u32>,
    gid: Option<u32>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Mount {
    host_path: String,
    container_path: String,
    #[serde(default)]
    options: Vec<String>,
    #[serde(default, rename = "type")]
    kind: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Hook {
    hook_name: String,
    path: String,
    #[serde(default)]
    args: Vec<String>,
    #[serde(default)]
    env: Vec<String>,
    timeout: Option<u32>,
}

/// Adds everything that the named devices need to `all`.
///
/// # Errors
/// Fails if no CDI file describes a device, or if a device needs something unsupported.
pub(crate) fn add(names: &[String], all: &mut Devices) -> Result<(), Failure> {
    if names.is_empty() {
        return Ok(());
    }
    let (specs, bad) = read_all(&DIRECTORIES.map(Path::new));
    let mut used: Vec<&Path> = Vec::new();
    for name in names {
        let (path, spec, device) = find(&specs, name).ok_or_else(|| unknown(name, &specs, &bad))?;
        let failed = |problem: String| {
            Failure::new(format!("device `{name}` of {}: {problem}", path.display()))
        };
        if !used.contains(&path) {
            used.push(path);
            apply(&spec.container_edits, all).map_err(failed)?;
        }
        apply(&device.container_edits, all).map_err(failed)?;
    }
    Ok(())
}

type Specs = Vec<(PathBuf, Spec)>;

/// Reads all CDI files. Returns them in order of precedence, and an error message for each unreadable one.
fn read_all(directories: &[&Path]) -> (Specs, Vec<String>) {
    let (mut specs, mut bad) = (Vec::new(), Vec::new());
    for directory in directories.iter().rev() {
        let entries = fs::read_dir(directory).into_iter().flatten().flatten();
        let mut paths: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
        paths.sort();
        for path in paths.into_iter().take(limits::CDI_FILES) {
            match read(&path) {
                Ok(Some(spec)) => specs.push((path, spec)),
                Ok(None) => {}
                Err(problem) => bad.push(format!("{}: {problem}", path.display())),
            }
        }
    }
    (specs, bad)
}

/// Reads a CDI file. Returns `None` if the extension is not that of a CDI file.
fn read(path: &Path) -> Result<Option<Spec>, String> {
    let extension = path
        .extension()
        .and_then(|extension| extension.to_str())
        .unwrap_or_default();
    if !matches!(extension, "json" | "yaml" | "yml") {
        return Ok(None);
    }
    let mut text = String::new();
    let file = fs::File::open(path).map_err(|error| error.to_string())?;
    file.take(limits::CDI_BYTES)
        .read_to_string(&mut text)
        .map_err(|error| error.to_string())?;
    if text.len() as u64 == limits::CDI_BYTES {
        return Err(format!(
            "the file is larger than {} bytes",
            limits::CDI_BYTES
        ));
    }
    let spec: Spec = match extension {
        "json" => serde_json::from_str(&text).map_err(|error| error.to_string()),
        _ => serde_yaml::from_str(&text).map_err(|error| error.to_string()),
    }?;
    match spec.cdi_version.trim_start_matches('v').split('.').next() {
        Some("0" | "1") => Ok(Some(spec)),
        _ => Err(format!("unsupported CDI version {}", spec.cdi_version)),
    }
}

fn find<'s>(specs: &'s Specs, name: &str) -> Option<(&'s Path, &'s Spec, &'s Named)> {
    let (kind, name) = name.split_once('=')?;
    let named = |spec: &'s Spec| spec.devices.iter().find(|device| device.name == name);
    let mut of_kind = specs.iter().filter(|(_, spec)| spec.kind == kind);
    of_kind.find_map(|(path, spec)| Some((path.as_path(), spec, named(spec)?)))
}

fn unknown(name: &str, specs: &Specs, bad: &[String]) -> Failure {
    let known = specs.iter().flat_map(|(_, spec)| {
        spec.devices
            .iter()
            .map(|device| format!("`{}={}`", spec.kind, device.name))
    });
    let mut known: Vec<String> = known.collect();
    known.sort();
    known.dedup();
    let known = if known.is_empty() {
        "none".to_owned()
    } else {
        known.join(", ")
    };
    let bad = if bad.is_empty() {
        String::new()
    } else {
        format!("; unreadable files: {}", bad.join(", "))
    };
    let directories = DIRECTORIES.join(" and ");
    Failure::new(format!(
        "no file in {directories} describes device `{name}`; known devices: {known}{bad}"
    ))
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
    fn json_and_yaml_files_are_read_and_bad_ones_are_reported() {
        let (low, high) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let write = |directory: &Path, name: &str, text: &str| {
            fs::write(directory.join(name), text).unwrap()
        };
        let json = r#"{"cdiVersion": "0.5.0", "kind": "a.com/x", "devices": [
            {"name": "one", "containerEdits": {"env": ["A=low"]}}, {"name": "two"}]}"#;
        write(low.path(), "a.json", json);
        write(low.path(), "bad.json", "{");
        write(low.path(), "new.yaml", "cdiVersion: 7.0.0\nkind: a.com/y\n");
        write(low.path(), "notes.txt", "not read");
        write(
            high.path(),
            "a.yaml",
            "cdiVersion: 0.6.0\nkind: a.com/x\ndevices:\n- name: one\n  containerEdits:\n    env: [A=high]\n",
        );
        let (specs, bad) = read_all(&[low.path(), high.path()]);
        assert_eq!((specs.len(), bad.len()), (2, 2), "{bad:?}");
        let env =
            |name: &str| find(&specs, name).map(|(.., device)| device.container_edits.env.clone());
        assert_eq!(env("a.com/x=one"), Some(vec!["A=high".to_owned()]));
        assert_eq!(env("a.com/x=two"), Some(Vec::new()));
        assert_eq!(env("a.com/x=three"), None);
        let given = unknown("a.com/x=three", &specs, &bad).reason;
        assert!(
            given.contains("`a.com/x=one`, `a.com/x=two`; unreadable files:"),
            "{given}"
        );
    }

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
