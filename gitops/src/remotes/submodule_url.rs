//! Decides where a submodule is fetched from, and with which credentials. Anyone who can push chooses these URLs.

use std::collections::BTreeSet;

use client::source::{Remote, split_credentials};
use cluster::{SourceCredentials, SourceSettings};

/// A repository that a source may fetch.
#[derive(Debug)]
pub(super) struct Location {
    pub(super) url: String,
    pub(super) credentials: SourceCredentials,
    /// Whether the source has a login for this server that a preview does not get.
    pub(super) lacks_login: bool,
    /// The same repository over the source's SSH connection, for the case that `url` needs a login.
    pub(super) ssh_url: Option<String>,
}

pub(super) const UNKNOWN_TO_SOURCE: &str =
    "a preview gets its source's access only for submodules that the source's own branch has";

/// Returns the SSH URL for the path of `url` on the server of `ssh_url`.
fn on_server_of(ssh_url: &str, url: &str) -> String {
    let server = split_path(ssh_url).0;
    let root = if server.contains("://") { "/" } else { "" };
    let path = split_path(url).1.trim_start_matches('/');
    format!("{server}{root}{path}")
}

/// Checks the URL that a repository at `base` gives a submodule. For a preview, `known` has the URLs of the submodules of
/// its source.
pub(super) fn locate(
    source: &SourceSettings,
    known: Option<&BTreeSet<String>>,
    base: &str,
    declared: &str,
) -> Result<Location, String> {
    let server = Remote::parse(&source.url)?;
    let mut url = match declared.starts_with("./") || declared.starts_with("../") {
        true => resolve(base, declared)?,
        false if declared.starts_with('/') => format!("file://{declared}"),
        false => split_credentials(declared).0,
    };
    // Developers clone over SSH, while the source has a token for the same server.
    if let (Remote::Http { origin, host }, Remote::Ssh { host: other, .. }) =
        (server, Remote::parse(&url)?)
        && host.eq_ignore_ascii_case(other)
    {
        url = format!("{origin}/{}", split_path(&url).1.trim_start_matches('/'));
    }
    let is_allowed = known.is_none_or(|known| known.contains(&url));
    let mut credentials = SourceCredentials::default();
    let mut lacks_login = false;
    let mut ssh_url = None;
    match (server, Remote::parse(&url)?) {
        (Remote::Http { origin, .. }, Remote::Http { origin: other, .. })
            if origin.eq_ignore_ascii_case(other) =>
        {
            credentials.clone_from(&source.credentials);
            lacks_login = credentials.token.take_if(|_| !is_allowed).is_some();
        }
        (_, Remote::Http { origin, .. }) if source.restricted && origin.starts_with("http:") => {
            return Err("a restricted source must use https for other servers".to_owned());
        }
        // The key may not be valid for a public repository, so SSH is only the second choice.
        (Remote::Ssh { host, .. }, Remote::Http { host: other, .. })
            if host.eq_ignore_ascii_case(other) =>
        {
            ssh_url = is_allowed.then(|| on_server_of(&source.url, &url));
            lacks_login = !is_allowed;
        }
        (_, Remote::Http { .. }) => {}
        (
            Remote::Ssh { host, port, .. },
            Remote::Ssh {
                host: other,
                port: other_port,
                ..
            },
        ) if host.eq_ignore_ascii_case(other) && port == other_port => {
            if !is_allowed {
                return Err(UNKNOWN_TO_SOURCE.to_owned());
            }
            credentials.clone_from(&source.credentials);
        }
        (_, Remote::Ssh { .. }) => {
            return Err("the source has no SSH key for this server; use an https URL".to_owned());
        }
        (Remote::Repository(_), Remote::Repository(_)) => match known {
            Some(_) if !is_allowed => return Err(UNKNOWN_TO_SOURCE.to_owned()),
            None if source.restricted => {
                return Err("a restricted source cannot read other local repositories".to_owned());
            }
            _ => {}
        },
        (_, Remote::Repository(_)) => {
            return Err("a repository on a server cannot have local submodules".to_owned());
        }
        (_, Remote::Directory(_)) => {
            return Err("a relative URL must start with `./` or `../`".to_owned());
        }
    }
    Ok(Location {
        url,
        credentials,
        lacks_login,
        ssh_url,
    })
}

/// Splits a URL before its path.
fn split_path(url: &str) -> (&str, &str) {
    let start = match url.split_once("://") {
        Some((scheme, rest)) => rest.find('/').map(|at| scheme.len() + 3 + at),
        None => (url.find("]:").map(|at| at + 2)).or(url.find(':').map(|at| at + 1)),
    };
    url.split_at(start.unwrap_or(url.len()))
}

