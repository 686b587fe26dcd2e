//! Copies a volume as it is at one instant, for an export. Its writers pause only while the last changes are copied.

use std::time::{Duration, Instant};

use backup::{Source, View};
use cluster::limits::FILES_PAUSE_MS;
use images::volume::{Mirror, Volume};
use tokio::task::block_in_place;

use super::Done;
use super::freeze::update;
use crate::NodeService;

impl NodeService {
    /// Returns a copy with the volume's files under its name, unless no running container can write to them.
    pub(crate) async fn copy_at_one_instant(
        &self,
        volume: &Volume,
    ) -> Result<Option<Mirror>, String> {
        let view = View {
            directory: self.data_dir.join("jobs"),
            sources: vec![Source {
                name: volume.name.clone(),
                root: volume.path.clone(),
                inner: Default::default(),
            }],
            emptied: Vec::new(),
            is_writable: false,
        };
        self.copy_view(&view)
            .await
            .map_err(|failure| failure.reason)
    }

    async fn copy_view(&self, view: &View) -> Done<Option<Mirror>> {
        if self.writers(view).await?.is_empty() {
            return Ok(None);
        }
        let mut mirror = self.volumes.mirror()?.without_placeholders();
        // The second pass is short, so few changes are left for the pause.
        for _ in 0..2 {
            block_in_place(|| update(&mut mirror, view, None))?;
        }
        let limit = Duration::from_millis(FILES_PAUSE_MS);
        let copy = async {
            Ok(block_in_place(|| {
                update(&mut mirror, view, Some(Instant::now() + limit))
            })?)
        };
        self.while_paused(view, limit, "", copy).await?;
        Ok(Some(mirror))
    }
}
