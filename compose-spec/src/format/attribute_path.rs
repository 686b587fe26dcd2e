//! The path of an attribute in the document, for messages: `services.web.ports[0]`.

use std::fmt;

/// A chain of steps from the top of the document.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AttributePath<'a> {
    parent: Option<&'a AttributePath<'a>>,
    step: Step<'a>,
}

#[derive(Clone, Copy, Debug)]
enum Step<'a> {
    Top,
    Key(&'a str),
    Index(usize),
}

impl<'a> AttributePath<'a> {
    /// The document itself.
    pub(crate) const TOP: AttributePath<'static> = AttributePath {
        parent: None,
        step: Step::Top,
    };

    /// Returns the path of a key in this mapping.
    pub(crate) fn key(&'a self, key: &'a str) -> AttributePath<'a> {
        AttributePath {
            parent: Some(self),
            step: Step::Key(key),
        }
    }

    /// Returns the path of an entry in this list.
    pub(crate) fn index(&'a self, index: usize) -> AttributePath<'a> {
        AttributePath {
            parent: Some(self),
            step: Step::Index(index),
        }
    }

    /// Returns all keys of the path, without the positions in lists.
    pub(crate) fn keys(&self) -> Vec<String> {
        let mut keys = self.parent.map(AttributePath::keys).unwrap_or_default();
        if let Step::Key(key) = self.step {
            keys.push(key.to_owned());
        }
        keys
    }

    /// Returns the last key of the path.
    pub(crate) fn name(&self) -> &'a str {
        match self.step {
            Step::Key(key) => key,
            Step::Index(_) => self.parent.map_or("", AttributePath::name),
            Step::Top => "",
        }
    }
}

impl fmt::Display for AttributePath<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(parent) = self.parent {
            parent.fmt(f)?;
        }
        let first = self
            .parent
            .is_none_or(|parent| matches!(parent.step, Step::Top));
        match self.step {
            Step::Top => Ok(()),
            Step::Key(key) if first => f.write_str(key),
            Step::Key(key) => write!(f, ".{key}"),
            Step::Index(index) => write!(f, "[{index}]"),
        }
    }
}
