//! Keeps a dump of a running service in a volume, so that a restore into that service can be undone.

use std::collections::BTreeMap;

use cluster::{TaskId, VolumeName};
use tokio::fs::{self, File};
use tokio::io::AsyncWriteExt;
use tokio::task::block_in_place;

use super::{Done, Work, failed};
use crate::Space;
use crate::backend::ExecEvent;

/// The dump's name in the volume. It exists only once the dump is complete.
const FILE: &str = "dump";
const UNFINISHED: &str = "dump.unfinished";

/// Removes a volume unless its dump is complete, also if the step is cancelled.
struct Unfinished<'a> {
    volumes: &'a images::volume::Volumes,
    name: Option<&'a str>,
}

impl Drop for Unfinished<'_> {
    fn drop(&mut self) {
        if let Some(Err(error)) = self.name.map(|name| self.volumes.remove(name)) {
            tracing::warn!("cannot remove an unfinished dump: {}", crate::chain(&error));
        }
    }
}

impl Work {
    pub(super) async fn keep_dump(
        &self,
        task: TaskId,
        args: Vec<String>,
        name: &VolumeName,
    ) -> Done<()> {
        let volumes = &self.node.volumes;
        let directory = block_in_place(|| volumes.create(&name.0, &BTreeMap::new()))?.path;
        if directory.join(FILE).exists() {
            return Ok(());
        }
        let mut unfinished = Unfinished {
            volumes,
            name: Some(&name.0),
        };
        self.show("saving a dump of the current data".to_owned());
        let mut file = File::create(directory.join(UNFINISHED)).await?;
        let mut command = self.start_command(task, args, false).await?;
        let mut output = self.output();
        loop {
            match command.next().await? {
                ExecEvent::Stdout(bytes) => {
                    // The database is on the same disk.
                    Space::of(&directory).check_room(0).map_err(failed)?;
                    file.write_all(&bytes).await?;
                }
                ExecEvent::Stderr(bytes) => output.write(&bytes),
                ExecEvent::Ended(0) => break,
                ExecEvent::Ended(code) => {
                    return Err(failed(format!("its command exited with code {code}")));
                }
            }
        }
        file.flush().await?;
        file.sync_all().await?;
        fs::rename(directory.join(UNFINISHED), directory.join(FILE)).await?;
        block_in_place(|| host_ops::file::sync_parent(&directory.join(FILE)))?;
        unfinished.name = None;
        Ok(())
    }

    pub(super) async fn load_kept_dump(
        &self,
        task: TaskId,
        args: Vec<String>,
        name: &VolumeName,
    ) -> Done<()> {
        self.show("loading the previous data".to_owned());
        let volume = self.node.volumes.get(&name.0)?;
        let volume = volume.ok_or_else(|| failed(format!("volume `{name}` was removed")))?;
        let mut dump = File::open(volume.path.join(FILE)).await?;
        let mut command = self.start_command(task, args, true).await?;
        let mut input = command
            .stdin()
            .ok_or_else(|| failed("the command has no input"))?;
        let feed = async move {
            let copied = tokio::io::copy(&mut dump, &mut input).await;
            copied.map_err(|_| failed("its command has not read the whole dump"))?;
            Ok(input.shutdown().await?)
        };
        tokio::try_join!(self.finish_command(command, None), feed).map(drop)
    }
}
