//! Restores a backup beside the data of a service, and puts it in its place once the service has stopped.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::Path;

use cluster::jobs::{Fetch, Location};
use images::volume::{Kept, Receipt};
use tokio::task::block_in_place;

use super::{Done, Work, failed, save};

impl Work {
    pub(super) async fn fetch(&self, order: Fetch) -> Done<()> {
        if self.switched(&order.service).is_some() {
            return Ok(());
        }
        let restic = self.restic(order.repository, "fetching");
        let now = jiff::Timestamp::now();
        let suffix = now.strftime("-before-%Y%m%d-%H%M%S").to_string();
        let mut new = self
            .node
            .volumes
            .replacement(&now.as_nanosecond().to_string());
        for (saved, place) in &order.destinations {
            let name = backup::name_of_mount(&saved.target);
            let directory = block_in_place(|| match place {
                Location::Volume(volume, inner) => new.add_volume(&volume.0, inner, &name, &suffix),
                Location::Host(path) => new.add_path(Path::new(path), &name, &suffix),
            })?;
            let Some((user, group, mode)) = saved.empty else {
                restic.restore(&order.snapshot, &name, &directory).await?;
                continue;
            };
            let path = directory.join(name);
            fs::create_dir(&path)?;
            chown(&path, Some(user), Some(group))?;
            fs::set_permissions(path, Permissions::from_mode(mode))?;
        }
        block_in_place(|| new.sync())?;
        if let Some(run) = self
            .node
            .runs()
            .get_mut(&self.job)
            .filter(|run| run.id == self.run)
        {
            run.fetched.insert(order.service, new);
        }
        Ok(())
    }

    /// Returns the new places of the old files, one in a line: the names of volumes, and absolute paths.
    pub(super) async fn switch(&self, service: &str) -> Done {
        if let Some(kept) = self.switched(service) {
            return Ok(kept);
        }
        let new = self
            .node
            .runs()
            .get_mut(&self.job)
            .and_then(|run| run.fetched.remove(service));
        let new =
            new.ok_or_else(|| failed("the engine of its node has restarted meanwhile; try again"))?;
        let all = self.node.runtime.list().await?;
        let places = Vec::from_iter(new.places());
        if !save::writers(&all, &places).is_empty() {
            return Err(failed("a container still uses the data; see `orc ps`"));
        }
        let receipt = self.create_directory()?.join(format!("switch-{service}"));
        block_in_place(|| {
            host_ops::file::replace(&receipt, &api::convert::to_json(&new.receipt()))
        })?;
        block_in_place(|| new.switch())?;
        self.switched(service)
            .ok_or_else(|| failed("another program has changed the data meanwhile"))
    }

    /// Returns the result of the switch if it is done. An engine finishes one that a crash has interrupted.
    fn switched(&self, service: &str) -> Option<String> {
        let json = fs::read(self.directory().join(format!("switch-{service}"))).ok()?;
        let kept = api::convert::from_json::<Receipt>(&json, "the receipt")
            .ok()?
            .kept()?;
        let text = |kept| match kept {
            Kept::Volume(name) => name,
            Kept::Path(path) => path.display().to_string(),
        };
        Some(Vec::from_iter(kept.into_iter().map(text)).join("\n"))
    }
}
