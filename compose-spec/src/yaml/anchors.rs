//! Keeps the values of anchors, and limits what aliases expand to.

use std::collections::BTreeMap;

use crate::diagnostic::source::Span;
use crate::diagnostic::{Code, Diagnostic};
use crate::limits;
use crate::yaml::node::Node;

/// The anchors of one file.
#[derive(Default)]
pub(super) struct Anchors {
    /// Nodes by anchor, with the number of nodes that each expands to.
    values: BTreeMap<usize, (Node, usize)>,
    /// Number of nodes that aliases expanded to.
    aliased: usize,
    /// Number of these nodes that are inside an anchor, and can be multiplied by further aliases.
    aliased_again: usize,
    /// The weight of all copies, also of those in `values`.
    bytes: usize,
    /// Number of open lists and mappings that have an anchor.
    pub(super) open: usize,
}

impl Anchors {
    pub(super) fn define(
        &mut self,
        anchor: usize,
        node: &Node,
        size: usize,
    ) -> Result<(), Diagnostic> {
        self.bytes += node.weight();
        self.check(node.span)?;
        self.values.insert(anchor, (node.clone(), size));
        Ok(())
    }

    /// Returns a copy of an anchor's value, and its number of nodes.
    pub(super) fn expand(
        &mut self,
        anchor: usize,
        span: Span,
    ) -> Result<(Node, usize), Diagnostic> {
        let Some(found @ (node, size)) = self.values.get(&anchor) else {
            let message = "an alias refers to a value that contains it";
            return Err(Diagnostic::error(Code::Yaml, span, message));
        };
        self.aliased += size;
        self.aliased_again += if self.open > 0 { *size } else { 0 };
        self.bytes += node.weight();
        self.check(span).map(|()| found.clone())
    }

    fn check(&self, span: Span) -> Result<(), Diagnostic> {
        let message = if self.aliased > limits::ALIASED {
            format!("aliases expand to more than {} values", limits::ALIASED)
        } else if self.aliased_again > limits::ALIASED_AGAIN {
            format!(
                "aliases inside anchors expand to more than {} values",
                limits::ALIASED_AGAIN
            )
        } else if self.bytes > limits::EXPANDED_BYTES {
            format!(
                "anchors and aliases expand to more than {} MiB",
                limits::EXPANDED_BYTES >> 20
            )
        } else {
            return Ok(());
        };
        Err(Diagnostic::error(Code::Limit, span, message))
    }
}
