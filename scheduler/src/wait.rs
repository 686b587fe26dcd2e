//! Why something that the scheduler wants to do cannot happen now.

use cluster::Timestamp;
use cluster::view::Wait;

/// A reason, as users read it in `orc ps` and `orc why`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WaitReason {
    pub(crate) text: String,
    /// Whether only a new spec can help.
    pub(crate) permanent: bool,
    pub(crate) needs_node: bool,
}

impl WaitReason {
    /// Returns a reason that can pass by itself.
    pub(crate) fn transient(text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            permanent: false,
            needs_node: false,
        }
    }

    /// Returns a reason that stays until a user changes the spec.
    pub(crate) fn permanent(text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            permanent: true,
            needs_node: false,
        }
    }

    /// Marks a reason that lasts until a node returns, joins or gets room. Commands do not wait for that.
    pub(crate) fn until_a_node_fits(self) -> Self {
        Self {
            needs_node: true,
            ..self
        }
    }

    pub(crate) fn since(self, since: Timestamp) -> Wait {
        Wait {
            reason: self.text,
            permanent: self.permanent,
            needs_node: self.needs_node,
            since,
        }
    }
}
