//! Reads the files of the Container Device Interface (CDI), and finds devices in them. The field names are those of SPEC.md in
//! cncf-tags/container-device-interface.

use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde_json::Value;

use crate::bundle::Failure;
use crate::limits;

/// The directories of CDI files. Files in the later one take precedence.
const DIRECTORIES: [&str; 2] = ["/etc/cdi", "/var/run/cdi"];
/// Stands for the GPUs of any vendor, as in `gpu=all`.
const ANY_GPU: &str = "gpu";
/// On a host with several vendors, it means these first. Intel's GPU is usually the small one in the processor.
const PREFERRED: [&str; 2] = ["nvidia.com/gpu", "amd.com/gpu"];

/// A CDI file.
#[derive(Debug, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Spec {
    pub(super) cdi_version: String,
    /// `vendor.com/class`.
    pub(super) kind: String,
    #[serde(default)]
    pub(super) devices: Vec<Named>,
    /// Applies to every container that uses one of the devices.
    #[serde(default)]
    pub(super) container_edits: Edits,
}

#[derive(Debug, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Named {
    pub(super) name: String,
    #[serde(default)]
    pub(super) container_edits: Edits,
}

#[derive(Debug, PartialEq, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Edits {
    pub(super) env: Vec<String>,
    pub(super) device_nodes: Vec<DeviceNode>,
    pub(super) mounts: Vec<Mount>,
    pub(super) hooks: Vec<Hook>,
    pub(super) additional_gids: Vec<u32>,
    pub(super) intel_rdt: Option<Value>,
    pub(super) net_devices: Vec<Value>,
}

#[derive(Debug, PartialEq, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct DeviceNode {
    pub(super) path: String,
    pub(super) host_path: Option<String>,
    #[serde(rename = "type")]
    pub(super) kind: Option<String>,
    pub(super) major: Option<u32>,
    pub(super) minor: Option<u32>,
    pub(super) file_mode: Option<u32>,
    pub(super) permissions: Option<String>,
    pub(super) uid: Option<u32>,
    pub(super) gid: Option<u32>,
}

#[derive(Debug, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Mount {
    pub(super) host_path: String,
    pub(super) container_path: String,
    #[serde(default)]
    pub(super) options: Vec<String>,
    #[serde(default, rename = "type")]
    pub(super) kind: Option<String>,
}

#[derive(Debug, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Hook {
    pub(super) hook_name: String,
    pub(super) path: String,
    #[serde(default)]
    pub(super) args: Vec<String>,
    #[serde(default)]
    pub(super) env: Vec<String>,
    pub(super) timeout: Option<u32>,
}

/// A device, with its file.
type Found<'c> = (&'c Path, &'c Spec, &'c Named);

/// All CDI files.
#[derive(Default)]
pub(crate) struct Catalog {
    /// In order of precedence.
    specs: Vec<(PathBuf, Spec)>,
    /// An error message for each unreadable file.
    bad: Vec<String>,
}

impl Catalog {
    pub(crate) fn of_host() -> Self {
        Self::of(&DIRECTORIES.map(Path::new))
    }

    pub(super) fn of(directories: &[&Path]) -> Self {
        let mut all = Self::default();
        for directory in directories.iter().rev() {
            let entries = fs::read_dir(directory).into_iter().flatten().flatten();
            let mut paths: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
            paths.sort();
            for path in paths.into_iter().take(limits::CDI_FILES) {
                match read(&path) {
                    Ok(spec) => all.specs.extend(spec.map(|spec| (path, spec))),
                    Err(problem) => all.bad.push(format!("{}: {problem}", path.display())),
                }
            }
        }
        all
    }

