//! Answers what this host can offer to containers, and for how long. All functions may block.

use std::path::Path;

use super::{Runtime, oci_runtime};
use crate::cgroup::Cgroup;
use crate::config::ContainerConfig;
use crate::device::Devices;
use crate::error::Result;
use crate::lease::{self, Lease};

impl Runtime {
    /// Returns whether the host has a device with this path or CDI name.
    #[must_use]
    pub fn has_device(&self, name: &str) -> bool {
        let config = ContainerConfig {
            device_names: vec![name.to_owned()],
            ..ContainerConfig::default()
        };
        match name.starts_with('/') {
            true => Path::new(name).exists(),
            false => Devices::of(&config).is_ok(),
        }
    }

    /// Returns whether an OCI runtime is installed.
    #[must_use]
    pub fn has_oci_runtime(&self, name: &str) -> bool {
        let config = ContainerConfig {
            runtime: Some(name.to_owned()),
            ..ContainerConfig::default()
        };
        match name {
            crate::device::gpus::NVIDIA => self.has_device("nvidia.com/gpu=all"),
            _ => oci_runtime::program(&config, None).is_ok(),
        }
    }

    /// Returns whether the host has a cgroup that this engine did not create.
    #[must_use]
    pub fn has_cgroup(&self, path: &str) -> bool {
        Cgroup::at(path).is_ok_and(|cgroup| cgroup.exists_without(&self.inner.config.engine_id))
    }

    /// Replaces the lease of the containers that need one. `None` lets them run without a limit.
    ///
    /// # Errors
    /// The file of the lease cannot be written.
    pub fn set_lease(&self, lease: Option<&Lease>) -> Result<()> {
        lease::set(&self.inner.config.run_dir, lease)
    }
}
