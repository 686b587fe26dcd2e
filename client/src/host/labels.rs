//! Warns about attributes that ask AppArmor or SELinux to confine a container, where that has no effect.

use std::path::Path;

use compose_spec::{Project, SecurityOption};

use super::Findings;

/// Exists if the host uses SELinux.
const SELINUX: &str = "/sys/fs/selinux/enforce";

const HINT: &str = "confine it with `cap_drop`, `read_only` and `user`; `orc audit` suggests more";

/// Returns warnings about profiles that this host cannot apply.
pub(crate) fn apparmor(project: &Project) -> Findings {
    let has_default =
        host_ops::apparmor::parser().is_some() && rustix::process::geteuid().is_root();
    missing_profiles(project, host_ops::apparmor::is_enabled(), has_default)
}

fn missing_profiles(project: &Project, is_enabled: bool, has_default: bool) -> Findings {
    let mut findings = Findings::default();
    for (name, service) in &project.services {
        for (index, option) in service.security_opt.iter().enumerate() {
            let reason = match SecurityOption::apparmor_profile(option) {
                None | Some("unconfined") => continue,
                Some(_) if !is_enabled => "this host does not use AppArmor",
                Some("docker-default" | "orc-default") if !has_default => {
                    "loading it needs root and `apparmor_parser`"
                }
                Some(_) => continue,
            };
            let message = format!("service `{name}` gets no AppArmor profile: {reason}");
            findings.warning(name, &["security_opt", &index.to_string()], message, HINT);
        }
    }
    findings
}

/// Adds warnings about `:Z`. Without SELinux, Docker ignores it, too.
pub(super) fn selinux(project: &Project, findings: &mut Findings) {
    if Path::new(SELINUX).exists() {
        private_labels(project, findings);
    }
}

fn private_labels(project: &Project, findings: &mut Findings) {
    for (name, service) in &project.services {
        for (index, mount) in service.volumes.iter().enumerate() {
            if mount
                .bind
                .iter()
                .any(|bind| bind.selinux.as_deref() == Some("Z"))
            {
                let target = &mount.target;
                let message = format!("service `{name}`: `{target}` gets no private SELinux label");
                findings.warning(name, &["volumes", &index.to_string()], message, HINT);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_request_for_confinement_gets_a_warning() {
        let bind = |label| json!({"volumes": [{"type": "bind", "target": "/a", "bind": {"selinux": label}}]});
        for (web, expect) in [
            (json!({"security_opt": ["apparmor=docker-default"]}), 1),
            (
                json!({"security_opt": ["apparmor:unconfined", "label:disable"]}),
                0,
            ),
            (json!({"security_opt": ["apparmor:web"]}), 1),
            (bind("Z"), 1),
            (bind("z"), 0),
        ] {
            let project =
                serde_json::from_value(json!({"name": "a", "services": {"web": web}})).unwrap();
            assert!(missing_profiles(&project, true, true).list.is_empty());
            let mut findings = missing_profiles(&project, false, false);
            private_labels(&project, &mut findings);
            assert_eq!(findings.list.len(), expect, "{web}");
        }
    }
}
