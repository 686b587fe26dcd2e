//! What happens to a data directory: the loss of its disk, which must stop the service, and habits that must not.

use cluster::VolumeName;
use cluster::jobs::{BACKUP, Cause};

use super::{HOST, HOUR_MS, Life};
use crate::check::Violation;
use crate::machine::VolumeFiles;

impl Life {
    fn cut_power(&mut self) {
        self.world.kill_engine(HOST, 500);
        self.world.agents[HOST].machine.reboot(self.world.now);
        self.world.follow_machine(HOST);
    }

    fn await_boot(&mut self) -> Result<(), Violation> {
        let (key, cut_at) = (self.key.clone(), self.world.now);
        self.wait("the service starts after a boot", |state| {
            state.tasks_of(&key).any(|task| {
                task.container().and_then(|container| container.started_at) > Some(cut_at)
            })
        })?;
        self.await_service()
    }

    pub(super) fn boot_without_disk(&mut self) -> Result<(), Violation> {
        self.cut_power();
        let (key, name) = (self.key.clone(), VolumeName(self.volume_name()));
        let machine = &mut self.world.agents[HOST].machine;
        let disk = std::mem::take(&mut machine.volumes);
        machine.is_disk_missing = true;
        if self.is_bind_mount && self.world.rng.percent(50) {
            machine
                .volumes
                .insert(name.0.clone(), VolumeFiles::new(&mut self.world.rng));
        }
        let without_disk = machine.volumes.clone();
        self.wait("the service waits for its data", |state| {
            state
                .tasks_of(&key)
                .any(|task| task.lacks_volume(&name) || task.lost_place().is_some())
        })?;
        let machine = &mut self.world.agents[HOST].machine;
        let has_mounts = |task| !machine.containers[&task].config.mounts.is_empty();
        if machine.running().any(has_mounts) || machine.volumes != without_disk {
            return Err("the service has started without its data".to_owned());
        }
        (machine.volumes, machine.is_disk_missing) = (disk, false);
        self.await_service()
    }

    /// `rm -rf ./data`, followed by `orc up`.
    pub(super) fn delete_directory(&mut self) -> Result<(), Violation> {
        self.down(false)?;
        self.is_bind_mount = true;
        let path = self.volume_name();
        self.world.agents[HOST].machine.volumes.remove(&path);
        self.up()
    }

    /// The application deletes its own files.
    pub(super) fn empty_directory(&mut self) -> Result<(), Violation> {
        let files = self.files()?;
        (files.rows, files.schema) = Default::default();
        self.cut_power();
        self.await_boot()?;
        self.up()
    }

    /// The directory is replaced by a copy, as rsync makes one.
    pub(super) fn copy_directory(&mut self) -> Result<(), Violation> {
        self.cut_power();
        self.files()?.inode = self.world.rng.next();
        self.await_boot()
    }

    /// The machine returns to a snapshot of its disk from before the last backup, which then has rows that no other has.
    pub(super) fn reset_disk(&mut self) -> Result<(), Violation> {
        let snapshot = (self.files()?.clone(), self.vault().serials.clone());
        self.write_and_back_up(0)?;
        let newer = (self.vault().last_id.clone(), self.files()?.rows.clone());
        let key = (format!("stacks/{}", self.key), self.world.rng.next());
        let warning = format!("backup {} may have newer data", newer.0);
        self.promised.insert(key, newer);
        *self.files()? = snapshot.0;
        self.vault().serials = snapshot.1;
        self.write_and_back_up(0)?;
        let mut problems = self.world.problems().into_iter();
        match problems.any(|problem| problem.message.contains(&warning)) {
            true => Ok(()),
            false => Err("the reset is not listed as a problem".to_owned()),
        }
    }

    /// Lets the dumps of some weeks lose their rows, although they exit with 0.
    pub(super) fn lose_rows_in_dumps(&mut self) -> Result<(), Violation> {
        self.write_and_back_up(0)?;
        self.vault().loses_rows = true;
        for _ in 0..5 {
            self.vault().now.0 += 200 * HOUR_MS;
            self.run_job(BACKUP, Cause::Command)?;
        }
        self.vault().loses_rows = false;
        Ok(())
    }
}
