//! The address of an engine on other hosts: `ssh://[USER@]HOST[:PORT][,HOST...][/DATA-DIRECTORY]`.

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use crate::limits::{REMOTE_HOSTS, SHARED_CONNECT_SECONDS, SHARED_IDLE_SECONDS};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    text: String,
    /// Each is `[USER@]HOST[:PORT]`. A host without a user has that of the first.
    pub(super) hosts: Vec<String>,
    pub(super) data: Option<String>,
    /// The directory with the sockets through which all commands share one connection to each host.
    control: Option<PathBuf>,
}

impl FromStr for Address {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        // `USER@HOST` is how `ssh` itself names a server.
        let short = Some(text).filter(|text| text.contains('@') && !text.contains("://"));
        let rest = text
            .strip_prefix("ssh://")
            .or(short)
            .ok_or("expected `ssh://USER@HOST`, or `ssh://USER@HOST,HOST` for several managers")?;
        let (hosts, data) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let user = hosts
            .split(',')
            .next()
            .and_then(|first| Some(first.rsplit_once('@')?.0));
        // `ssh` passes users and hosts to shells, and the host's shell gets the path.
        let is_plain = |text: &str, more: &str| {
            !text.is_empty()
                && !text.starts_with('-')
                && text
                    .chars()
                    .all(|c| c.is_ascii_alphanumeric() || "._-".contains(c) || more.contains(c))
        };
        let host = |entry: &str| {
            let (user, host) = entry
                .rsplit_once('@')
                .map_or((user, entry), |(user, host)| (Some(user), host));
            let (name, port) = split_port(host);
            let is_valid = user.is_none_or(|user| is_plain(user, "@"))
                && is_plain(name, ":%")
                && port.is_none_or(|port| port.parse::<u16>().is_ok());
            match user {
                _ if !is_valid => Err(
                    "expected hosts like `deploy@n1` or `deploy@10.0.0.11:2222`, and no password"
                        .to_owned(),
                ),
                Some(user) => Ok(format!("{user}@{host}")),
                None => Ok(host.to_owned()),
            }
        };
        let hosts: Vec<_> = hosts.split(',').map(host).collect::<Result<_, _>>()?;
        if hosts.len() > REMOTE_HOSTS {
            return Err(format!("it has more than {REMOTE_HOSTS} hosts"));
        }
        let data = Some(data).filter(|data| data.len() > 1);
        if data.is_some_and(|data| !is_plain(data, "/")) {
            return Err("the data directory may have only letters, digits and `/._-`".to_owned());
        }
        Ok(Self {
            text: format!("ssh://{rest}"),
            hosts,
            data: data.map(str::to_owned),
            control: None,
        })
    }
}

impl Address {
    /// Returns a separate address for each host.
    #[must_use]
    pub fn split(&self) -> Vec<Self> {
        let single = |host: &String| self.with_hosts(vec![host.clone()]);
        self.hosts.iter().map(single).collect()
    }

    /// Returns the address of those hosts that meet a condition, if there are any.
    #[must_use]
    pub fn only(&self, is_kept: impl Fn(&Self) -> bool) -> Option<Self> {
        let kept = self.split().into_iter().filter(is_kept);
        let mut hosts = Vec::from_iter(kept.flat_map(|address| address.hosts));
        // Behind a host with a user, one without would get that user.
        hosts.sort_by_key(|host| host.contains('@'));
        (!hosts.is_empty()).then(|| self.with_hosts(hosts))
    }

    fn with_hosts(&self, hosts: Vec<String>) -> Self {
        let user = |host: &str| host.rsplit_once('@').map(|(user, _)| user.to_owned());
        let shown = hosts
            .iter()
            .enumerate()
            .map(|(index, host)| match host.rsplit_once('@') {
                Some((_, name)) if index > 0 && user(host) == user(&hosts[0]) => name,
                _ => host,
            });
        let (shown, data) = (Vec::from_iter(shown).join(","), self.data.as_deref());
        Self {
            text: format!("ssh://{shown}{}", data.unwrap_or_default()),
            hosts,
            ..self.clone()
        }
    }