/// Resolves a relative URL as Git does, but never changes the server.
fn resolve(base: &str, relative: &str) -> Result<String, String> {
    let (server, path) = split_path(base);
    let mut parts = Vec::new();
    for part in path.split('/').chain(relative.split('/')) {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop().ok_or("its relative URL leaves the server")?),
            _ => parts.push(part),
        }
    }
    let is_absolute = path.starts_with('/') || server.contains("://");
    let root = if is_absolute { "/" } else { "" };
    Ok(format!("{server}{root}{}", parts.join("/")))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HTTPS: &str = "https://git.test/team/app.git";
    const SSH: &str = "git@git.test:team/app.git";
    const LOCAL: &str = "file:///srv/app";

    /// `kind` is empty, `restricted`, or `preview` of a source whose only submodule is `lib`.
    fn check(url: &str, kind: &str, declared: &str, expect: &str) {
        let mut source = SourceSettings {
            url: url.to_owned(),
            restricted: !kind.is_empty(),
            ..SourceSettings::default()
        };
        source.credentials.token = Some("login".to_owned());
        let known = BTreeSet::from([resolve(url, "../lib").expect("a URL")]);
        let found = match locate(
            &source,
            (kind == "preview").then_some(&known),
            url,
            declared,
        ) {
            Ok(found) => format!(
                "{} {} {:?}",
                found.url,
                found.credentials.token.unwrap_or("-".into()),
                found.ssh_url
            ),
            Err(reason) => reason,
        };
        assert!(found.contains(expect), "{url} {kind} {declared}: {found}");
    }

    #[test]
    fn relative_urls_stay_on_the_server() {
        check(
            HTTPS,
            "",
            "../lib.git",
            "https://git.test/team/lib.git login",
        );
        check(
            HTTPS,
            "",
            "./lib/",
            "https://git.test/team/app.git/lib login",
        );
        check(
            HTTPS,
            "",
            "../../other/lib",
            "https://git.test/other/lib login",
        );
        check(HTTPS, "", "../../../evil.test/lib", "leaves the server");
        check(SSH, "", "../../lib", "git@git.test:lib login");
        check(
            "git@[::1]:/srv/app",
            "",
            "../lib",
            "git@[::1]:/srv/lib login",
        );
        check(
            "ssh://git.test:2222/app",
            "",
            "../lib",
            "ssh://git.test:2222/lib login",
        );
        check(LOCAL, "", "../lib", "file:///srv/lib -");
        check(HTTPS, "", "lib", "must start with");
    }

    #[test]
    fn a_login_goes_only_to_the_server_of_the_source() {
        check(
            HTTPS,
            "",
            "https://me@GIT.test/lib",
            "https://GIT.test/lib login",
        );
        check(
            HTTPS,
            "",
            "git@git.test:team/lib",
            "https://git.test/team/lib login",
        );
        check(
            HTTPS,
            "",
            "ssh://git@git.test:2222/lib",
            "https://git.test/lib login",
        );
        for other in [
            "https://git.test.evil.test/a",
            "https://git.test:444/a",
            "http://git.test/a",
        ] {
            check(HTTPS, "", other, &format!("{other} -"));
        }
        check(
            HTTPS,
            "",
            "https://git.test@evil.test/a",
            "https://evil.test/a -",
        );
        check(
            SSH,
            "",
            "https://git.test/a",
            r#"https://git.test/a - Some("git@git.test:a")"#,
        );
        check(
            "ssh://git.test:22/app",
            "",
            "https://git.test/a",
            "ssh://git.test:22/a",
        );
        check(SSH, "", "https://evil.test/a", "https://evil.test/a - None");
        check(
            SSH,
            "preview",
            "https://git.test/a",
            "https://git.test/a - None",
        );
        check(SSH, "", "git@evil.test:a", "no SSH key");
        check(SSH, "", "ssh://git@git.test:23/a", "no SSH key");
    }

    #[test]
    fn the_host_stays_out_of_reach() {
        for local in ["/etc/repo", "file:///etc/repo"] {
            check(HTTPS, "", local, "cannot have local submodules");
            check(LOCAL, "", local, "file:///etc/repo -");
            check(LOCAL, "restricted", local, "cannot read other local");
        }
        check(HTTPS, "restricted", "http://127.0.0.1/a", "must use https");
        check(HTTPS, "", "ext::sh -c id", "not supported");
        check(HTTPS, "", "git://git.test/a", "not supported");
        check(
            HTTPS,
            "",
            "--upload-pack=id",
            "cannot be empty, begin with `-`",
        );
    }

    #[test]
    fn a_preview_reads_no_further_private_repository() {
        check(HTTPS, "preview", "../lib", "/team/lib login");
        check(HTTPS, "preview", "../payroll", "/team/payroll -");
        check(SSH, "preview", "../lib", ":team/lib login");
        check(LOCAL, "preview", "../lib", "/srv/lib -");
        for source in [SSH, LOCAL] {
            check(source, "preview", "../payroll", UNKNOWN_TO_SOURCE);
        }
    }
}
