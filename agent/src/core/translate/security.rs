//! Translates `security_opt` and `userns_mode`.

use cluster::Task;
use cluster::attributes::permitted::without_permitted;
use cluster::attributes::user_namespace::{OPTIONAL, obstacles};
use cluster::compose_spec::SecurityOption;
use runtime::{Need, Seccomp, UserNamespace};

/// The changes of `security_opt` to the default confinement.
pub(super) struct Security {
    pub(super) no_new_privileges: bool,
    pub(super) seccomp: Seccomp,
    pub(super) apparmor: Option<String>,
    pub(super) unmasked: bool,
    pub(super) writable_cgroups: bool,
}

impl Security {
    /// Parses `security_opt`.
    ///
    /// # Errors
    ///
    /// Fails if an option is not supported.
    pub(super) fn of(options: &[String]) -> Result<Security, String> {
        let mut security = Security {
            no_new_privileges: false,
            seccomp: Seccomp::Default,
            apparmor: None,
            unmasked: false,
            writable_cgroups: false,
        };
        for option in options {
            if let Some(name) = SecurityOption::apparmor_profile(option) {
                security.apparmor = Some(name.to_owned());
                continue;
            }
            if let Some(json) = SecurityOption::seccomp_profile(option) {
                security.seccomp = Seccomp::Profile(json.to_owned());
                continue;
            }
            match option
                .parse()
                .map_err(|()| format!("`security_opt: {option}` is not supported"))?
            {
                SecurityOption::NoNewPrivileges(on) => security.no_new_privileges = on,
                SecurityOption::Seccomp(true) => security.seccomp = Seccomp::Default,
                SecurityOption::Seccomp(false) => security.seccomp = Seccomp::Unconfined,
                SecurityOption::SystemPaths(masked) => security.unmasked = !masked,
                SecurityOption::WritableCgroups(on) => security.writable_cgroups = on,
                SecurityOption::Nothing => {}
            }
        }
        Ok(security)
    }
}

/// Returns the task's request for a user namespace, unless it needs that of the host.
///
/// # Errors
///
/// Fails if the service asks for both.
pub(crate) fn user_namespace(task: &Task) -> Result<Option<UserNamespace>, String> {
    let compose = &task.spec.compose;
    let obstacle = match task.spec.is_confined() {
        true => obstacles(&without_permitted(compose)).next(),
        false => obstacles(compose).next(),
    };
    let need = match (compose.userns_mode.as_deref(), obstacle) {
        (Some("auto" | OPTIONAL), Some(attribute)) => {
            return Err(format!("`{attribute}` needs the host's user namespace"));
        }
        (Some("auto"), None) => Need::Always,
        (Some(OPTIONAL), None) => Need::IfPossible,
        (None | Some(""), None) => Need::ByDefault,
        _ => return Ok(None),
    };
    let stack = task.service.stack.0.clone();
    Ok(Some(UserNamespace { stack, need }))
}
