//! The networks and volumes of `orc.yaml`. They have the attributes of those in a Compose file.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;

use crate::canonical::{Canonical, finish};
use crate::diagnostic::report::Report;
use crate::format::attribute_path::AttributePath;
use crate::format::schema;
use crate::project::decode::decode;
use crate::read::interpolate::PROJECT;
use crate::yaml::node::{Node, Value};
use crate::{Code, Diagnostic, Network, Span, Volume};

/// The networks and volumes that stacks use as `external`, by their full name. Each has its location.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Shared {
    /// The networks.
    pub networks: BTreeMap<String, (Network, Span)>,
    /// The volumes.
    pub volumes: BTreeMap<String, (Volume, Span)>,
}

impl Shared {
    pub(super) fn read(top: &Node, report: &mut Report) -> Self {
        let mut tree = top.clone();
        if let Some(map) = tree.as_map_mut() {
            map.retain(|key, entry| matches!(key, "networks" | "volumes") && !entry.node.is_null());
        }
        schema::check(&mut tree, &PROJECT, &AttributePath::TOP, top.span, report);
        for (_, section) in tree.entries_mut() {
            for (_, resource) in section.node.entries_mut() {
                for (key, attribute) in resource.node.entries_mut() {
                    if matches!(key, "labels" | "driver_opts") {
                        keep_written_text(&mut attribute.node, report);
                    }
                }
            }
        }
        let lenient = false;
        Canonical { report, lenient }.canonicalize(&mut tree, &PROJECT, &AttributePath::TOP);
        finish::finish(&mut tree, &PROJECT);
        Self {
            networks: section(tree.get_mut("networks"), report),
            volumes: section(tree.get_mut("volumes"), report),
        }
    }
}

/// Replaces the scalars in a list or a mapping with their written text.
fn keep_written_text(node: &mut Node, report: &Report) {
    if let Some(text) = node.written_text(&report.changed) {
        node.value = Value::String(text);
    }
    for item in node.as_seq_mut().into_iter().flatten() {
        keep_written_text(item, report);
    }
    for (_, entry) in node.entries_mut() {
        keep_written_text(&mut entry.node, report);
    }
}

fn section<T: DeserializeOwned + Default>(
    node: Option<&mut Node>,
    report: &mut Report,
) -> BTreeMap<String, (T, Span)> {
    let mut found = BTreeMap::new();
    for (name, entry) in node.into_iter().flat_map(Node::entries_mut) {
        if let Some(key) = ["external", "name"]
            .into_iter()
            .find(|key| entry.node.has(key))
        {
            let message = format!("`{name}` cannot have `{key}` here: its key is the full name");
            report.add(Diagnostic::error(
                Code::Schema,
                entry.node.locate(&[key]),
                message,
            ));
        } else if !name.starts_with(|first: char| first.is_ascii_alphanumeric()) {
            report.error(
                Code::Value,
                entry.key,
                format!("`{name}` must begin with a letter or digit"),
            );
        }
        match decode::<Option<T>>(&mut entry.node) {
            Ok(value) => {
                drop(found.insert(name.to_owned(), (value.unwrap_or_default(), entry.key)))
            }
            Err(error) => report.error(
                Code::Value,
                error.span,
                format!("`{name}`: {}", error.message),
            ),
        }
    }
    found
}
