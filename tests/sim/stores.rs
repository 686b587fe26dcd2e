//! The disks of the nodes: they follow the leader's orders for images, and can fill up.

use cluster::{ImageOrders, Need, Presence};
use manager::core::Report;

use crate::sabotage::Sabotage;
use crate::world::World;

impl World {
    /// Drops the images that the orders do not name, and fetches others within a second.
    pub(crate) fn follow_orders(&mut self, host: usize, orders: ImageOrders) {
        let images = &mut self.agents[host].store.images;
        images.retain(|image, _| orders.needed.contains_key(image));
        let mut fetched = Vec::new();
        for (image, need) in orders
            .needed
            .into_iter()
            .filter(|(_, need)| *need >= Need::Shared)
        {
            fetched.extend((need != Need::Shared).then(|| image.clone()));
            images.entry(image).or_insert(Presence::Absent);
        }
        self.report_store(host);
        if fetched.is_empty() || host > 0 && self.has(Sabotage::NoSpareImages) {
            return;
        }
        let delay = self.rng.range(1, 1_000);
        self.later_in_engine(host, delay, move |world| {
            let (architecture, digest) = ("amd64".to_owned(), None);
            let present = Presence::Present {
                architecture,
                digest,
            };
            let images = fetched.into_iter().map(|image| (image, present.clone()));
            world.agents[host].store.images.extend(images);
            world.report_store(host);
        });
    }

    pub(crate) fn set_full(&mut self, host: usize, is_full: bool) {
        if std::mem::replace(&mut self.agents[host].store.is_full, is_full) != is_full {
            self.report_store(host);
        }
    }

    fn report_store(&mut self, host: usize) {
        let store = Some(self.agents[host].store.clone());
        self.send_report(
            host,
            Report {
                store,
                ..Report::default()
            },
        );
    }

    /// Checks that the image of each service is on two machines that work.
    pub(crate) fn check_spare_images(&mut self) -> Result<(), String> {
        let working = Vec::from_iter((0..self.agents.len()).filter(|host| !self.is_broken(*host)));
        // These images have names, which nodes take only from managers.
        let wanted = self.leader_state()?.ready_managers().count().min(2);
        // Each node creates the image of the proxy itself.
        let services = self
            .leader_state()?
            .services()
            .filter(|(key, _)| !key.is_proxy());
        for image in services.filter_map(|(_, service)| service.spec.compose.image.as_ref()) {
            let has_it = |host: &&usize| {
                matches!(
                    self.agents[**host].store.images.get(image),
                    Some(Presence::Present { .. })
                )
            };
            if working.iter().filter(has_it).count() < wanted {
                return Err(format!("`{image}` has no spare copy"));
            }
        }
        Ok(())
    }
}
