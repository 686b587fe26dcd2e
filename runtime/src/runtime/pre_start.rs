//! Runs the `pre_start` commands of a container. Each runs in a container of its own, with the network, mounts, files,
//! limits and log of the other one.

use super::{Inner, Runtime, blocking, create};
use crate::config::{ContainerConfig, LogConfig, Mount, MountSource, PreStartCommand};
use crate::error::{Error, Result};
use crate::status::{Exit, FoundState};

/// Marks the ids of pre-start containers, so that an engine recognizes those of an earlier one.
pub const PRE_START_SUFFIX: &str = ".before";
/// The label of a pre-start container with `START/STEP` of its command.
const STEP_LABEL: &str = "dev.orc.step";

/// Returns the id of the pre-start container of container `id`.
fn id_of(id: &str) -> String {
    format!("{id}{PRE_START_SUFFIX}")
}

impl Runtime {
    /// Runs a command before container `id`, which must exist and be stopped. If an earlier engine has begun this command
    /// or a later one of the same start, it does not run again.
    ///
    /// # Errors
    /// Those of [`Runtime::create`] and [`Runtime::start`], and [`Error::NotFound`] if the container was removed
    /// meanwhile.
    pub async fn run_pre_start(&self, id: &str, command: PreStartCommand) -> Result<Exit> {
        let pre_start_id = id_of(id);
        let exit = match self.begun_step(&pre_start_id, command.start).await? {
            Some(step) if step > command.step => return Ok(Exit::default()),
            Some(step) if step == command.step => self.wait(&pre_start_id).await,
            _ => {
                self.stop_pre_start(id).await?;
                let (inner, name) = (self.inner.clone(), id.to_owned());
                self.create(blocking(move || derive_config(&inner, &name, command)).await?)
                    .await?;
                match self.start(&pre_start_id).await {
                    Ok(_) => self.wait(&pre_start_id).await,
                    Err(error) => Err(error),
                }
            }
        };
        // The container of a successful command is the record of it, until the next command or the start.
        if !exit.as_ref().is_ok_and(|exit| exit.code == 0) {
            self.stop_pre_start(id).await?;
        }
        exit
    }

    /// Returns the step of a start that a pre-start container runs or has run. One that the host has interrupted does not count.
    async fn begun_step(&self, id: &str, start: u64) -> Result<Option<usize>> {
        let has_begun = self
            .inner
            .find_entry(id)
            .is_ok_and(|entry| match &*entry.state.borrow() {
                FoundState::Created => false,
                FoundState::Running(_) => true,
                FoundState::Exited(exit) => exit.error.is_none(),
            });
        if !has_begun {
            return Ok(None);
        }
        let labels = self
            .config(id)
            .await?
            .map(|config| config.labels)
            .unwrap_or_default();
        let step = labels
            .get(STEP_LABEL)
            .and_then(|label| label.strip_prefix(&format!("{start}/")));
        Ok(step.and_then(|step| step.parse().ok()))
    }

    /// Stops and removes the pre-start container of container `id`, if there is one.
    ///
    /// # Errors
    /// Fails if the pre-start container cannot be removed.
    pub async fn stop_pre_start(&self, id: &str) -> Result<()> {
        match self.inner.find_entry(&id_of(id)) {
            Ok(_) => self.remove_one(&id_of(id)).await,
            Err(_) => Ok(()),
        }
    }
}

fn derive_config(inner: &Inner, id: &str, command: PreStartCommand) -> Result<ContainerConfig> {
    let directories = inner.directories(id);
    let stored =
        create::stored(&directories)?.ok_or_else(|| Error::NotFound { id: id.to_owned() })?;
    let config = stored.config;
    let mut mounts = config.mounts;
    for mount in &mut mounts {
        // Volumes may only be filled from the container's own image.
        if let MountSource::Volume { copy_up, .. } = &mut mount.source {
            *copy_up &= command.image == config.image;
        }
    }
    for (index, file) in config.files.iter().enumerate() {
        let mount = Mount::of_file(directories.injected(index, file), file.target.clone());
        mounts.push(Mount {
            read_only: !file.writable,
            ..mount
        });
    }
    let mut labels = config.labels;
    labels.insert(
        STEP_LABEL.to_owned(),
        format!("{}/{}", command.start, command.step),
    );
    Ok(ContainerConfig {
        id: id_of(id),
        labels,
        image: command.image,
        args: command.args,
        env: command.env,
        user: command.user,
        working_dir: command.working_dir,
        privileged: config.privileged || command.privileged,
        user_namespace: config.user_namespace.filter(|_| !command.privileged),
        mounts,
        files: Vec::new(),
        tty: false,
        stdin_open: false,
        log: LogConfig {
            append_to: Some(id.to_owned()),
            ..config.log
        },
        ..config
    })
}
