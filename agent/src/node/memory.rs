//! Changes and shows the memory ceilings of this node.

use api::node::{GroupMemory, MemoryReply, MemoryRequest};
use tonic::{Response, Status};

use super::{Answer, NodeService};

pub(super) async fn set_or_show(node: &NodeService, request: MemoryRequest) -> Answer<MemoryReply> {
    let runtime = node.builder.runtime();
    let mut ceilings = *runtime.ceilings().borrow();
    if request
        .reserved_bytes
        .or(request.restricted_bytes)
        .is_some()
    {
        let changed = |new: Option<u64>, old| new.map_or(old, |bytes| (bytes > 0).then_some(bytes));
        ceilings.reserved_bytes = changed(request.reserved_bytes, ceilings.reserved_bytes);
        ceilings.restricted_bytes = changed(request.restricted_bytes, ceilings.restricted_bytes);
        if ceilings != Default::default() && !node.runtime.has_ceilings() {
            return Err(Status::failed_precondition(
                "the Docker backend cannot enforce a memory ceiling",
            ));
        }
        let changed = runtime.set_ceilings(ceilings).await;
        changed.map_err(|error| Status::failed_precondition(crate::chain(&error)))?;
    }
    let [all, confined] = runtime.group_memory().map(|group| {
        Some(GroupMemory {
            used_bytes: group.used_bytes,
            limit_bytes: group.limit_bytes,
        })
    });
    Ok(Response::new(MemoryReply { all, confined }))
}
