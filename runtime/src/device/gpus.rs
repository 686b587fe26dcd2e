//! Chooses the GPUs of a container among the devices of the CDI files.

use serde::{Deserialize, Serialize};

use super::catalog::Catalog;
use crate::config::ContainerConfig;

/// The name of NVIDIA's wrapper around `runc`. orc does its work with CDI.
pub(crate) const NVIDIA: &str = "nvidia";

/// A request for GPUs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Gpus {
    /// `nvidia`, `amd` or `intel`. `None` takes the vendor that the host has.
    pub vendor: Option<String>,
    /// Indexes or UUIDs.
    pub ids: Vec<String>,
    /// The number of GPUs, unless there are `ids`. `None` means all.
    pub count: Option<u32>,
    /// The capabilities in the request. A CDI file provides every capability.
    pub capabilities: Vec<String>,
    /// Containers of one group get different GPUs, while there are enough.
    pub group: String,
}

/// The devices of another container, and whether it is in the same group.
pub(crate) type Use = (Vec<String>, bool);

/// Returns whether a container can get GPUs.
pub(crate) fn are_wanted(config: &ContainerConfig) -> bool {
    !config.gpus.is_empty() || config.runtime.as_deref() == Some(NVIDIA)
}

/// Returns the CDI names of a container's GPUs. Those that the host lacks are among them, so that the start reports them.
pub(crate) fn choose(config: &ContainerConfig, catalog: &Catalog, others: &[Use]) -> Vec<String> {
    let mut names = Vec::new();
    for request in config.gpus.iter().chain(&of_variable(config)) {
        let vendor =
            (request.vendor.as_ref()).map_or_else(String::new, |own| format!("{own}.com/"));
        let name = |id: &str| format!("{vendor}gpu={id}");
        match request.count {
            _ if !request.ids.is_empty() => names.extend(request.ids.iter().map(|id| name(id))),
            None => names.push(name("all")),
            Some(count) => {
                let cards = catalog.cards(&name("all")).len().max(count as usize);
                let mut all = Vec::from_iter((0..cards).map(|index| name(&index.to_string())));
                all.sort_by_cached_key(|card| {
                    let has_it = |own: &[String]| own.iter().any(|own| catalog.overlap(own, card));
                    let users = others.iter().filter(|(names, _)| has_it(names));
                    let replicas = users.clone().filter(|(_, is_replica)| *is_replica).count();
                    (has_it(&names), replicas, users.count())
                });
                names.extend(all.into_iter().take(count as usize));
            }
        }
    }
    names
}

/// Returns the GPUs that `NVIDIA_VISIBLE_DEVICES` selects. As with Docker, it counts only with NVIDIA's runtime, and a request wins.
fn of_variable(config: &ContainerConfig) -> Option<Gpus> {
    let has_request = !config.gpus.is_empty() || !config.device_names.is_empty();
    let mut variables = config.env.iter();
    let (_, value) = variables.rfind(|(name, _)| name == "NVIDIA_VISIBLE_DEVICES")?;
    let ids = value
        .split(',')
        .map(|id| id.trim().trim_start_matches("nvidia.com/gpu="));
    let ids = Vec::from_iter(
        ids.filter(|id| !["", "none", "void"].contains(id))
            .map(str::to_owned),
    );
    let counts = config.runtime.as_deref() == Some(NVIDIA) && !has_request && !ids.is_empty();
    counts.then(|| Gpus {
        vendor: Some(NVIDIA.to_owned()),
        ids,
        ..Gpus::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Three cards. Each also has a UUID, as in the files of `nvidia-ctk`.
    const CARDS: &str = "
cdiVersion: 0.6.0
kind: nvidia.com/gpu
devices:
- {name: '0', containerEdits: {env: [A=0]}}
- {name: '1', containerEdits: {env: [A=1]}}
- {name: '2', containerEdits: {env: [A=2]}}
- {name: GPU-a, containerEdits: {env: [A=0]}}
- {name: GPU-b, containerEdits: {env: [A=1]}}
- {name: GPU-c, containerEdits: {env: [A=2]}}
- {name: all, containerEdits: {env: [A=0, A=1, A=2]}}";

    fn chosen(config: &ContainerConfig, others: &str) -> String {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("nvidia.yaml"), CARDS).unwrap();
        let others = Vec::from_iter(others.split_whitespace().map(|word| {
            let name = format!("nvidia.com/gpu={}", word.trim_end_matches('!'));
            (vec![name], word.ends_with('!'))
        }));
        let names = choose(config, &Catalog::of(&[directory.path()]), &others);
        names
            .join(" ")
            .replace("nvidia.com/", "")
            .replace("gpu=", "")
    }

    #[test]
    fn replicas_get_different_cards_and_then_the_least_used() {
        // `!` marks a replica of the same service.
        for (count, others, expect) in [
            (1, "", "0"),
            (1, "0!", "1"),
            (1, "GPU-a GPU-b", "2"),
            (1, "0 0 1! 2!", "0"),
            (1, "0! 1! 2! 0! all", "1"),
            (2, "0!", "1 2"),
            (4, "", "0 1 2 3"),
            (0, "", ""),
        ] {
            let request = Gpus {
                count: Some(count),
                ..Gpus::default()
            };
            let config = ContainerConfig {
                gpus: vec![request],
                ..ContainerConfig::default()
            };
            assert_eq!(chosen(&config, others), expect, "{count} beside {others}");
        }
    }

    #[test]
    fn the_variable_counts_only_with_the_runtime_of_nvidia() {
        for (runtime, value, expect) in [
            (NVIDIA, "all", "all"),
            (NVIDIA, "1, GPU-c", "1 GPU-c"),
            (NVIDIA, "nvidia.com/gpu=2", "2"),
            (NVIDIA, "void", ""),
            ("orc", "all", ""),
        ] {
            let config = ContainerConfig {
                runtime: Some(runtime.to_owned()),
                env: vec![("NVIDIA_VISIBLE_DEVICES".to_owned(), value.to_owned())],
                ..ContainerConfig::default()
            };
            assert_eq!(chosen(&config, ""), expect);
        }
    }
}
