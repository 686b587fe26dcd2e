//! The entries of a service's `security_opt`. Docker accepts both `=` and `:` as separator.

use std::str::FromStr;

/// A security option that the engine supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecurityOption {
    /// Whether programs can gain privileges through files (setuid, capabilities).
    NoNewPrivileges(bool),
    /// Whether the default system call filter is used.
    Seccomp(bool),
    /// Whether sensitive paths in `/proc` and `/sys` are hidden or read-only.
    SystemPaths(bool),
    /// Whether the container can change its own control groups.
    WritableCgroups(bool),
    /// Disables SELinux, which orc does not use. Also `unconfined` and `docker-default` of [`SecurityOption::apparmor_profile`].
    Nothing,
}

impl SecurityOption {
    /// Returns the name in `apparmor=NAME`, which may be `unconfined`.
    #[must_use]
    pub fn apparmor_profile(text: &str) -> Option<&str> {
        let is_name =
            |name: &&str| (1..=255).contains(&name.len()) && !name.contains(char::is_control);
        text.strip_prefix("apparmor")?
            .strip_prefix([':', '='])
            .filter(is_name)
    }

    /// Returns the path in `seccomp=PATH`. Once the file has been read, its JSON stands there.
    #[must_use]
    pub fn seccomp_profile(text: &str) -> Option<&str> {
        let profile = text.strip_prefix("seccomp")?.strip_prefix([':', '='])?;
        Some(profile).filter(|profile| !["", "builtin", "unconfined"].contains(profile))
    }
}

impl FromStr for SecurityOption {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (name, value) = text.split_once([':', '=']).unwrap_or((text, ""));
        // The same words as in Go.
        let flag = || match value {
            "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
            "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
            _ => Err(()),
        };
        match (name, value) {
            ("no-new-privileges", "") => Ok(Self::NoNewPrivileges(true)),
            ("no-new-privileges", _) => flag().map(Self::NoNewPrivileges),
            ("writable-cgroups", _) => flag().map(Self::WritableCgroups),
            ("seccomp", "unconfined") => Ok(Self::Seccomp(false)),
            ("seccomp", "builtin") => Ok(Self::Seccomp(true)),
            ("systempaths", "unconfined") => Ok(Self::SystemPaths(false)),
            ("apparmor", "unconfined" | "docker-default") => Ok(Self::Nothing),
            ("label", "disable") => Ok(Self::Nothing),
            // Types that SELinux does not confine.
            ("label", "type:spc_t" | "type:container_runtime_t" | "type:unconfined_t") => {
                Ok(Self::Nothing)
            }
            _ => Err(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_read_with_either_separator() {
        let check = |text: &str, expect: Result<SecurityOption, ()>| {
            assert_eq!(text.parse(), expect, "{text}")
        };
        check(
            "no-new-privileges",
            Ok(SecurityOption::NoNewPrivileges(true)),
        );
        check(
            "no-new-privileges=false",
            Ok(SecurityOption::NoNewPrivileges(false)),
        );
        check("no-new-privileges:maybe", Err(()));
        check("seccomp=unconfined", Ok(SecurityOption::Seccomp(false)));
        check("seccomp:builtin", Ok(SecurityOption::Seccomp(true)));
        check("seccomp:./profile.json", Err(()));
        check(
            "systempaths=unconfined",
            Ok(SecurityOption::SystemPaths(false)),
        );
        check(
            "writable-cgroups=true",
            Ok(SecurityOption::WritableCgroups(true)),
        );
        for without_effect in [
            "apparmor:unconfined",
            "apparmor=unconfined",
            "label:disable",
            "label=disable",
            "label:type:spc_t",
            "label=type:container_runtime_t",
        ] {
            check(without_effect, Ok(SecurityOption::Nothing));
        }
        for unknown in [
            "",
            "apparmor:own-profile",
            "label:level:s0:c1",
            "label:user:web",
            "unconfined",
        ] {
            check(unknown, Err(()));
        }
    }
}
