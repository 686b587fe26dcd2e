//! Checks values of the container's process: signals, directories, capabilities, limits, health checks and devices.

use units::CAPABILITIES;

use super::Checker;
use crate::diagnostic::suggest;
use crate::project::signal;
use crate::project::{Duration, Hook, TmpfsEntry};

/// Names of resource limits; see getrlimit(2).
const ULIMITS: [&str; 16] = [
    "as",
    "core",
    "cpu",
    "data",
    "fsize",
    "locks",
    "memlock",
    "msgqueue",
    "nice",
    "nofile",
    "nproc",
    "rss",
    "rtprio",
    "rttime",
    "sigpending",
    "stack",
];
/// Longest host and domain name, in bytes; see sethostname(2).
const NAME_BYTES: usize = 64;
/// Shortest time between two health checks, as in Docker.
const SHORTEST_NANOS: i64 = 1_000_000;

impl Checker<'_> {
    pub(super) fn check_names(&mut self) {
        let service = self.service;
        let valid = |name: &str| {
            let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-');
            name.starts_with(|c: char| c.is_ascii_alphanumeric()) && name.chars().all(plain)
        };
        if let Some(name) = service
            .container_name
            .as_deref()
            .filter(|name| !valid(name))
        {
            let hint = "use letters, digits, `_`, `.` and `-`, and begin with a letter or digit";
            self.refuse(
                &["container_name"],
                name,
                "it is not a valid container name",
                hint,
            );
        }
        for (attribute, name) in [
            ("hostname", &service.hostname),
            ("domainname", &service.domainname),
        ] {
            if let Some(name) = name.as_deref().filter(|name| name.len() > NAME_BYTES) {
                self.refuse(
                    &[attribute],
                    name,
                    format!("it is longer than {NAME_BYTES} bytes"),
                    "",
                );
            }
        }
        if let Some(name) = service
            .environment
            .keys()
            .find(|name| name.is_empty() || name.contains(['=', '\0']))
        {
            let message = format!(
                "`{}`: `{name}` is not a valid environment variable name",
                self.attribute(&["environment"])
            );
            self.add(&["environment", name], message, "");
        }
        if let Some(parent) = service
            .cgroup_parent
            .as_deref()
            .filter(|parent| !is_cgroup(parent))
        {
            let reason = "expected names of letters, digits and `-_.:@`, with `/` between them";
            self.refuse(&["cgroup_parent"], parent, reason, "");
        }
    }

    pub(super) fn check_process(&mut self) {
        let service = self.service;
        if let Some(text) = service
            .stop_signal
            .as_deref()
            .filter(|text| signal::signal_number(text).is_none())
        {
            let hint = match signal::similar(text) {
                Some(near) => format!("did you mean `{near}`?"),
                None => "expected a name such as `SIGTERM`, or a number from 1 to 64".to_owned(),
            };
            self.refuse(&["stop_signal"], text, "it is not a signal", hint);
        }
        if let Some(grace) = service
            .stop_grace_period
            .filter(|grace| grace.as_nanos() < 0)
        {
            self.refuse(&["stop_grace_period"], grace, "it is negative", "");
        }
        self.check_path(&["working_dir"], service.working_dir.as_deref());
        let hooks: [(&str, &[Hook]); 3] = [
            ("pre_start", &service.pre_start),
            ("post_start", &service.post_start),
            ("pre_stop", &service.pre_stop),
        ];
        for (attribute, hooks) in hooks {
            for (index, hook) in hooks.iter().enumerate() {
                self.check_path(
                    &[attribute, &index.to_string(), "working_dir"],
                    hook.working_dir.as_deref(),
                );
            }
        }
        if let Some(score) = service
            .oom_score_adj
            .filter(|score| !(-1000..=1000).contains(score))
        {
            self.refuse(
                &["oom_score_adj"],
                score,
                "expected a number from -1000 to 1000",
                "",
            );
        }
    }

    /// Checks the container paths of mounts and devices.
    pub(super) fn check_targets(&mut self) {
        let service = self.service;
        for (index, mount) in service.volumes.iter().enumerate() {
            let (index, target) = (index.to_string(), mount.target.as_str());
            let path = ["volumes", &index, "target"];
            match target.trim_end_matches('/') {
                "" if !target.is_empty() => {
                    self.refuse(&path, target, "the root directory comes from the image", "")
                }
                _ => self.check_path(&path, Some(target)),
            }
        }
        for (index, entry) in service.tmpfs.iter().enumerate() {
            if let Err(reason) = entry.parse::<TmpfsEntry>() {
                self.refuse(&["tmpfs", &index.to_string()], entry, reason, "");
            }
        }
        for (index, device) in service.devices.iter().enumerate() {
            let named = device.source.contains('=');
            let target = device.target.as_deref().filter(|_| !named);
            self.check_path(&["devices", &index.to_string(), "target"], target);
        }
        for (attribute, files) in [("secrets", &service.secrets), ("configs", &service.configs)] {
            for (index, file) in files.iter().enumerate() {
                let target = file.target.as_deref().unwrap_or_default();
                if target.split('/').any(|part| part == "..") {
                    self.refuse(
                        &[attribute, &index.to_string(), "target"],
                        target,
                        "it contains `..`",
                        "",
                    );
                }
            }
        }
    }

    /// Checks that a path in the container is absolute.
    fn check_path(&mut self, path: &[&str], text: Option<&str>) {
        if let Some(text) = text.filter(|text| !text.is_empty() && !text.starts_with('/')) {
            let hint = match text.get(1..2) {
                // A short mount such as `d:/data`, which has its own warning.
                Some(":") => String::new(),
                _ => format!("write `/{}`", text.trim_start_matches("./")),
            };
            self.refuse(
                path,
                text,
                "a path in a container must begin with `/`",
                hint,
            );
        }
    }

    pub(super) fn check_health_check(&mut self) {
        let Some(check) = &self.service.healthcheck else {
            return;
        };
        let times: [(&str, Option<Duration>); 4] = [
            ("interval", check.interval),
            ("timeout", check.timeout),
            ("start_period", check.start_period),
            ("start_interval", check.start_interval),
        ];
        for (attribute, time) in times {
            let too_short =
                |time: &Duration| time.as_nanos() != 0 && time.as_nanos() < SHORTEST_NANOS;
            if let Some(time) = time.filter(too_short) {
                self.refuse(
                    &["healthcheck", attribute],
                    time,
                    "it is shorter than 1ms",
                    "",
                );
            }
        }
        if let [kind] = check.test.as_slice()
            && kind != "NONE"
        {
            let hint = "add the command, as in `[\"CMD\", \"curl\", \"-f\", \"http://localhost\"]`";
            self.refuse(
                &["healthcheck", "test"],
                format!("[{kind}]"),
                "the command is missing",
                hint,
            );
        }
    }

    pub(super) fn check_capabilities(&mut self) {
        let service = self.service;
        for (attribute, names) in [
            ("cap_add", &service.cap_add),
            ("cap_drop", &service.cap_drop),
        ] {
            for (index, name) in names.iter().enumerate() {
                let upper = name.to_ascii_uppercase();
                let short = upper.strip_prefix("CAP_").unwrap_or(&upper);
                if short == "ALL" || CAPABILITIES.contains(&short) {
                    continue;
                }
                let hint = match suggest::nearest(short, CAPABILITIES) {
                    Some(near) => format!("did you mean `{near}`?"),
                    None => "expected a name such as `NET_ADMIN`, or `ALL`".to_owned(),
                };
                self.refuse(
                    &[attribute, &index.to_string()],
                    name,
                    "it is not a capability",
                    hint,
                );
            }
        }
    }

    pub(super) fn check_ulimits(&mut self) {
        for (name, limit) in &self.service.ulimits {
            if !ULIMITS.contains(&name.as_str()) {
                let message = format!("`{}`: unknown limit", self.attribute(&["ulimits", name]));
                self.add(
                    &["ulimits", name],
                    message,
                    suggest::unknown_name_hint("limits", name, ULIMITS),
                );
            } else if limit.soft() < -1 || limit.hard() < -1 {
                let value = limit.soft().min(limit.hard());
                self.refuse(
                    &["ulimits", name],
                    value,
                    "it is negative; use -1 for no limit",
                    "",
                );
            }
        }
    }

    pub(super) fn check_devices(&mut self) {
        let service = self.service;
        for (index, device) in service.devices.iter().enumerate() {
            let access = device.permissions.as_deref().unwrap_or("rwm");
            if access.is_empty() || !access.chars().all(|letter| "rwm".contains(letter)) {
                let path = ["devices", &index.to_string(), "permissions"];
                self.refuse(&path, access, "expected any of `r`, `w` and `m`", "");
            }
        }
        for (index, rule) in service.device_cgroup_rules.iter().enumerate() {
            if !is_device_rule(rule) {
                let path = ["device_cgroup_rules", &index.to_string()];
                self.refuse(
                    &path,
                    rule,
                    "expected type, device numbers and access, such as `c 1:3 rwm`",
                    "",
                );
            }
        }
    }
}

/// Returns whether a text is a rule such as `c 1:3 rwm`. The type can be `a`, and the numbers can be `*`.
fn is_device_rule(rule: &str) -> bool {
    let words: Vec<&str> = rule.split_whitespace().collect();
    let [kind, numbers, access] = words.as_slice() else {
        return false;
    };
    let is_number = |text: &str| text == "*" || text.parse::<u32>().is_ok();
    matches!(*kind, "a" | "b" | "c")
        && numbers
            .split_once(':')
            .is_some_and(|(major, minor)| is_number(major) && is_number(minor))
        && access.chars().all(|letter| "rwm".contains(letter))
}

/// Returns whether a text is a valid cgroup path. Names must not start with a dot.
fn is_cgroup(path: &str) -> bool {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_.:@".contains(c);
    let mut names = path
        .strip_prefix('/')
        .unwrap_or(path)
        .trim_end_matches('/')
        .split('/');
    names.all(|name| !name.is_empty() && !name.starts_with('.') && name.chars().all(plain))
}
