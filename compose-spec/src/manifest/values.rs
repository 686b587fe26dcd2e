//! Parses the values of `orc.yaml`. Unlike serde, it reports all errors, each with its location.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::de::DeserializeOwned;

use crate::diagnostic::report::Report;
use crate::diagnostic::suggest::listed;
use crate::project::fields;
use crate::yaml::node::Node;
use crate::{Code, Diagnostic, Duration, Span, nearest};

/// A type that a value in `orc.yaml` can have.
pub(super) trait Parse: Sized {
    /// Returns `None` after reporting an error. `name` is the key of the value.
    fn parse(name: &str, node: &Node, report: &mut Report) -> Option<Self>;
}

/// Declares a mapping in which each key is optional.
macro_rules! keys {
    ($(#[$meta:meta])* pub(super) struct $name:ident {
        $($(#[$field_meta:meta])* $field:ident: $type:ty,)*
    }) => {
        $(#[$meta])*
        #[derive(Default, schemars::JsonSchema)]
        #[schemars(
            deny_unknown_fields,
            extend("patternProperties" = {"^x-": {}}),
            transform = crate::project::fields::require_no_keys
        )]
        pub(super) struct $name {
            $($(#[$field_meta])* pub(super) $field: Option<$type>,)*
        }

        impl $name {
            const KEYS: &[&str] = &[$(stringify!($field)),*];

            fn fields(mapping: &Node, report: &mut Report) -> Self {
                Self {$(
                    $field: mapping
                        .get(stringify!($field))
                        .and_then(|node| super::values::optional(stringify!($field), node, report)),
                )*}
            }
        }

        impl Parse for $name {
            fn parse(name: &str, node: &Node, report: &mut Report) -> Option<Self> {
                check_keys(name, node, Self::KEYS, report)?;
                Some(Self::fields(node, report))
            }
        }
    };
}
pub(super) use keys;

/// Parses a value that may be empty. That is always allowed, and means the default.
pub(super) fn optional<T: Parse>(name: &str, node: &Node, report: &mut Report) -> Option<T> {
    match node.is_null() {
        true => None,
        false => T::parse(name, node, report),
    }
}

/// Reports the type that a value must have, unless it was parsed.
pub(super) fn expect<T>(
    parsed: Option<T>,
    name: &str,
    node: &Node,
    expected: &str,
    report: &mut Report,
) -> Option<T> {
    if parsed.is_none() {
        let message = format!("`{name}` must be {expected}");
        report.error(Code::Schema, node.span, message);
    }
    parsed
}

/// Parses the name of a variant of an enum.
pub(super) fn keyword<T: DeserializeOwned>(
    name: &str,
    node: &Node,
    expected: &str,
    report: &mut Report,
) -> Option<T> {
    let parsed = node.as_str().and_then(fields::keyword);
    expect(parsed, name, node, expected, report)
}

/// Reports unknown keys. Returns `None` if the value is not a mapping.
pub(super) fn check_keys(
    name: &str,
    node: &Node,
    known: &[&str],
    report: &mut Report,
) -> Option<()> {
    expect(node.as_map(), name, node, "a mapping", report)?;
    for (key, entry) in node.entries() {
        // As in Compose files, extensions hold anchors.
        if known.contains(&key) || key.starts_with("x-") {
            continue;
        }
        let hint = match nearest(key, known.iter().copied()) {
            Some(near) => format!("did you mean `{near}`?"),
            None => format!("the keys are {}", listed(known.iter().copied())),
        };
        let message = format!("unknown key `{key}`");
        report.add(Diagnostic::error(Code::Schema, entry.key, message).hint(hint));
    }
    Some(())
}

impl Parse for bool {
    fn parse(name: &str, node: &Node, report: &mut Report) -> Option<Self> {
        expect(node.as_bool(), name, node, "`true` or `false`", report)
    }
}

impl<T: Parse> Parse for Vec<T> {
    fn parse(name: &str, node: &Node, report: &mut Report) -> Option<Self> {
        let mut items = Vec::new();
        for item in expect(node.as_seq(), name, node, "a list", report)? {
            items.extend(optional(name, item, report));
        }
        Some(items)
    }
}

// A scalar as it is written, with its location.
#[derive(JsonSchema)]
#[schemars(with = "fields::Scalar")]
pub(super) struct Text {
    pub(super) text: String,
    pub(super) span: Span,
}

impl Parse for Text {
    fn parse(name: &str, node: &Node, report: &mut Report) -> Option<Self> {
        let text = expect(
            node.written_text(&report.changed),
            name,
            node,
            "text",
            report,
        )?;
        let span = node.span;
        Some(Self { text, span })
    }
}

// A positive duration.
#[derive(JsonSchema)]
pub(super) struct Timeout(pub(super) Duration);

impl Parse for Timeout {
    fn parse(name: &str, node: &Node, report: &mut Report) -> Option<Self> {
        let nanos = (node.as_str())
            .and_then(|text| units::parse_duration(text).ok())
            .filter(|nanos| *nanos > 0);
        let nanos = expect(nanos, name, node, "a time such as `90s` or `5m`", report)?;
        Some(Self(Duration::from_nanos(nanos)))
    }
}

// A mapping whose keys the user chooses. An empty value is `None`.
#[derive(JsonSchema)]
pub(super) struct Named<T>(pub(super) BTreeMap<String, Option<T>>);

impl<T: Parse> Parse for Named<T> {
    fn parse(name: &str, node: &Node, report: &mut Report) -> Option<Self> {
        expect(node.as_map(), name, node, "a mapping", report)?;
        let mut entries = BTreeMap::new();
        for (key, entry) in node.entries() {
            entries.insert(key.to_owned(), optional(key, &entry.node, report));
        }
        Some(Self(entries))
    }
}
