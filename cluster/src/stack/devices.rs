//! Finds the devices that a service names in the Container Device Interface (CDI), and the GPUs that it requests.

use compose_spec::{DeviceRequest, Service, is_device_name};

/// The drivers of GPUs. The CDI names of each begin with `DRIVER.com/gpu=`.
const VENDORS: [&str; 3] = ["nvidia", "amd", "intel"];
/// Capabilities that only NVIDIA's driver has, so that they select it.
const OF_NVIDIA: [&str; 7] = [
    "nvidia", "compute", "compat32", "graphics", "utility", "video", "display",
];
/// The driver whose devices are given by their full names.
const BY_NAME: &str = "cdi";
/// The maximum number of GPUs in one request.
const MAX_GPUS: i64 = 128;

/// Returns the devices that a service names in full, and its requests for GPUs. In these, `driver` is a vendor or `None` for any,
/// and `count` is `None` for all.
///
/// # Errors
///
/// Fails if a request is neither.
pub fn device_requests(compose: &Service) -> Result<(Vec<String>, Vec<DeviceRequest>), String> {
    let sources = compose.devices.iter().map(|device| &device.source);
    let mut names = Vec::from_iter(sources.filter(|name| is_device_name(name)).cloned());
    let resources = (compose.deploy.iter()).flat_map(|deploy| &deploy.resources);
    let reserved = resources.flat_map(|resources| &resources.reservations);
    let reserved = reserved.flat_map(|reserved| &reserved.devices);
    let reserved = reserved.map(|request| (request, "deploy.resources.reservations.devices"));
    let mut gpus = Vec::new();
    for (request, place) in compose.gpus.iter().map(|own| (own, "gpus")).chain(reserved) {
        let split = split(request, place == "gpus", &mut names);
        gpus.extend(split.map_err(|problem| format!("`{place}`: {problem}"))?);
    }
    names.sort();
    names.dedup();
    Ok((names, gpus))
}

/// Returns the devices that a node must have for a service. `gpus: all` becomes `gpu=all`, which any vendor can provide, and two
/// GPUs of NVIDIA become `nvidia.com/gpu=0` and `nvidia.com/gpu=1`.
///
/// # Errors
///
/// Fails as [`device_requests`] does.
pub fn device_names(compose: &Service) -> Result<Vec<String>, String> {
    let (mut names, gpus) = device_requests(compose)?;
    for request in gpus {
        let vendor = (request.driver).map_or_else(String::new, |name| name + ".com/");
        let ids = match request.count {
            _ if !request.device_ids.is_empty() => request.device_ids,
            Some(count) => Vec::from_iter((0..count).map(|index| index.to_string())),
            None => vec!["all".to_owned()],
        };
        names.extend(ids.iter().map(|id| format!("{vendor}gpu={id}")));
    }
    names.sort();
    names.dedup();
    Ok(names)
}

/// Adds the full names in a request to `names`, and returns the rest.
fn split(
    request: &DeviceRequest,
    is_for_gpus: bool,
    names: &mut Vec<String>,
) -> Result<Option<DeviceRequest>, String> {
    if let Some(option) = request.options.keys().next() {
        return Err(format!("option `{option}` is not supported"));
    }
    let all = request.device_ids.iter().cloned();
    let (full, device_ids): (Vec<_>, Vec<_>) = all.partition(|id| is_device_name(id));
    let driver = (request.driver.as_deref()).filter(|driver| !driver.is_empty());
    let has_only_names = !full.is_empty() && device_ids.is_empty();
    names.extend(full);
    let has = |all: &[&str]| (request.capabilities.iter()).any(|own| all.contains(&own.as_str()));
    let unknown = |what: &str| {
        format!(
            "cannot find devices for {what}; use `driver: cdi` and list their names in `device_ids`"
        )
    };
    let driver = match (driver, device_ids.first()) {
        (Some(BY_NAME), Some(wrong)) => {
            return Err(format!(
                "`{wrong}` is not of the form `vendor.com/class=name`"
            ));
        }
        (Some(BY_NAME), None) => return Ok(None),
        _ if has_only_names => return Ok(None),
        (Some(vendor), _) if VENDORS.contains(&vendor) => Some(vendor.to_owned()),
        (Some(other), _) => return Err(unknown(&format!("driver `{other}`"))),
        (None, _) if has(&OF_NVIDIA) => Some(VENDORS[0].to_owned()),
        (None, _) if is_for_gpus || has(&["gpu"]) => None,
        (None, _) => return Err(unknown("capabilities without `gpu`")),
    };
    let count = (request.count).filter(|count| *count != -1 && device_ids.is_empty());
    if let Some(count) = count.filter(|count| !(0..=MAX_GPUS).contains(count)) {
        return Err(format!("{count} devices exceed the limit of {MAX_GPUS}"));
    }
    Ok(Some(DeviceRequest {
        driver,
        device_ids,
        count,
        ..request.clone()
    }))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn requests_become_names_by_convention() {
        for (request, expect) in [
            (json!({"capabilities": ["gpu"]}), "gpu=all"),
            (json!({"capabilities": ["gpu"], "count": 2}), "gpu=0 gpu=1"),
            (
                json!({"driver": "nvidia", "count": -1}),
                "nvidia.com/gpu=all",
            ),
            (
                json!({"capabilities": ["compute", "utility"]}),
                "nvidia.com/gpu=all",
            ),
            (
                json!({"driver": "amd", "device_ids": ["3"]}),
                "amd.com/gpu=3",
            ),
            (
                json!({"driver": "nvidia", "device_ids": ["nvidia.com/gpu=all"]}),
                "nvidia.com/gpu=all",
            ),
            (
                json!({"driver": "nvidia", "device_ids": ["a.com/x=y", "1"]}),
                "a.com/x=y nvidia.com/gpu=1",
            ),
            (
                json!({"driver": "cdi", "device_ids": ["a.com/x=y"]}),
                "a.com/x=y",
            ),
            (
                json!({"driver": "cdi", "device_ids": ["y"]}),
                "`y` is not of the form",
            ),
            (json!({"driver": "fpga"}), "driver `fpga`"),
            (
                json!({"capabilities": ["tpu"]}),
                "capabilities without `gpu`",
            ),
            (
                json!({"options": {"virtualization": "false"}}),
                "option `virtualization`",
            ),
            (
                json!({"driver": "amd", "count": 1_000_000}),
                "exceed the limit of",
            ),
        ] {
            let service =
                json!({"deploy": {"resources": {"reservations": {"devices": [request]}}}});
            match device_names(&serde_json::from_value(service).unwrap()) {
                Ok(names) => assert_eq!(names.join(" "), expect),
                Err(error) => assert!(error.contains(expect), "{error}"),
            }
        }
    }
}
