//! Warns about attributes that ask AppArmor or SELinux to confine a container. The engine uses neither.

use std::path::Path;

use compose_spec::Project;

use super::Findings;

/// Exists if the host uses SELinux.
const SELINUX: &str = "/sys/fs/selinux/enforce";

const HINT: &str = "confine it with `cap_drop`, `read_only` and `user`; `orc audit` suggests more";

/// Returns warnings about the default profile of Docker.
pub(crate) fn apparmor(project: &Project) -> Findings {
    let mut findings = Findings::default();
    for (name, service) in &project.services {
        for (index, option) in service.security_opt.iter().enumerate() {
            if option.split_once([':', '=']) == Some(("apparmor", "docker-default")) {
                let message = format!("service `{name}` gets no AppArmor profile");
                findings.warning(name, &["security_opt", &index.to_string()], message, HINT);
            }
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
            (bind("Z"), 1),
            (bind("z"), 0),
        ] {
            let project =
                serde_json::from_value(json!({"name": "a", "services": {"web": web}})).unwrap();
            let mut findings = apparmor(&project);
            private_labels(&project, &mut findings);
            assert_eq!(findings.list.len(), expect, "{web}");
        }
    }
}
