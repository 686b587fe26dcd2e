//! The URL of a source.

use std::net::IpAddr;
use std::path::Path;

use percent_encoding::percent_decode_str;

use crate::failure::{Context, Outcome};

/// The place that a URL refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remote<'a> {
    /// A web server. `origin` is the URL without its path.
    Http { origin: &'a str, host: &'a str },
    /// An ssh server. `login` is `[USER@]HOST[:PORT]`.
    Ssh {
        login: &'a str,
        host: &'a str,
        port: u16,
    },
    /// A repository on this host.
    Repository(&'a Path),
    /// A directory on this host.
    Directory(&'a Path),
}

impl<'a> Remote<'a> {
    /// Reads a URL as `git` does. Errors do not repeat the URL, which may contain a password.
    pub fn parse(url: &'a str) -> Result<Self, String> {
        if url.is_empty() || url.starts_with('-') || url.chars().any(char::is_control) {
            return Err(
                "a URL cannot be empty, begin with `-` or contain control characters".to_owned(),
            );
        }
        let first = url.split('/').next().unwrap_or_default();
        let Some((protocol, _)) = first.split_once(':') else {
            return Ok(Self::Directory(Path::new(url)));
        };
        let unknown = || {
            format!("protocol `{protocol}` is not supported; use https://, ssh:// or a local path")
        };
        let rest = &url[protocol.len()..];
        let Some(rest) = rest.strip_prefix("://") else {
            return match first.find("]:") {
                Some(end) => Self::ssh(&first[..=end]),
                None if rest.starts_with("::") => Err(unknown()),
                None => Self::ssh(protocol),
            };
        };
        let server = rest.split('/').next().unwrap_or_default();
        match protocol {
            "http" | "https" => Ok(Self::Http {
                origin: &url[..url.len() - rest.len() + server.len()],
                host: host_and_port(server)?.0,
            }),
            "ssh" => Self::ssh(server),
            "file" if server.is_empty() => Ok(Self::Repository(Path::new(rest))),
            "file" => Err("a file:// URL needs an absolute path".to_owned()),
            _ => Err(unknown()),
        }
    }

    fn ssh(login: &'a str) -> Result<Self, String> {
        let (user, server) = login.rsplit_once('@').unwrap_or(("", login));
        if user.contains(':') || user.starts_with('-') {
            return Err(
                "the user of an ssh URL cannot begin with `-` or have a password".to_owned(),
            );
        }
        let (host, port) = host_and_port(server)?;
        Ok(Self::Ssh {
            login,
            host,
            port: port.unwrap_or(22),
        })
    }
}

pub(crate) fn host_and_port(server: &str) -> Result<(&str, Option<u16>), String> {
    let invalid = || "the host or the port of the URL is not valid".to_owned();
    let (host, port) = match server.rsplit_once(':').filter(|_| !server.ends_with(']')) {
        Some((host, port)) => (host, Some(port.parse().map_err(|_| invalid())?)),
        None => (server, None),
    };
    let host = host.trim_matches(['[', ']']);
    let is_name = host.starts_with(char::is_alphanumeric)
        && host
            .chars()
            .all(|c| c.is_alphanumeric() || "-._".contains(c));
    match is_name || host.parse::<IpAddr>().is_ok() {
        true => Ok((host, port)),
        false => Err(invalid()),
    }
}

pub(crate) fn is_loopback_host(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// Returns why the engine cannot follow a URL, if it cannot.
pub fn check_url(url: &str, insecure: bool) -> Result<(), String> {
    match Remote::parse(url)? {
        Remote::Http { origin, host }
            if origin.starts_with("http:") && !insecure && !is_loopback_host(host) =>
        {
            Err(format!(
                "`{origin}` is not encrypted; use https, or `--insecure` in a trusted network"
            ))
        }
        _ => Ok(()),
    }
}

/// Splits a web URL into the URL without credentials, the user and the password.
#[must_use]
pub fn split_credentials(url: &str) -> (String, Option<String>, Option<String>) {
    let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let split = || {
        let (protocol, rest) = url.split_once("://").filter(|_| url.starts_with("http"))?;
        let (login, _) = rest.split('/').next()?.rsplit_once('@')?;
        let mut parts = login.splitn(2, ':').map(decode);
        let url = format!("{protocol}://{}", &rest[login.len() + 1..]);
        Some((url, parts.next(), parts.next()))
    };
    split().unwrap_or_else(|| (url.to_owned(), None, None))
}

/// Creates the secret of a webhook.
pub fn new_secret() -> Outcome<String> {
    let bytes = host_ops::random::bytes::<20>().doing(|| "cannot create a secret".to_owned())?;
    Ok(api::hex::encode(&bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dangerous_and_unsupported_urls_are_refused() {
        let check = |url: &str, expect: &str| {
            let error = check_url(url, false).err().unwrap_or("accepted".to_owned());
            assert!(
                error.contains(expect) && !error.contains("secret"),
                "{url}: {error}"
            );
        };
        check("https://git.example.org/a.git", "accepted");
        check("http://127.0.0.1:3000/a.git", "accepted");
        check("http://[::1]/a.git", "accepted");
        check("http://127.example.org/a.git", "not encrypted");
        check("--upload-pack=touch /tmp/x", "begin with `-`");
        check("ssh://-oProxyCommand=id/a", "not valid");
        check("git@-oProxyCommand=id:a", "not valid");
        check("ssh://me:secret@git.example.org/a", "password");
        check("https://me:secret@git.example.org/a.git", "not valid");
        check("https://me:secret/x@git.example.org/a.git", "not valid");
        check("ext::sh -c id", "protocol `ext`");
        check("git://git.example.org/a", "protocol `git`");
        assert_eq!(check_url("http://git.example.org/a.git", true), Ok(()));
    }

    #[test]
    fn urls_are_read_as_git_reads_them() {
        let check = |url, expect| assert_eq!(Remote::parse(url), Ok(expect));
        let ssh = |login, host, port| Remote::Ssh { login, host, port };
        check("git@forge:team/a.git", ssh("git@forge", "forge", 22));
        check("git@[::1]:/a", ssh("git@[::1]", "::1", 22));
        check("ssh://forge:2222/a", ssh("forge:2222", "forge", 2222));
        check("file:///srv/a", Remote::Repository(Path::new("/srv/a")));
        check("./a:b", Remote::Directory(Path::new("./a:b")));
    }

    #[test]
    fn credentials_are_taken_out_of_a_url() {
        let (url, user, password) = split_credentials("https://me:a%2Fb@c@forge/x@y");
        assert_eq!(url, "https://forge/x@y");
        assert_eq!(user.zip(password), Some(("me".into(), "a/b@c".into())));
        assert_eq!(split_credentials("ssh://git@forge/x").1, None);
    }
}
