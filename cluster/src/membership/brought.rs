//! The services that a worker has brought into the cluster. Nobody has reviewed them, so they stay on their machine.
//!
//! The mark is a label in the spec. So it follows the spec into tasks and rollbacks, and ends when a manager applies a file.

use std::sync::Arc;

use crate::{NodeId, ServiceSpec};

/// The label in `deploy`. Its value is the id of the node.
const BROUGHT_LABEL: &str = "orc.brought-by";

impl ServiceSpec {
    /// Returns the worker that has brought this spec. Only that node runs the service, and publishes its ports.
    #[must_use]
    pub fn brought_by(&self) -> Option<NodeId> {
        let id = self.compose.deploy.as_ref()?.labels.get(BROUGHT_LABEL)?;
        u64::from_str_radix(id, 16).ok().map(NodeId)
    }

    /// Marks a spec. Its hash stays, so its containers do.
    pub(crate) fn mark_as_brought(self: &mut Arc<Self>, node: NodeId) {
        let spec = Arc::make_mut(self);
        // `orc secret update` would give it the cluster's secret of that name.
        spec.external = None;
        let labels = &mut spec.compose.deploy.get_or_insert_default().labels;
        labels.insert(BROUGHT_LABEL.to_owned(), node.to_string());
    }
}
