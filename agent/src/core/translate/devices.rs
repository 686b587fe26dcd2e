//! Translates devices that have a path.

use cluster::compose_spec::{self, Service, is_device_name};
use runtime::Device;

/// Returns the devices that a service names by path.
pub(super) fn by_path(compose: &Service) -> Vec<Device> {
    compose
        .devices
        .iter()
        .filter(|device| !is_device_name(&device.source))
        .map(device)
        .collect()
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
