//! Checks that references are defined and that attributes do not conflict.

pub(crate) mod addresses;
mod confinement;
mod conflicts;
mod duplicates;
mod service;

use std::collections::{BTreeMap, BTreeSet};

use crate::diagnostic::report::Report;
use crate::diagnostic::{Code, Diagnostic};
use crate::project::Project;
use crate::project::graph::DependencyGraph;
use crate::yaml::node::Node;
use service::Checker;

/// Number of related locations shown for a cycle.
const SHOWN: usize = 5;

/// All names that the files define, including invalid definitions, so that references to them are not reported as well.
#[derive(Debug, Default)]
pub(crate) struct Declared {
    names: BTreeMap<&'static str, BTreeSet<String>>,
}

impl Declared {
    /// Returns the names in a tree.
    pub(crate) fn of(tree: &Node) -> Self {
        let sections = [
            "services", "networks", "volumes", "secrets", "configs", "models",
        ];
        let names = sections.map(|section| {
            let entries = tree.get(section).into_iter().flat_map(Node::entries);
            (section, entries.map(|(name, _)| name.to_owned()).collect())
        });
        Self {
            names: names.into_iter().collect(),
        }
    }

    pub(crate) fn has(&self, section: &str, name: &str) -> bool {
        self.names
            .get(section)
            .is_some_and(|names| names.contains(name))
    }
}

/// Checks the enabled services of a project; `tree` contains the locations.
pub(crate) fn check(
    project: &Project,
    tree: &Node,
    declared: &Declared,
    disabled: &BTreeSet<String>,
    report: &mut Report,
) {
    // Invalid attributes were removed, so missing ones are not reported.
    let damaged = report.errors() > 0;
    for (name, service) in &project.services {
        let Some(node) = tree.get("services").and_then(|services| services.get(name)) else {
            continue;
        };
        let mut checker = Checker {
            project,
            declared,
            disabled,
            name,
            service,
            node,
            tree,
            report,
        };
        if !damaged {
            checker.check_image();
            checker.check_watch();
        }
        checker.check_networks();
        checker.check_shared_network();
        checker.check_missing_network();
        checker.check_uts_host();
        checker.check_mount_options();
        checker.check_limits();
        checker.check_restart_policies();
        checker.check_dependencies();
        checker.check_references();
        checker.check_health_check();
        checker.check_duplicate_attributes();
        checker.check_scale();
        checker.check_mount_targets();
        checker.check_user_ids();
        checker.check_traced_start();
    }
    if !damaged {
        check_secrets(project, tree, report);
    }
    check_cycle(project, tree, report);
    check_build_cycle(project, tree, report);
}

/// Reports secrets without a file or variable, even if they have a driver.
fn check_secrets(project: &Project, tree: &Node, report: &mut Report) {
    for (name, secret) in &project.secrets {
        if secret.external || secret.file.is_some() || secret.environment.is_some() {
            continue;
        }
        let place = tree
            .get("secrets")
            .and_then(Node::as_map)
            .and_then(|secrets| secrets.get(name));
        report.add(
            Diagnostic::error(
                Code::Consistency,
                place.map(|entry| entry.key),
                format!("secret `{name}` has neither `file` nor `environment`"),
            )
            .hint("add one of them"),
        );
    }
}

/// Returns an error for services with the same container name, which must be unique on a host.
pub(crate) fn shared_container_names(project: &Project, tree: &Node) -> Vec<Diagnostic> {
    let mut findings = Vec::new();
    let mut taken: BTreeMap<&str, &str> = BTreeMap::new();
    for (name, service) in &project.services {
        let Some(container) = service.container_name.as_deref() else {
            continue;
        };
        if let Some(first) = taken.insert(container, name) {
            let place = |service: &str| {
                let node = tree.get("services")?.get(service)?.get("container_name")?;
                Some(node.span)
            };
            let message = format!(
                "services `{first}` and `{name}` have the same `container_name` `{container}`"
            );
            let finding = Diagnostic::error(Code::Consistency, place(name), message);
            findings.push(match place(first) {
                Some(span) => finding.related(span, "the other one"),
                None => finding,
            });
        }
    }
    findings
}

fn check_cycle(project: &Project, tree: &Node, report: &mut Report) {
    let Some(cycle) = DependencyGraph::new(project).cycle() else {
        return;
    };
    let place = |from: &str, to: &str| {
        let service = tree.get("services")?.get(from)?;
        let entry = service
            .get("depends_on")
            .and_then(Node::as_map)
            .and_then(|map| map.get(to));
        entry.map(|entry| entry.key)
    };
    report.add(cycle_error(&cycle.0, cycle.to_string(), place));
}

/// Reports services that need each other's images.
fn check_build_cycle(project: &Project, tree: &Node, report: &mut Report) {
    let mut contexts = BTreeMap::new();
    for (name, service) in &project.services {
        let needed = service
            .build
            .iter()
            .flat_map(|build| build.service_contexts());
        contexts.extend(needed.map(|(context, other)| ((name.as_str(), other), context)));
    }
    let services = contexts.keys().map(|(from, _)| *from);
    let edges = contexts
        .keys()
        .map(|(from, to)| (*from, *to, crate::Dependency::default()));
    let Some(cycle) = DependencyGraph::from_edges(services, edges).cycle() else {
        return;
    };
    let place = |from: &str, to: &str| {
        let context = contexts.get(&(from, to))?;
        Some(tree.locate(&["services", from, "build", "additional_contexts", context]))
    };
    let message = format!("dependency cycle: `{}`", cycle.0.join("` -> `"));
    report.add(cycle_error(&cycle.0, message, place));
}

/// Returns the error for a cycle. `place` finds the location of a dependency.
fn cycle_error(
    cycle: &[String],
    message: String,
    place: impl Fn(&str, &str) -> Option<crate::Span>,
) -> Diagnostic {
    let mut edges = cycle
        .windows(2)
        .map(|pair| (pair, place(&pair[0], &pair[1])));
    let span = edges.next().and_then(|(_, span)| span);
    let mut finding = Diagnostic::error(Code::Consistency, span, message)
        .hint("remove one of these dependencies");
    for (pair, span) in edges.take(SHOWN) {
        if let Some(span) = span {
            finding = finding.related(span, format!("`{}` depends on `{}` here", pair[0], pair[1]));
        }
    }
    finding
}
