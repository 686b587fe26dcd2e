//! Generates the last section of `docs/reference/compose-support.md`. A test of `compose-spec` generates the others.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use compose_spec::{Config, Network, Secret, Service, Target, Volume};
use serde::de::DeserializeOwned;
use serde_json::{from_value, json};

use super::{Attributes, Ids, Kind, Limit, Step, Walk};

const HEADING: &str = "\n## Further limits\n";

const HEAD: &str = "
The following table lists the attributes that are limited further in three situations. An empty cell
means that the attribute works as described above. In a cluster, each node applies the limits of its
own mode and backend when it starts a container.

- In [rootless mode](../guides/rootless-mode.md), the engine runs as a non-root user.
- With the [Docker backend](../guides/docker-compatibility.md#the-docker-backend), Docker runs the
  containers. This backend also accepts the log drivers and runtimes of its Docker daemon.
- A [restricted source](../concepts/security.md#restricted-sources) is a Git repository that you do
  not fully trust. It can use only the networks, volumes, images and names that it owns or has
  permission to use. No Git source, restricted or not, can use `provider`. The same limits apply to
  [confined stacks](../guides/teams.md#restrictions-of-the-deploy-role). Both may add `IPC_LOCK`
  and `SYS_NICE`, and a [permission](../concepts/security.md#what-needs-a-permission) allows some
  host paths and log drivers.

| Attribute | Rootless mode | Docker backend | Restricted source |
|---|---|---|---|
";

/// Returns a value without attributes. Only a mount must have one.
pub(super) fn blank<T: DeserializeOwned>() -> T {
    from_value(json!({}))
        .or_else(|_| from_value(json!({"type": "bind"})))
        .unwrap()
}

/// Returns all limits of a kind of site, each with the path of its attribute.
fn limits(kind: Kind<'_>) -> Vec<(String, Limit)> {
    let (name, service) = (String::new(), Service::sample());
    let resources = (Network::sample(), Volume::sample());
    let files = (Secret::sample(), Config::sample());
    let mut walk = Walk::new(kind);
    walk.collects_all = true;
    walk.section("services", [(&name, &service)]);
    walk.section("networks", [(&name, &resources.0)]);
    walk.section("volumes", [(&name, &resources.1)]);
    walk.section("secrets", [(&name, &files.0)]);
    walk.section("configs", [(&name, &files.1)]);
    let with_paths = walk.found.iter().map(|found| {
        let steps = found.steps.iter().map(|step| match step {
            Step::Attribute(name) => *name,
            Step::Entry(_) => "*",
        });
        let path = [found.section, "*"].into_iter().chain(steps);
        (Vec::from_iter(path).join("."), found.limit)
    });
    with_paths.collect()
}

fn in_words(limit: Limit) -> String {
    match limit {
        Limit::Whole | Limit::Key(_) => "refused".to_owned(),
        Limit::Values(text) => format!("refused: {text}"),
        Limit::Cgroup(Some(name)) => format!("requires the cgroup controller `{name}`"),
        Limit::Cgroup(None) => "may require a delegated cgroup".to_owned(),
        Limit::Port(_) => {
            "requires a port of at least `net.ipv4.ip_unprivileged_port_start`".to_owned()
        }
        Limit::Id(_) => "requires IDs in the subordinate range".to_owned(),
    }
}

fn section() -> String {
    let (highest, own) = ((0, 0), (0, 0));
    let kinds = [
        Kind::User(Ids { highest, own }),
        Kind::Docker,
        Kind::Restricted(None),
    ];
    let mut rows: BTreeMap<String, [Vec<String>; 3]> = BTreeMap::new();
    for (column, kind) in kinds.into_iter().enumerate() {
        for (path, limit) in limits(kind) {
            rows.entry(path).or_default()[column].push(in_words(limit));
        }
    }
    // Limits and reservations share a struct, but not all attributes.
    rows.retain(|path, _| compose_spec::support(path, Target::Node).is_some());
    let rows = rows.into_iter().map(|(path, cells)| {
        let cells = cells.map(|cell| cell.join("; ")).join(" | ");
        format!("| `{path}` | {cells} |\n")
    });
    format!("{HEADING}{HEAD}{}", String::from_iter(rows))
}

/// `BLESS=1` updates the page.
#[test]
#[allow(clippy::disallowed_methods, reason = "only this test touches a file")]
fn the_support_page_has_the_limits_of_all_sites() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/compose-support.md");
    let found = fs::read_to_string(&path).unwrap();
    let made = found.split(HEADING).next().unwrap().to_owned() + &section();
    match std::env::var_os("BLESS") {
        Some(_) => fs::write(path, made).unwrap(),
        None => assert!(
            found == made,
            "docs/reference/compose-support.md is out of date: BLESS=1 cargo test --workspace the_support_page"
        ),
    }
}
