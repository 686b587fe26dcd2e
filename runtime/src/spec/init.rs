//! The paths and arguments of the init program in a container.

use std::path::{Path, PathBuf};

use super::mounts;
use crate::config::ContainerConfig;

/// Path of the init program in the container. `/dev` is always a new tmpfs, so the path also works with a read-only
/// root and never hides a file of the image.
pub(super) const INIT_PATH: &str = "/dev/orc-init";
/// The path of the init program if a service mounts the host's `/dev`, where no file may be created.
const INIT_PATH_OUTSIDE_DEV: &str = "/.orc-init";

fn init_path(config: &ContainerConfig) -> &'static str {
    let is_devices =
        |mount: &crate::config::Mount| Path::new(&mount.target) == Path::new(mounts::DEVICES);
    if config.mounts.iter().any(is_devices) {
        INIT_PATH_OUTSIDE_DEV
    } else {
        INIT_PATH
    }
}

/// Returns the paths of [`crate::bundle::Bundle::init_files`] in the container.
pub(super) fn init_paths(config: &ContainerConfig, libraries: &[PathBuf]) -> Vec<String> {
    let init = init_path(config);
    let names = libraries
        .iter()
        .map(|file| file.file_name().unwrap_or_default());
    let libraries = names.map(|name| format!("{init}-lib/{}", name.display()));
    std::iter::once(init.to_owned()).chain(libraries).collect()
}

/// Returns the arguments of the main process, including those of the init program.
pub(crate) fn args(config: &ContainerConfig, libraries: &[PathBuf]) -> Vec<String> {
    let mut args = Vec::new();
    if config.init {
        let init = init_path(config);
        // The image may have another C library, or none.
        if let Some(loader) = init_paths(config, libraries).get(1) {
            args.extend([
                loader.clone(),
                "--library-path".to_owned(),
                format!("{init}-lib"),
            ]);
        }
        args.extend([init, "init", "--"].map(str::to_owned));
    }
    args.extend_from_slice(&config.args);
    args
}
