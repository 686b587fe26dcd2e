//! The hash of a service's configuration.

use crate::project::{Deploy, Project, Service};

impl Project {
    /// Returns the hash of a service (32 hexadecimal digits), or `None` if the service does not exist.
    ///
    /// The hash changes if the containers must be replaced. It does not depend on the order of keys. As in docker
    /// compose, it does not depend on attributes that only affect when, how often or from which sources containers are
    /// created (`build`, `pull_policy`, `scale`, `deploy.replicas`, `depends_on`, `profiles`), nor on how they are
    /// replaced (`deploy.update_config`, `deploy.rollback_config`), nor on `x-routes`, `x-jobs`, `x-backup` and `x-update`.
    #[must_use]
    pub fn service_hash(&self, service: &str) -> Option<String> {
        self.services
            .get(service)
            .map(|service| fingerprint(service))
    }
}

impl Service {
    /// Returns whether two services have the same [hash](Project::service_hash).
    #[must_use]
    pub fn has_containers_of(&self, other: &Self) -> bool {
        fingerprint(self) == fingerprint(other)
    }
}

fn fingerprint(service: &Service) -> String {
    let mut service = service.clone();
    service.build = None;
    service.pull_policy = None;
    service.pull_refresh_after = None;
    service.scale = None;
    service.depends_on.clear();
    service.profiles.clear();
    for key in [
        super::ROUTES,
        super::JOBS,
        super::BACKUP,
        super::UPDATE,
        super::WORKLOAD,
    ] {
        service.extensions.0.remove(key);
    }
    if let Some(deploy) = &mut service.deploy {
        // These labels belong to the service, not to its containers.
        deploy.labels.clear();
        (deploy.replicas, deploy.autoscale, deploy.balance) = (None, None, None);
        deploy.update_config = None;
        deploy.rollback_config = None;
    }
    service.deploy = service
        .deploy
        .filter(|deploy| **deploy != Deploy::default());
    // A service consists of strings, numbers and maps with string keys, so it is always valid JSON.
    let text = serde_json::to_vec(&service).unwrap_or_default();
    format!("{:032x}", fnv128(&text))
}

/// Returns the 128-bit FNV-1a hash. It is stable across versions and machines, and wide enough to avoid accidental
/// collisions. It does not need to resist attackers, who could edit the file instead.
fn fnv128(bytes: &[u8]) -> u128 {
    const BASIS: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
    const PRIME: u128 = 0x0000_0000_0100_0000_0000_0000_0000_013b;
    bytes.iter().fold(BASIS, |hash, byte| {
        (hash ^ u128::from(*byte)).wrapping_mul(PRIME)
    })
}
