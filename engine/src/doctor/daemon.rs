//! Lists the settings in Docker's `daemon.json` that users expect to apply, but that orc ignores.

use serde_json::Value;

use super::Check;
use agent::DOCKER_DAEMON;

const NAME: &str = "daemon.json";

/// The keys that orc applies, and those that concern only Docker's own daemon.
const NOT_LISTED: [&str; 20] = [
    "insecure-registries",
    "registry-mirrors",
    "containerd",
    "data-root",
    "debug",
    "exec-opts",
    "exec-root",
    "experimental",
    "features",
    "group",
    "hosts",
    "live-restore",
    "log-level",
    "pidfile",
    "storage-driver",
    "tls",
    "tlscacert",
    "tlscert",
    "tlskey",
    "tlsverify",
];

/// The beginnings of keys, and where orc has the same setting.
const REPLACEMENTS: [(&str, &str); 6] = [
    ("log-", "`logging` for each service"),
    ("dns", "`dns` for each service"),
    ("default-ulimits", "`ulimits` for each service"),
    ("no-new-privileges", "`security_opt` for each service"),
    ("default-address-pools", "`ipam` for each network"),
    ("proxies", "`HTTPS_PROXY` for the engine"),
];

/// Returns `None` if nothing is ignored.
pub(super) fn ignored_settings() -> Option<Check> {
    match agent::docker_daemon_settings(DOCKER_DAEMON.as_ref()) {
        Ok(settings) => judge(settings),
        Err(error) => Some(Check::warning(
            NAME,
            &format!("cannot read `{DOCKER_DAEMON}`: {error}"),
            "correct the file, so that orc can use its mirrors and insecure registries",
        )),
    }
}

/// Names only the keys, because values such as the address of a proxy can contain passwords.
fn judge(mut settings: serde_json::Map<String, Value>) -> Option<Check> {
    settings.retain(|key, value| {
        let is_default = key == "log-driver" && (value == "json-file" || value == "local");
        !is_default && !NOT_LISTED.contains(&key.as_str())
    });
    let keys = Vec::from_iter(settings.keys().map(|key| key.escape_debug().to_string()));
    if keys.is_empty() {
        return None;
    }
    let message = format!("orc ignores `{}` in `{DOCKER_DAEMON}`", keys.join("`, `"));
    let replacements = REPLACEMENTS.iter();
    let replacements =
        replacements.filter(|(start, _)| keys.iter().any(|key| key.starts_with(start)));
    let replacements = Vec::from_iter(replacements.map(|(_, replacement)| *replacement));
    let fix = match replacements.is_empty() {
        true => "check that your services do not depend on these settings".to_owned(),
        false => format!("instead, set {}", replacements.join(", and ")),
    };
    Some(Check::warning(NAME, &message, &fix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ignored_settings_that_change_behaviour_are_listed() {
        let check = |json: &str| judge(serde_json::from_str(json).unwrap());
        let harmless = r#"{"debug": true, "registry-mirrors": [], "log-driver": "local"}"#;
        assert!(check(harmless).is_none());

        let json =
            r#"{"log-driver": "syslog", "mtu": 1400, "proxies": {"https-proxy": "u:secret@a"}}"#;
        let found = check(json).unwrap();
        assert_eq!(
            found.message,
            "orc ignores `log-driver`, `mtu`, `proxies` in `/etc/docker/daemon.json`"
        );
        assert_eq!(
            found.fix,
            "instead, set `logging` for each service, and `HTTPS_PROXY` for the engine"
        );
    }
}
