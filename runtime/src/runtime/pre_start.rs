//! Runs the `pre_start` commands of a container. Each runs in a container of its own, with the network, mounts, files,
//! limits and log of the other one.

use super::{Inner, Runtime, blocking, create};
use crate::config::{
    ContainerConfig, InjectedFile, LogConfig, Mount, MountSource, PreStartCommand, Propagation,
    Recursive,
};
use crate::container_dirs::ContainerDirs;
use crate::error::{Error, Result};
use crate::status::Exit;

/// Marks the ids of pre-start containers, so that an engine recognizes those of an earlier one.
const SUFFIX: &str = ".before";

/// Returns the id of the pre-start container of container `id`.
pub(super) fn id_of(id: &str) -> String {
    format!("{id}{SUFFIX}")
}

impl Runtime {
    /// Runs a command before container `id`, which must exist and be stopped. Removes the pre-start container of an
    /// earlier call first.
    ///
    /// # Errors
    /// Those of [`Runtime::create`] and [`Runtime::start`], and [`Error::NotFound`] if the container was removed
    /// meanwhile.
    pub async fn run_pre_start(&self, id: &str, command: PreStartCommand) -> Result<Exit> {
        let pre_start_id = id_of(id);
        self.stop_pre_start(id).await?;
        let (inner, name) = (self.inner.clone(), id.to_owned());
        self.create(blocking(move || derive_config(&inner, &name, command)).await?)
            .await?;
        let exit = match self.start(&pre_start_id).await {
            Ok(_) => self.wait(&pre_start_id).await,
            Err(error) => Err(error),
        };
        self.stop_pre_start(id).await?;
        exit
    }

    /// Stops and removes the pre-start container of container `id`, if there is one.
    ///
    /// # Errors
    /// Fails if the pre-start container cannot be removed.
    pub async fn stop_pre_start(&self, id: &str) -> Result<()> {
        self.remove_one(&id_of(id)).await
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
    let files = config.files.iter().enumerate();
    mounts.extend(files.map(|(index, file)| injected(&directories, index, file)));
    Ok(ContainerConfig {
        id: id_of(id),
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

fn injected(directories: &ContainerDirs, index: usize, file: &InjectedFile) -> Mount {
    let source = MountSource::Bind {
        path: directories.injected(index, file),
        create: false,
        propagation: Propagation::RPrivate,
        recursive: Recursive::All,
    };
    Mount {
        source,
        target: file.target.clone(),
        read_only: !file.writable,
    }
}
