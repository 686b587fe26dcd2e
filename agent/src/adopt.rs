//! Finds what an earlier run of the agent left on this node.

use overlay_net::Net;

use crate::Error;
use crate::backend::Backend;
use crate::core::translate::{SHORTENED, network_id};
use crate::core::{Input, Inventory, Update};
use crate::store::Store;

/// Lists containers, namespaces, bridges and stored records, without changing anything. Also returns the position of
/// the stored assignments.
pub(crate) async fn find(
    runtime: &dyn Backend,
    net: &Net,
    store: &Store,
) -> Result<(Vec<Input>, Option<cluster::Position>), Error> {
    let containers = runtime.list().await?;
    let network = net.inventory().await?;
    let stored = store.load()?;
    let name = |id: String| match id.starts_with(SHORTENED) {
        true => (stored.assignments.iter())
            .flat_map(|known| known.networks.keys())
            .find(|name| network_id(name) == id)
            .cloned(),
        false => Some(cluster::NetworkName(id)),
    };
    let inventory = Inventory {
        containers,
        netns: network.netns,
        networks: network.networks.into_iter().filter_map(name).collect(),
        records: stored.records,
    };
    let assignments = stored
        .assignments
        .map(|stored| Input::Assigned(Box::new(Update::Remembered(stored))));
    let inputs = std::iter::once(Input::Found(Box::new(inventory))).chain(assignments);
    Ok((inputs.collect(), stored.position))
}
