//! The keys of `orc.yaml` as one table. Both the checks and the JSON Schema come from it.

use serde_json::{Map, Value, json};

use crate::diagnostic::report::Report;
use crate::diagnostic::suggest::listed;
use crate::yaml::node::Node;
use crate::{Code, Diagnostic, Duration, nearest};

/// The type of a value. An empty value is always allowed, and means the default.
enum Shape {
    Flag,
    Text,
    Time,
    Word(&'static [&'static str]),
    List(&'static Shape),
    /// A mapping whose keys the user chooses.
    Named(&'static Shape),
    Keys(&'static [Key]),
    /// The section of a Compose file with this name, which has checks of its own.
    Compose(&'static str),
}

/// A name, a type and a description.
type Key = (&'static str, Shape, &'static str);

const TEXTS: Shape = Shape::List(&Shape::Text);

const STACK: &[Key] = &[
    (
        "path",
        Shape::Text,
        "The directory, relative to this file. The default is the stack's name.",
    ),
    (
        "files",
        TEXTS,
        "The Compose files, relative to the stack's directory.",
    ),
    ("profiles", TEXTS, "The profiles to enable."),
    (
        "env_files",
        TEXTS,
        "Files with variables for the Compose files. The default is `.env`.",
    ),
    (
        "env",
        Shape::Named(&Shape::Text),
        "Variables for the Compose files.",
    ),
    ("depends_on", TEXTS, "The stacks to update first."),
    (
        "timeout",
        Shape::Time,
        "The time to become healthy. The default is `5m`.",
    ),
    (
        "failure_action",
        Shape::Word(&["rollback", "keep"]),
        "Whether a failed revision is rolled back (the default) or kept.",
    ),
    (
        "allow_manual",
        Shape::List(&Shape::Word(&["scale", "stop"])),
        "The commands that people may still use.",
    ),
];

const TOP: Shape = Shape::Keys(&[
    (
        "prune",
        Shape::Flag,
        "Take down stacks that are removed from this file. Their volumes stay.",
    ),
    (
        "discover",
        Shape::Text,
        "A pattern such as `apps/*`. Each matching directory with a Compose file is a stack.",
    ),
    (
        "defaults",
        Shape::Keys(STACK.split_at(1).1),
        "Keys for all stacks, except `path`.",
    ),
    (
        "stacks",
        Shape::Named(&Shape::Keys(STACK)),
        "The stacks by name.",
    ),
    (
        "networks",
        Shape::Compose("networks"),
        "Networks to create, which stacks use as `external`.",
    ),
    (
        "volumes",
        Shape::Compose("volumes"),
        "Volumes to create, which stacks use as `external`.",
    ),
]);

/// Reads a positive duration.
pub(super) fn duration(text: &str) -> Option<Duration> {
    units::parse_duration(text)
        .ok()
        .filter(|nanos| *nanos > 0)
        .map(Duration::from_nanos)
}

/// Reports unknown keys and values of the wrong type.
pub(super) fn check(top: &Node, report: &mut Report) {
    TOP.check(super::FILE_NAME, top, report);
}

/// Returns the JSON Schema of `orc.yaml`, for editors.
#[must_use]
pub fn json_schema() -> Value {
    let mut schema = TOP.schema();
    schema["$schema"] = "https://json-schema.org/draft/2020-12/schema".into();
    schema["title"] = super::FILE_NAME.into();
    schema
}

impl Shape {
    fn check(&self, name: &str, node: &Node, report: &mut Report) {
        let expected = match self {
            _ if node.is_null() => return,
            Self::Flag if node.as_bool().is_none() => "`true` or `false`".to_owned(),
            Self::Text if node.to_text().is_none() => "text".to_owned(),
            Self::Time if node.as_str().and_then(duration).is_none() => {
                "a time such as `90s` or `5m`".to_owned()
            }
            Self::Word(words) if node.as_str().is_none_or(|word| !words.contains(&word)) => {
                format!("`{}`", words.join("` or `"))
            }
            Self::List(_) if node.as_seq().is_none() => "a list".to_owned(),
            Self::Named(_) | Self::Keys(_) if node.as_map().is_none() => "a mapping".to_owned(),
            Self::List(shape) => {
                return node
                    .as_seq()
                    .into_iter()
                    .flatten()
                    .for_each(|item| shape.check(name, item, report));
            }
            Self::Named(shape) => {
                return node
                    .entries()
                    .for_each(|(key, entry)| shape.check(key, &entry.node, report));
            }
            Self::Keys(keys) => return check_keys(keys, node, report),
            Self::Flag | Self::Text | Self::Time | Self::Word(_) | Self::Compose(_) => return,
        };
        report.error(
            Code::Schema,
            node.span,
            format!("`{name}` must be {expected}"),
        );
    }

    fn schema(&self) -> Value {
        match self {
            Self::Flag => json!({"type": ["boolean", "null"]}),
            Self::Text => json!({"type": ["string", "number", "boolean", "null"]}),
            Self::Time => json!({"type": ["string", "null"], "pattern": "^([0-9.]+[a-zµ]+)+$"}),
            Self::Compose(section) => crate::json_schema()["properties"][section].clone(),
            Self::Word(words) => json!({"enum": words}),
            Self::List(shape) => json!({"type": ["array", "null"], "items": shape.schema()}),
            Self::Named(shape) => {
                json!({"type": ["object", "null"], "additionalProperties": shape.schema()})
            }
            Self::Keys(keys) => {
                let properties = keys.iter().map(|(name, shape, description)| {
                    let mut schema = shape.schema();
                    schema["description"] = (*description).into();
                    ((*name).to_owned(), schema)
                });
                json!({
                    "type": ["object", "null"],
                    "properties": properties.collect::<Map<_, _>>(),
                    "patternProperties": {"^x-": {}},
                    "additionalProperties": false,
                })
            }
        }
    }
}

fn check_keys(keys: &[Key], node: &Node, report: &mut Report) {
    // As in Compose files, extensions hold anchors.
    for (name, entry) in node.entries().filter(|(name, _)| !name.starts_with("x-")) {
        if let Some((_, shape, _)) = keys.iter().find(|(known, ..)| *known == name) {
            shape.check(name, &entry.node, report);
            continue;
        }
        let known = keys.iter().map(|(known, ..)| *known);
        let hint = match nearest(name, known.clone()) {
            Some(near) => format!("did you mean `{near}`?"),
            None => format!("the keys are {}", listed(known)),
        };
        report.add(
            Diagnostic::error(Code::Schema, entry.key, format!("unknown key `{name}`")).hint(hint),
        );
    }
}
