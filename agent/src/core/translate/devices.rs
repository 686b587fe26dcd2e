//! Translates devices that have a path.

use cluster::compose_spec::{self, Service, is_device_name};
use runtime::{Device, Gpus};

/// Returns the devices that a service names by path.
pub(super) fn by_path(compose: &Service) -> Vec<Device> {
    compose
        .devices
        .iter()
        .filter(|device| !is_device_name(&device.source))
        .map(device)
        .collect()
}

/// Returns the CDI devices of a task, and its requests for GPUs.
pub(super) fn by_name(task: &cluster::Task) -> Result<(Vec<String>, Vec<Gpus>), String> {
    let (names, requests) = cluster::device_requests(&task.spec.compose)?;
    let gpus = requests.into_iter().map(|request| Gpus {
        vendor: request.driver,
        ids: request.device_ids,
        count: request.count.and_then(|count| count.try_into().ok()),
        capabilities: request.capabilities,
        group: task.service.to_string(),
    });
    Ok((names, gpus.collect()))
}

fn device(device: &compose_spec::Device) -> Device {
    let target = device.target.clone().filter(|target| !target.is_empty());
    Device {
        source: device.source.clone(),
        target: target.unwrap_or_else(|| device.source.clone()),
        access: device
            .permissions
            .clone()
            .unwrap_or_else(|| "rwm".to_owned()),
    }
}