    /// Returns an address whose commands share one SSH connection to each host, with its socket in this directory.
    #[must_use]
    pub fn shared_through(&self, directory: &Path) -> Self {
        Self {
            control: Some(directory.to_owned()),
            ..self.clone()
        }
    }

    /// Returns the options of `ssh` for a shared connection, if this address has one.
    pub(super) fn sharing_options(&self) -> Vec<String> {
        let options = self.control.iter().flat_map(|directory| {
            [
                "-oControlMaster=auto".to_owned(),
                format!("-oControlPath={}/%C", directory.display()),
                format!("-oControlPersist={SHARED_IDLE_SECONDS}"),
                format!("-oConnectTimeout={SHARED_CONNECT_SECONDS}"),
            ]
        });
        options.collect()
    }

    /// Returns the first host as `HOST[:PORT]`, and the data directory.
    #[must_use]
    pub fn parts(&self) -> (&str, Option<&str>) {
        (
            self.hosts[0].rsplit('@').next().unwrap_or_default(),
            self.data.as_deref(),
        )
    }

    /// Returns the first host without its user and port.
    #[must_use]
    pub fn hostname(&self) -> &str {
        split_port(self.parts().0).0
    }

    /// Returns the `ssh` command that logs in to the first host. The caller adds the remote command.
    #[must_use]
    pub fn ssh_command(&self) -> std::process::Command {
        let mut command = std::process::Command::new("ssh");
        command.args(self.sharing_options());
        command.args(super::ssh::arguments(&self.hosts[0]));
        command
    }
}

/// Splits `HOST`, `HOST:PORT` or `[ADDRESS]:PORT`.
pub(super) fn split_port(host: &str) -> (&str, Option<&str>) {
    match host.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((address, rest)) => (
            address,
            (!rest.is_empty()).then(|| rest.strip_prefix(':').unwrap_or(rest)),
        ),
        None => host
            .split_once(':')
            .map_or((host, None), |(name, port)| (name, Some(port))),
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_share_the_first_user_and_stay_plain_words() {
        for (text, expect) in [
            ("ssh://n1", Some("n1")),
            (
                "ssh://deploy@n1,n2:22,root@[fd00::1]:2222/",
                Some("deploy@n1 deploy@n2:22 root@[fd00::1]:2222"),
            ),
            (
                "ssh://a@example.org@n1/srv/orc",
                Some("a@example.org@n1 /srv/orc"),
            ),
            ("root@n1,n2", Some("root@n1 root@n2")),
            ("tcp://n1:2375", None),
            ("tcp://root@n1:2375", None),
            ("ssh://", None),
            ("ssh://n1,", None),
            ("ssh://-oProxyCommand=x", None),
            ("ssh://-l@n1", None),
            ("ssh://deploy:secret@n1", None),
            ("ssh://n1:port", None),
            ("ssh://n1/a;b", None),
            ("ssh://$(id)", None),
        ] {
            let found = text.parse().map(|Address { hosts, data, .. }| {
                [hosts, Vec::from_iter(data)].concat().join(" ")
            });
            assert_eq!(found.ok().as_deref(), expect, "{text}");
        }
    }

    #[test]
    fn the_other_hosts_keep_their_users() {
        for (text, expect) in [
            (
                "ssh://deploy@n1,n2,n3:22/srv",
                Some("ssh://deploy@n2,n3:22/srv"),
            ),
            ("ssh://n1,root@n2,n3", Some("ssh://n3,root@n2")),
            ("ssh://a@n1,b@n2,n3", Some("ssh://b@n2,a@n3")),
            ("ssh://n1", None),
        ] {
            let others = text
                .parse::<Address>()
                .unwrap()
                .only(|host| host.parts().0 != "n1");
            assert_eq!(others.as_ref().map(ToString::to_string).as_deref(), expect);
            assert_eq!(others, expect.map(|text| text.parse().unwrap()));
        }
    }
}
