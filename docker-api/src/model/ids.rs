//! The ids and names that clients see.

use cluster::{ServiceKey, TaskId};
use sha2::{Digest, Sha256};

/// Returns 64 hexadecimal digits that depend only on the text.
pub(crate) fn hash(text: &str) -> String {
    api::hex::encode(&Sha256::digest(text))
}

/// Returns 64 random hexadecimal digits.
pub(crate) fn random() -> std::io::Result<String> {
    Ok(api::hex::encode(&host_ops::random::bytes::<32>()?))
}

pub(crate) fn container(task: TaskId) -> String {
    task.container_id()
}

pub(crate) fn network(name: &str) -> String {
    hash(&format!("network {name}"))
}

pub(crate) fn service(key: &ServiceKey) -> String {
    hash(&format!("service {key}"))[..25].to_owned()
}

pub(crate) fn service_name(key: &ServiceKey) -> String {
    format!("{}_{}", key.stack, key.service)
}
