//! Lists which attributes the engine supports, on one node and on a cluster.
//!
//! [`table`] holds the status of every attribute, [`walk`] finds the attributes of a file that are not fully supported,
//! and [`page`] prints the documentation page.

mod page;
mod table;
mod values;
mod walk;

use crate::diagnostic::source::Span;
use crate::diagnostic::{Code, Diagnostic};
use crate::format::{PROJECT, Rule, Shape};
use crate::request::Loaded;

pub use page::{attributes, support_markdown};
pub(crate) use walk::requirements;

use Support::{NoEffect, Planned, Refused, Requires, Supported};

/// Where a project will run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Target {
    /// A single node.
    #[default]
    Node,
    /// Several nodes, any of which may run a task.
    Cluster,
}

/// How the engine treats an attribute.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Support {
    /// The attribute works as the format specifies.
    Supported,
    /// The attribute works as the format specifies if the host has what is named here.
    Requires(&'static str),
    /// The attribute is accepted, but has no effect yet, for this reason. Commands say so.
    NoEffect(&'static str),
    /// The attribute is rejected for this reason, but support for it is planned.
    Planned(&'static str),
    /// The attribute is rejected for this reason.
    Refused(&'static str),
}

impl Support {
    /// Returns whether `up` rejects the attribute.
    #[must_use]
    pub const fn is_refused(self) -> bool {
        matches!(self, Planned(_) | Refused(_))
    }
}

/// An attribute in a file that is rejected or has requirements.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Requirement {
    /// The attribute, such as `services.web.ports[0].protocol`.
    pub attribute: String,
    /// The location of the attribute or its value.
    pub span: Span,
    /// The status; never [`Support::Supported`].
    pub support: Support,
}

impl Requirement {
    /// Returns the error if the attribute is rejected.
    fn refusal(&self) -> Option<Diagnostic> {
        let attribute = &self.attribute;
        let error = |message| Diagnostic::error(Code::Unsupported, self.span, message);
        match self.support {
            Supported | Requires(_) | NoEffect(_) => None,
            Planned(why) => {
                Some(error(format!("`{attribute}` is not supported yet: {why}")).hint("remove it"))
            }
            Refused(why) => {
                Some(error(format!("`{attribute}` is not supported: {why}")).hint("remove it"))
            }
        }
    }
}

/// Returns the status of an attribute by its path, such as `services.*.image`, or `None` if the format does not have the
/// attribute. Nested attributes without their own entry have the same status.
#[must_use]
pub fn support(path: &str, target: Target) -> Option<Support> {
    let mut shape = &Shape::Object(&PROJECT);
    for step in path.split('.') {
        let rule = if step == "*" {
            entry_rule(shape)
        } else {
            shape.entry(step)
        };
        shape = &rule?.shape;
    }
    Some(status(path, target))
}

/// Returns an error for each attribute that the engine does not support on the request's [`Target`], and for each value
/// with which a container cannot start. Services of disabled profiles are not checked, because they do not run.
#[must_use]
pub fn check_support(loaded: &Loaded) -> Vec<Diagnostic> {
    let mut refusals: Vec<Diagnostic> = loaded
        .requirements
        .iter()
        .filter_map(Requirement::refusal)
        .collect();
    let is_new = |finding: &&Diagnostic| refusals.iter().all(|known| known.span != finding.span);
    let further: Vec<Diagnostic> = loaded.unstartable.iter().filter(is_new).cloned().collect();
    refusals.extend(further);
    refusals.sort_by_key(|finding| finding.span);
    refusals
}

/// Returns the rule for the entries of a mapping or list.
fn entry_rule(shape: &Shape) -> Option<&'static Rule> {
    shape.entry("\u{0}").or_else(|| shape.item())
}

/// Returns the status of a path, or of its nearest parent in the table.
fn status(path: &str, target: Target) -> Support {
    let mut path = path;
    loop {
        match (listed(path, target), path.rsplit_once('.')) {
            (Some(support), _) => return support,
            (None, Some((above, _))) => path = above,
            (None, None) => return Supported,
        }
    }
}

/// Returns the status of exactly this path. Attributes that a single node rejects are also rejected on a cluster.
fn listed(path: &str, target: Target) -> Option<Support> {
    let find = |table: &[(&str, Support)]| {
        let index = table
            .binary_search_by(|(listed, _)| (*listed).cmp(path))
            .ok()?;
        Some(table[index].1)
    };
    let on_a_node = find(table::TABLE);
    match target {
        Target::Cluster if !on_a_node.is_some_and(Support::is_refused) => {
            find(table::CLUSTER).or(on_a_node)
        }
        _ => on_a_node,
    }
}

#[cfg(test)]
mod tests {
    use super::table::{CLUSTER, TABLE};
    use super::values::{ALLOWED, VALUES};
    use super::*;

    #[test]
    fn every_attribute_of_a_service_has_a_status_of_its_own() {
        for path in attributes() {
            if path.starts_with("services.*.") && path.matches('.').count() == 2 {
                assert!(
                    TABLE.iter().any(|(listed, _)| *listed == path),
                    "{path} has no status"
                );
            }
        }
    }

    #[test]
    fn the_tables_are_sorted_so_that_paths_are_found() {
        assert!(TABLE.is_sorted_by_key(|(path, _)| *path));
        assert!(CLUSTER.is_sorted_by_key(|(path, _)| *path));
    }

    #[test]
    fn every_listed_path_exists() {
        let values = VALUES.iter().map(|(path, ..)| *path);
        let allowed = ALLOWED.iter().map(|(path, ..)| *path);
        for path in TABLE
            .iter()
            .chain(CLUSTER)
            .map(|(path, _)| *path)
            .chain(values)
            .chain(allowed)
        {
            assert!(support(path, Target::Node).is_some(), "{path}");
        }
    }

    #[test]
    fn a_cluster_honours_nothing_that_a_node_does_not() {
        for path in attributes() {
            let node = support(&path, Target::Node).unwrap();
            let cluster = support(&path, Target::Cluster).unwrap();
            assert!(!node.is_refused() || cluster.is_refused(), "{path}");
        }
    }
}
