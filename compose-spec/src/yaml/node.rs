//! The tree of a YAML text, in which every value has a location.

use std::collections::BTreeMap;

use crate::diagnostic::source::Span;
pub(crate) use crate::yaml::map::{Entry, Key, Map};

/// A value with its location.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    /// The value.
    pub(crate) value: Value,
    /// The location.
    pub(crate) span: Span,
    /// The tag, which changes how the value is merged.
    pub(crate) tag: Tag,
}

/// The value of a node.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Value {
    Null,
    Bool(bool),
    Int(i64),
    /// A whole number beyond the range of `Int`.
    Large(u64),
    Float(f64),
    String(String),
    Seq(Vec<Node>),
    Map(Map),
}

/// Compose's tags.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Tag {
    #[default]
    None,
    /// `!reset`: removes the previous value.
    Reset,
    /// `!override`: replaces the previous value instead of merging with it.
    Override,
}

impl PartialEq for Node {
    /// Compares values and tags, but not locations.
    fn eq(&self, other: &Self) -> bool {
        self.value == other.value
    }
}

impl Node {
    /// Creates a node without a tag.
    pub(crate) fn new(value: Value, span: Span) -> Self {
        Self {
            value,
            span,
            tag: Tag::None,
        }
    }

    /// Creates a string.
    pub(crate) fn text(text: impl Into<String>, span: Span) -> Self {
        Self::new(Value::String(text.into()), span)
    }

    /// Creates a mapping without entries.
    pub(crate) fn empty_map(span: Span) -> Self {
        Self::new(Value::Map(Map::new()), span)
    }

    /// Returns about how many bytes a copy takes.
    pub(crate) fn weight(&self) -> usize {
        const OF_EACH_VALUE: usize = 32;
        OF_EACH_VALUE
            + match &self.value {
                Value::String(text) => text.len(),
                Value::Seq(items) => items.iter().map(Self::weight).sum(),
                Value::Map(map) => map
                    .iter()
                    .map(|(key, entry)| key.len() + entry.node.weight())
                    .sum(),
                _ => 0,
            }
    }

    pub(crate) fn is_null(&self) -> bool {
        matches!(self.value, Value::Null)
    }

    pub(crate) fn as_str(&self) -> Option<&str> {
        match &self.value {
            Value::String(text) => Some(text),
            _ => None,
        }
    }

    pub(crate) fn as_bool(&self) -> Option<bool> {
        match self.value {
            Value::Bool(value) => Some(value),
            _ => None,
        }
    }

    pub(crate) fn as_int(&self) -> Option<i64> {
        match self.value {
            Value::Int(value) => Some(value),
            _ => None,
        }
    }

    pub(crate) fn as_map(&self) -> Option<&Map> {
        match &self.value {
            Value::Map(map) => Some(map),
            _ => None,
        }
    }

    pub(crate) fn as_map_mut(&mut self) -> Option<&mut Map> {
        match &mut self.value {
            Value::Map(map) => Some(map),
            _ => None,
        }
    }

    pub(crate) fn as_seq(&self) -> Option<&[Node]> {
        match &self.value {
            Value::Seq(items) => Some(items),
            _ => None,
        }
    }

    pub(crate) fn as_seq_mut(&mut self) -> Option<&mut Vec<Node>> {
        match &mut self.value {
            Value::Seq(items) => Some(items),
            _ => None,
        }
    }

    /// Returns the value of a mapping's key.
    pub(crate) fn get(&self, key: &str) -> Option<&Node> {
        Some(&self.as_map()?.get(key)?.node)
    }

    /// Returns the value of a mapping's key.
    pub(crate) fn get_mut(&mut self, key: &str) -> Option<&mut Node> {
        Some(&mut self.as_map_mut()?.get_mut(key)?.node)
    }

    /// Returns the location of the value at a path of names and list indexes, or of its nearest parent in the file. An
    /// entry without a value has the location of its key.
    pub(crate) fn locate(&self, path: &[&str]) -> Span {
        let mut place = self.span;
        let mut node = self;
        for step in path {
            let next = match &node.value {
                Value::Map(map) => map.get(step).map(|entry| {
                    let has_place = entry.node.span.length > 0;
                    (
                        &entry.node,
                        if has_place {
                            entry.node.span
                        } else {
                            entry.key
                        },
                    )
                }),
                Value::Seq(items) => {
                    let item = step
                        .parse::<usize>()
                        .ok()
                        .and_then(|index| items.get(index));
                    item.map(|item| (item, item.span))
                }
                _ => None,
            };
            let Some(found) = next else { break };
            (node, place) = found;
        }
        place
    }

    /// Returns the text of a mapping's key.
    pub(crate) fn get_str(&self, key: &str) -> Option<&str> {
        self.get(key)?.as_str()
    }

    /// Returns whether a mapping has a key with a value other than null.
    pub(crate) fn has(&self, key: &str) -> bool {
        self.get(key).is_some_and(|node| !node.is_null())
    }

    /// Sets the value of a mapping's key, with the location of this node. Does nothing if this is not a mapping.
    pub(crate) fn set(&mut self, key: &str, value: Value) {
        let span = self.span;
        if let Some(map) = self.as_map_mut() {
            map.insert(
                key,
                Entry {
                    key: span,
                    node: Node::new(value, span),
                },
            );
        }
    }

    /// Sets the value of a mapping's key, unless it exists.
    pub(crate) fn set_default(&mut self, key: &str, value: Value) {
        if !self.has(key) {
            self.set(key, value);
        }
    }

    /// Removes a key from a mapping and returns its value.
    pub(crate) fn take(&mut self, key: &str) -> Option<Node> {
        Some(self.as_map_mut()?.remove(key)?.node)
    }

    /// Returns the entries of a mapping; none for other nodes.
    pub(crate) fn entries(&self) -> impl Iterator<Item = (&str, &Entry)> {
        self.as_map().into_iter().flat_map(Map::iter)
    }

    /// Returns the entries of a mapping; none for other nodes.
    pub(crate) fn entries_mut(&mut self) -> impl Iterator<Item = (&str, &mut Entry)> {
        self.as_map_mut().into_iter().flat_map(Map::iter_mut)
    }

    /// Returns the type of the value, for messages.
    pub(crate) fn kind(&self) -> &'static str {
        match self.value {
            Value::Null => "nothing",
            Value::Bool(_) => "a boolean",
            Value::Int(_) | Value::Large(_) | Value::Float(_) => "a number",
            Value::String(_) => "text",
            Value::Seq(_) => "a list",
            Value::Map(_) => "a mapping",
        }
    }

    /// Returns a scalar as the file spells it, or `None` for null, lists and mappings. `changed` is the parser's record
    /// in the report. An alias has the location of its anchor, so it gets the same text.
    pub(crate) fn written_text(
        &self,
        changed: &BTreeMap<Span, (String, String)>,
    ) -> Option<String> {
        let read = self.to_text()?;
        Some(
            changed
                .get(&self.span)
                .map_or(read, |(written, _)| written.clone()),
        )
    }

    /// Returns a scalar as text, in the format of docker compose, or `None` for null, lists and mappings.
    pub(crate) fn to_text(&self) -> Option<String> {
        match &self.value {
            Value::String(text) => Some(text.clone()),
            Value::Bool(value) => Some(value.to_string()),
            Value::Int(value) => Some(value.to_string()),
            Value::Large(value) => Some(value.to_string()),
            Value::Float(value) => Some(units::format_float(*value)),
            Value::Null | Value::Seq(_) | Value::Map(_) => None,
        }
    }
}
