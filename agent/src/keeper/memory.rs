//! Reports the memory reserve of this node, and the processes that the kernel has killed for lack of memory.

use cluster::{MemoryLimit, OomKill, Timestamp};
use runtime::OomLimit;

use super::Shared;

impl Shared {
    pub(super) async fn watch_memory(&self) {
        let runtime = self.node.builder.runtime();
        let report = async {
            let (mut ceilings, mut kills) = (runtime.ceilings(), runtime.oom_kills());
            loop {
                let reserved = ceilings.borrow_and_update().reserved_bytes.unwrap_or(0);
                let reported = Vec::from_iter(kills.borrow_and_update().iter().map(reported));
                self.store.send_if_modified(|store| {
                    let is_new =
                        (store.reserved_memory_bytes, &store.oom_kills) != (reserved, &reported);
                    (store.reserved_memory_bytes, store.oom_kills) = (reserved, reported);
                    is_new
                });
                // The senders live as long as the runtime.
                let _ = tokio::select! {
                    changed = ceilings.changed() => changed,
                    changed = kills.changed() => changed,
                };
            }
        };
        tokio::join!(report, runtime.follow_kernel_log());
    }
}

fn reported(kill: &runtime::OomKill) -> OomKill {
    let limit = match kill.limit {
        OomLimit::Container => MemoryLimit::Container,
        OomLimit::Restricted => MemoryLimit::Restricted,
        OomLimit::Reserve => MemoryLimit::Reserve,
        OomLimit::Host => MemoryLimit::Host,
    };
    // The id of a `pre_start` container begins with the task id. Only build steps are volatile.
    let id = kill.id.split('.').next().filter(|_| !kill.is_volatile);
    let task = id.and_then(|id| id.parse().ok());
    OomKill::new(task, limit, Timestamp(kill.at_ms))
}