    /// Returns the devices that a name means. GPUs answer to `all` and to their index, also if their files have other names.
    pub(super) fn find(&self, name: &str) -> Vec<Found<'_>> {
        let (kind, id) = name.split_once('=').unwrap_or_default();
        if let Some(exact) = self.of_kind(name).find(|(.., device)| device.name == id) {
            return vec![exact];
        }
        let mut cards = self.cards(name).into_iter();
        match id.parse() {
            _ if kind != ANY_GPU && !kind.ends_with("/gpu") => Vec::new(),
            Ok(index) => Vec::from_iter(cards.nth(index)),
            Err(_) => Vec::from_iter(cards.filter(|_| id == "all")),
        }
    }

    /// Returns each card of a name's kind once. A card can have an index, a UUID, and parts with names such as `0:1`.
    pub(super) fn cards(&self, name: &str) -> Vec<Found<'_>> {
        let is_index = |device: &Named| device.name.parse::<u32>().is_ok();
        let has_indexes = self.of_kind(name).any(|(.., device)| is_index(device));
        let mut cards: Vec<Found<'_>> = Vec::new();
        for found @ (.., device) in self.of_kind(name) {
            let is_known = cards.iter().any(|(.., card)| match has_indexes {
                true => card.name == device.name,
                false => card.container_edits == device.container_edits,
            });
            if !is_known && device.name != "all" && is_index(device) == has_indexes {
                cards.push(found);
            }
        }
        cards
    }

    /// Returns whether two names mean the same device.
    pub(super) fn overlap(&self, one: &str, other: &str) -> bool {
        let others = self.find(other);
        self.find(one).iter().any(|(_, spec, device)| {
            (others.iter()).any(|(_, of_other, other)| {
                spec.kind == of_other.kind && device.container_edits == other.container_edits
            })
        })
    }

    fn of_kind(&self, name: &str) -> impl Iterator<Item = Found<'_>> {
        let wanted = name.split('=').next();
        let kinds = self.specs.iter().map(|(_, spec)| spec.kind.as_str());
        let rank = |kind: &&str| {
            PREFERRED
                .iter()
                .position(|own| own == kind)
                .unwrap_or(usize::MAX)
        };
        let kind = match wanted {
            Some(ANY_GPU) => kinds.filter(|kind| kind.ends_with("/gpu")).min_by_key(rank),
            _ => kinds.into_iter().find(|kind| Some(*kind) == wanted),
        };
        let specs = (self.specs.iter()).filter(move |(_, spec)| Some(spec.kind.as_str()) == kind);
        specs.flat_map(|(path, spec)| spec.devices.iter().map(move |own| (&**path, spec, own)))
    }

    pub(super) fn unknown(&self, name: &str) -> Failure {
        let known = self.specs.iter().flat_map(|(_, spec)| {
            (spec.devices.iter()).map(|device| format!("`{}={}`", spec.kind, device.name))
        });
        let known = Vec::from_iter(std::collections::BTreeSet::from_iter(known));
        let known = match known.is_empty() {
            true => "none".to_owned(),
            false => known.join(", "),
        };
        let bad = match self.bad.is_empty() {
            true => String::new(),
            false => format!("; unreadable files: {}", self.bad.join(", ")),
        };
        let directories = DIRECTORIES.join(" and ");
        Failure::new(format!(
            "no file in {directories} describes device `{name}`; known devices: {known}{bad}"
        ))
    }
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
        let all = Catalog::of(&[low.path(), high.path()]);
        assert_eq!((all.specs.len(), all.bad.len()), (2, 2), "{:?}", all.bad);
        let env = |name: &str| {
            all.find(name)
                .pop()
                .map(|(.., device)| device.container_edits.env.clone())
        };
        assert_eq!(env("a.com/x=one"), Some(vec!["A=high".to_owned()]));
        assert_eq!(env("a.com/x=two"), Some(Vec::new()));
        assert_eq!(env("a.com/x=three"), None);
        let given = all.unknown("a.com/x=three").reason;
        assert!(
            given.contains("`a.com/x=one`, `a.com/x=two`; unreadable files:"),
            "{given}"
        );
    }

    #[test]
    fn gpus_of_any_vendor_answer_to_all_and_to_their_index() {
        let directory = tempfile::tempdir().unwrap();
        let add = |vendor: &str, names: [&str; 2]| {
            let devices = names
                .map(|name| format!("{{name: '{name}', containerEdits: {{env: [A={name}]}}}}"));
            let text = format!(
                "cdiVersion: 0.6.0\nkind: {vendor}.com/gpu\ndevices: [{}]",
                devices.join(",")
            );
            fs::write(directory.path().join(format!("{vendor}.yaml")), text).unwrap();
        };
        let check = |name: &str, expect: &str| {
            let catalog = Catalog::of(&[directory.path()]);
            let found = catalog.find(name).into_iter();
            let found = Vec::from_iter(found.map(|(.., device)| device.name.clone()));
            assert_eq!(found.join(" "), expect, "{name}");
        };
        add("intel", ["card0", "card1"]);
        check("gpu=all", "card0 card1");
        check("gpu=1", "card1");
        check("gpu=2", "");
        check("nvidia.com/gpu=all", "");
        add("nvidia", ["0", "0:1"]);
        check("gpu=all", "0");
        check("gpu=0:1", "0:1");
        check("intel.com/gpu=0", "card0");
    }
}
