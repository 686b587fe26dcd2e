//! Reads image configurations (OCI, with Docker's extensions), which say how to run an image.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::{Digest, Error, Result, limits};

/// The part of an image's configuration that is needed to run it.
///
/// The format is <https://github.com/opencontainers/image-spec/blob/main/config.md> with Docker's health check.
/// `null` fields are treated as missing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImageConfig {
    /// Empty if the image has no entrypoint.
    pub entrypoint: Vec<String>,
    pub cmd: Vec<String>,
    /// Names and values in the image's order.
    pub env: Vec<(String, String)>,
    /// As written in the image: `name`, `uid`, `uid:gid` or `name:group`. `None` means root.
    pub user: Option<String>,
    /// `None` means `/`.
    pub working_dir: Option<String>,
    /// As written in the image: `80/tcp`, `53/udp`. A missing protocol becomes `tcp`. Sorted.
    pub exposed_ports: Vec<String>,
    /// Paths at which each container gets a volume. Sorted.
    pub volumes: Vec<String>,
    pub healthcheck: Option<HealthCheck>,
    /// A name such as `SIGQUIT`, or a number.
    pub stop_signal: Option<String>,
    pub labels: BTreeMap<String, String>,
}

/// `HEALTHCHECK` of a Dockerfile. Times are in nanoseconds; 0 means the engine's default.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HealthCheck {
    /// `["NONE"]`, `["CMD", program, arguments...]` or `["CMD-SHELL", script]`.
    pub test: Vec<String>,
    pub interval_nanos: u64,
    pub timeout_nanos: u64,
    pub start_period_nanos: u64,
    pub start_interval_nanos: u64,
    pub retries: u32,
}

/// An image's configuration with the fields that only the store needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Parsed {
    pub(crate) config: ImageConfig,
    /// Digests of the uncompressed layers, from bottom to top.
    pub(crate) diff_ids: Vec<Digest>,
    pub(crate) created: Option<String>,
    pub(crate) os: Option<String>,
    /// In the form of [`units::processor`].
    pub(crate) processor: String,
}

/// Reads the configuration of an image that is not in the store yet, and checks its limits.
///
/// # Errors
/// [`Error::Malformed`] and [`Error::Limit`]. Images in the store are read without limits, so that they stay usable
/// after an update that lowers one.
pub(crate) fn parse_new(json: &[u8]) -> Result<Parsed> {
    let parsed = parse(json)?;
    check_limits(&parsed.config)?;
    Ok(parsed)
}

/// Reads the configuration of an image that is in the store.
pub(crate) fn parse(json: &[u8]) -> Result<Parsed> {
    let file: File =
        serde_json::from_slice(json).map_err(|e| Error::malformed("image configuration", e))?;
    let raw = file.config.unwrap_or_default();
    let config = ImageConfig {
        entrypoint: raw
            .entrypoint
            .map(StringOrList::into_vec)
            .unwrap_or_default(),
        cmd: raw.cmd.map(StringOrList::into_vec).unwrap_or_default(),
        env: raw
            .env
            .unwrap_or_default()
            .iter()
            .map(|line| split_env(line))
            .collect(),
        user: raw.user.filter(|user| !user.is_empty()),
        working_dir: raw.working_dir.filter(|dir| !dir.is_empty()),
        exposed_ports: sorted_keys(raw.exposed_ports, |port| {
            if port.contains('/') {
                port
            } else {
                format!("{port}/tcp")
            }
        }),
        volumes: sorted_keys(raw.volumes, |path| path),
        healthcheck: raw.healthcheck.and_then(health_check),
        stop_signal: raw.stop_signal.filter(|signal| !signal.is_empty()),
        labels: raw.labels.unwrap_or_default(),
    };
    let diff_ids = file
        .rootfs
        .and_then(|rootfs| rootfs.diff_ids)
        .unwrap_or_default();
    Ok(Parsed {
        config,
        diff_ids,
        created: file.created,
        os: file.os,
        processor: units::processor(&format!(
            "{}/{}",
            file.architecture.unwrap_or_default(),
            file.variant.unwrap_or_default()
        )),
    })
}

fn check_limits(config: &ImageConfig) -> Result<()> {
    let label_bytes = config
        .labels
        .iter()
        .map(|(name, value)| name.len() + value.len())
        .sum();
    for (what, count, limit) in [
        (
            "number of volumes of the image",
            config.volumes.len(),
            limits::IMAGE_VOLUMES,
        ),
        (
            "size of the image's labels in bytes",
            label_bytes,
            limits::IMAGE_LABEL_BYTES,
        ),
    ] {
        if count > limit {
            return Err(Error::Limit {
                what: what.to_owned(),
                limit: limit as u64,
            });
        }
    }
    Ok(())
}

fn split_env(line: &str) -> (String, String) {
    let (name, value) = line.split_once('=').unwrap_or((line, ""));
    (name.to_owned(), value.to_owned())
}

fn sorted_keys(
    map: Option<BTreeMap<String, serde_json::Value>>,
    convert: impl Fn(String) -> String,
) -> Vec<String> {
    map.unwrap_or_default().into_keys().map(convert).collect()
}

/// Converts a health check. Returns `None` for an empty test: it means "inherit from the base image", which the builder
/// has already resolved.
fn health_check(raw: RawHealth) -> Option<HealthCheck> {
    let test = raw.test.unwrap_or_default();
    let nanos = |value: Option<i64>| u64::try_from(value.unwrap_or(0)).unwrap_or(0);
    (!test.is_empty()).then(|| HealthCheck {
        test,
        interval_nanos: nanos(raw.interval),
        timeout_nanos: nanos(raw.timeout),
        start_period_nanos: nanos(raw.start_period),
        start_interval_nanos: nanos(raw.start_interval),
        retries: u32::try_from(raw.retries.unwrap_or(0)).unwrap_or(0),
    })
}

