//! Prints the status of every attribute as a Markdown page, `docs/reference/compose-support.md`.

use super::values::{ALLOWED, KEYS, VALUES};
use super::{Support, Target, entry_rule, status};
use crate::format::{Object, PROJECT, Shape};
use Support::{Planned, Refused, Requires, Supported};

/// Returns a Markdown page with the status of every attribute, on one node and on a cluster.
#[must_use]
pub fn support_markdown() -> String {
    let mut text = String::from(HEAD);
    let mut section = String::new();
    for path in attributes() {
        let of = section_of(&path);
        if of != section {
            text.push_str(&format!("\n## {of}\n\n{COLUMNS}\n"));
            section = of;
        }
        let cell = |target| in_words(status(&path, target));
        let (node, cluster) = (cell(Target::Node), cell(Target::Cluster));
        text.push_str(&format!("| `{path}` | {node} | {cluster} |\n"));
    }
    text.push_str(&values());
    text
}

const COLUMNS: &str = "| Attribute | Single machine | Cluster |\n|---|---|---|";

const HEAD: &str = "\
<!-- Generated from the support tables in compose-spec and cluster. -->

# Compose file support

This page shows whether orc supports each attribute of the Compose format, on a single machine and
on a cluster. To check your own Compose file instead, run `orc config --check`, which lists the
unsupported attributes with their line numbers. Add `--target cluster` to check it for a cluster.

Each attribute has one of these statuses:

- **supported**: The attribute works as the Compose format specifies.
- **supported; requires ...**: The attribute works if the host meets the stated requirement.
- **accepted without effect**: `orc up` ignores the attribute and tells you so. Containers do not
  depend on it.
- **not yet**: `orc up` rejects the attribute and shows its location. Support is planned.
- **refused**: `orc up` rejects the attribute and shows its location, for the stated reason.

Rootless mode, the Docker backend and restricted Git sources have [further limits](#further-limits).
For the attributes that orc adds to the format, see [Compose extensions](extensions.md).
";

/// Returns the heading for a path: the section of the file, and for nested attributes of services their parent.
fn section_of(path: &str) -> String {
    let steps: Vec<&str> = path.split('.').collect();
    match steps.as_slice() {
        ["services", "*", attribute, _, ..] => format!("services: {attribute}"),
        [section, "*", ..] => (*section).to_owned(),
        _ => "Top level".to_owned(),
    }
}

fn in_words(support: Support) -> String {
    match support {
        Supported => "supported".to_owned(),
        Requires(what) => format!("supported; requires {what}"),
        Support::NoEffect(why) => format!("accepted without effect: {why}"),
        Planned(what) => format!("not yet: {what}"),
        Refused(why) => format!("refused: {why}"),
    }
}

/// Returns the table of values whose status differs from that of their attribute.
fn values() -> String {
    let mut text = String::from(
        "\n## Values\n\nSome values have a different status than their attribute.\n\n| Attribute | Value | Status |\n|---|---|---|\n",
    );
    let mut row = |path: &str, value: &str, support: Support| {
        text.push_str(&format!("| `{path}` | {value} | {} |\n", in_words(support)));
    };
    for (path, value, support) in VALUES {
        row(path, &format!("`{value}`"), *support);
    }
    for (path, words, support) in ALLOWED {
        row(
            path,
            &format!(
                "other than {}",
                crate::diagnostic::suggest::listed(words.iter().copied())
            ),
            *support,
        );
    }
    for (path, key, support) in super::walk::IGNORED_KEYS {
        row(&format!("{path}.*"), &format!("`{key}`"), *support);
    }
    for (path, _, support) in KEYS {
        row(&format!("{path}.*"), "other names", *support);
    }
    text
}

/// Returns the path of every attribute of the format, such as `services.*.image`. Parents come before their children.
#[must_use]
pub fn attributes() -> Vec<String> {
    let mut paths = Vec::new();
    below(&Shape::Object(&PROJECT), "", &mut paths);
    paths.sort_by_key(|path| (section_rank(path), path.clone()));
    paths
}

/// Sorts the top level first, then the sections by name.
fn section_rank(path: &str) -> (bool, String) {
    let section = section_of(path);
    (section != "Top level", section)
}

fn below(shape: &Shape, prefix: &str, paths: &mut Vec<String>) {
    match shape {
        Shape::OneOf(shapes) => shapes.iter().for_each(|shape| below(shape, prefix, paths)),
        Shape::Object(object) => fields(object, prefix, paths),
        Shape::Map(..) | Shape::List(_) | Shape::Set(_) => {
            if let Some(rule) = entry_rule(shape) {
                below(&rule.shape, &format!("{prefix}.*"), paths);
            }
        }
        _ => {}
    }
}

fn fields(object: &'static Object, prefix: &str, paths: &mut Vec<String>) {
    for (name, rule) in object.fields {
        let path = if prefix.is_empty() {
            (*name).to_owned()
        } else {
            format!("{prefix}.{name}")
        };
        below(&rule.shape, &path, paths);
        paths.push(path);
    }
}