/// Old builders wrote a single string where the specification requires a list. It becomes one argument.
#[derive(Deserialize)]
#[serde(untagged)]
enum StringOrList {
    One(String),
    Many(Vec<String>),
}

impl StringOrList {
    fn into_vec(self) -> Vec<String> {
        match self {
            StringOrList::One(word) => vec![word],
            StringOrList::Many(words) => words,
        }
    }
}

#[derive(Deserialize)]
struct File {
    created: Option<String>,
    os: Option<String>,
    architecture: Option<String>,
    variant: Option<String>,
    config: Option<RawConfig>,
    rootfs: Option<RawRootfs>,
}

#[derive(Deserialize)]
struct RawRootfs {
    diff_ids: Option<Vec<Digest>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RawConfig {
    entrypoint: Option<StringOrList>,
    cmd: Option<StringOrList>,
    env: Option<Vec<String>>,
    user: Option<String>,
    working_dir: Option<String>,
    exposed_ports: Option<BTreeMap<String, serde_json::Value>>,
    volumes: Option<BTreeMap<String, serde_json::Value>>,
    healthcheck: Option<RawHealth>,
    stop_signal: Option<String>,
    labels: Option<BTreeMap<String, String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RawHealth {
    test: Option<Vec<String>>,
    interval: Option<i64>,
    timeout: Option<i64>,
    start_period: Option<i64>,
    start_interval: Option<i64>,
    retries: Option<i64>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_limits(json: &str, expect: ImageConfig) {
        assert_eq!(parse(json.as_bytes()).unwrap().config, expect, "{json}");
    }

    #[test]
    fn null_and_missing_are_the_same() {
        let empty = ImageConfig::default();
        check_limits("{}", empty.clone());
        check_limits(r#"{"config": null}"#, empty.clone());
        check_limits(
            r#"{"config": {"Env": null, "Cmd": null, "Entrypoint": null, "User": "", "WorkingDir": "",
                "ExposedPorts": null, "Volumes": null, "Healthcheck": null, "Labels": null}}"#,
            empty,
        );
    }

    #[test]
    fn all_fields_are_read() {
        let hour = 3_600_000_000_000;
        check_limits(
            r#"{"config": {"Env": ["PATH=/bin", "A=b=c", "EMPTY="], "Cmd": "sh", "Entrypoint": ["/init"],
                "User": "redis", "WorkingDir": "/data", "ExposedPorts": {"443/udp": {}, "80": {}},
                "Volumes": {"/data": {}}, "StopSignal": "SIGINT", "Labels": {"a": "b"},
                "Healthcheck": {"Test": ["CMD", "true"], "Interval": 3600000000000, "Retries": 3}}}"#,
            ImageConfig {
                entrypoint: vec!["/init".into()],
                cmd: vec!["sh".into()],
                env: vec![
                    ("PATH".into(), "/bin".into()),
                    ("A".into(), "b=c".into()),
                    ("EMPTY".into(), String::new()),
                ],
                user: Some("redis".into()),
                working_dir: Some("/data".into()),
                exposed_ports: vec!["443/udp".into(), "80/tcp".into()],
                volumes: vec!["/data".into()],
                healthcheck: Some(HealthCheck {
                    test: vec!["CMD".into(), "true".into()],
                    interval_nanos: hour,
                    retries: 3,
                    ..HealthCheck::default()
                }),
                stop_signal: Some("SIGINT".into()),
                labels: BTreeMap::from([("a".into(), "b".into())]),
            },
        );
    }

    #[test]
    fn history_may_be_longer_than_the_layers() {
        let id = format!("sha256:{}", "a".repeat(64));
        let json = format!(
            r#"{{"rootfs": {{"type": "layers", "diff_ids": ["{id}", "{id}"]}}, "created": "2026-01-01T00:00:00Z",
                "history": [{{"empty_layer": true}}, {{}}, {{}}, {{"empty_layer": true}}]}}"#
        );
        let parsed = parse(json.as_bytes()).unwrap();
        assert_eq!(parsed.diff_ids.len(), 2);
        assert_eq!(parsed.created.as_deref(), Some("2026-01-01T00:00:00Z"));
    }

    #[test]
    fn volumes_and_labels_have_limits() {
        let volumes = |count: usize| {
            let volumes: BTreeMap<String, BTreeMap<String, String>> = (0..count)
                .map(|number| (format!("/{number}"), BTreeMap::new()))
                .collect();
            serde_json::json!({"config": {"Volumes": volumes}})
        };
        let label =
            |bytes: usize| serde_json::json!({"config": {"Labels": {"": "x".repeat(bytes)}}});
        for (good, bad, expect) in [
            (
                volumes(limits::IMAGE_VOLUMES),
                volumes(limits::IMAGE_VOLUMES + 1),
                "volumes of the image",
            ),
            (
                label(limits::IMAGE_LABEL_BYTES),
                label(limits::IMAGE_LABEL_BYTES + 1),
                "image's labels",
            ),
        ] {
            assert!(parse_new(good.to_string().as_bytes()).is_ok(), "{expect}");
            let error = parse_new(bad.to_string().as_bytes())
                .unwrap_err()
                .to_string();
            assert!(
                error.contains(expect) && error.contains("exceeds the limit of"),
                "{error}"
            );
        }
    }

    #[test]
    fn invalid_configurations_are_errors() {
        for bad in [
            "",
            "[]",
            r#"{"rootfs": {"diff_ids": ["../x"]}}"#,
            r#"{"config": {"Env": [1]}}"#,
        ] {
            assert!(parse(bad.as_bytes()).is_err(), "{bad}");
        }
    }
}
