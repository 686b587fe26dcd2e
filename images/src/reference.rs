//! Image references. `nginx` and `docker.io/library/nginx:latest` are the same reference.
//!
//! The grammar is defined by <https://github.com/distribution/reference>.

use std::fmt;
use std::str::FromStr;

use super::{Digest, Error, limits};

pub(crate) const DEFAULT_REGISTRY: &str = "docker.io";
const DEFAULT_TAG: &str = "latest";

/// A normalized reference: registry, repository, and a tag, a digest or both.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Reference {
    registry: String,
    repository: String,
    tag: Option<String>,
    digest: Option<Digest>,
}

impl Reference {
    /// Returns the registry's host and optional port, for example `docker.io` or `127.0.0.1:5000`.
    pub fn registry(&self) -> &str {
        &self.registry
    }

    /// Returns the repository, for example `library/nginx`.
    pub fn repository(&self) -> &str {
        &self.repository
    }

    /// Returns the tag. `None` is only possible if there is a digest.
    pub fn tag(&self) -> Option<&str> {
        self.tag.as_deref()
    }

    pub fn digest(&self) -> Option<&Digest> {
        self.digest.as_ref()
    }

    /// Returns whether the image is on Docker Hub and its mirrors.
    pub(crate) fn is_docker_hub(&self) -> bool {
        self.registry == DEFAULT_REGISTRY
    }

    /// Returns whether the registry is on this machine, where plain HTTP is common and safe.
    pub fn is_loopback(&self) -> bool {
        let host = match self.registry.strip_prefix('[') {
            Some(rest) => rest.split(']').next().unwrap_or_default(),
            None => self.registry.split(':').next().unwrap_or_default(),
        };
        host == "localhost"
            || host
                .parse::<std::net::IpAddr>()
                .is_ok_and(|address| address.is_loopback())
    }

    /// Returns whether registry and repository are equal. Tags and digests may differ.
    pub(crate) fn is_same_repository(&self, other: &Reference) -> bool {
        (&self.registry, &self.repository) == (&other.registry, &other.repository)
    }

    /// Returns the same reference in another registry, or `None` if `registry` is not a valid name.
    pub(crate) fn with_registry(&self, registry: &str) -> Option<Reference> {
        check_registry(registry).ok()?;
        Some(Reference {
            registry: registry.to_owned(),
            ..self.clone()
        })
    }

    /// Returns the same reference pinned to a digest.
    #[must_use]
    pub fn pinned(self, digest: Digest) -> Reference {
        Reference {
            digest: Some(digest),
            ..self
        }
    }

    /// Returns the short form that users write, without the default registry and its `library/`.
    pub fn familiar(&self) -> String {
        let full = self.to_string();
        // Without its start, `docker.io/a.example/b` would name another registry.
        let short = ["docker.io/library/", "docker.io/"]
            .into_iter()
            .filter_map(|start| full.strip_prefix(start));
        let mut same = short.filter(|short| parse(short).as_ref() == Ok(self));
        same.next().unwrap_or(&full).to_owned()
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.registry, self.repository)?;
        if let Some(tag) = &self.tag {
            write!(f, ":{tag}")?;
        }
        if let Some(digest) = &self.digest {
            write!(f, "@{digest}")?;
        }
        Ok(())
    }
}

impl FromStr for Reference {
    type Err = Error;

    fn from_str(text: &str) -> Result<Reference, Error> {
        parse(text).map_err(|reason| Error::Reference {
            reference: text.chars().take(limits::REFERENCE_BYTES).collect(),
            reason,
        })
    }
}

fn parse(text: &str) -> Result<Reference, &'static str> {
    if text.is_empty() {
        return Err("it is empty");
    }
    if text.len() > limits::REFERENCE_BYTES {
        return Err("it is too long; the limit is 1024 bytes");
    }
    let (name, digest) = match text.split_once('@') {
        Some((name, digest)) => {
            let digest = digest
                .parse()
                .map_err(|_| "`@` must be followed by `sha256:` and 64 hexadecimal digits")?;
            (name, Some(digest))
        }
        None => (text, None),
    };
    let (name, tag) = split_tag(name);
    if let Some(tag) = tag {
        check_tag(tag)?;
    }
    let (registry, repository) = split_registry(name);
    check_registry(&registry)?;
    check_repository(&repository, text)?;
    let tag = match (tag, &digest) {
        (Some(tag), _) => Some(tag.to_owned()),
        (None, Some(_)) => None,
        (None, None) => Some(DEFAULT_TAG.to_owned()),
    };
    Ok(Reference {
        registry,
        repository,
        tag,
        digest,
    })
}

/// Splits off the tag. A colon before the last slash belongs to a port.
fn split_tag(name: &str) -> (&str, Option<&str>) {
    match name.rfind(':') {
        Some(colon) if !name[colon..].contains('/') => (&name[..colon], Some(&name[colon + 1..])),
        _ => (name, None),
    }
}

/// Splits off the registry. The first part is a registry if it cannot be a user name: it contains a dot, a colon or
/// an upper-case letter, or is `localhost`.
fn split_registry(name: &str) -> (String, String) {
    if let Some((first, rest)) = name.split_once('/') {
        let upper = first.bytes().any(|b| b.is_ascii_uppercase());
        if first.contains(['.', ':']) || first == "localhost" || upper {
            let registry = if first == "index.docker.io" {
                DEFAULT_REGISTRY
            } else {
                first
            };
            return (registry.to_owned(), in_library(registry, rest));
        }
    }
    (
        DEFAULT_REGISTRY.to_owned(),
        in_library(DEFAULT_REGISTRY, name),
    )
}

fn in_library(registry: &str, repository: &str) -> String {
    if registry == DEFAULT_REGISTRY && !repository.contains('/') {
        format!("library/{repository}")
    } else {
        repository.to_owned()
    }
}

fn check_tag(tag: &str) -> Result<(), &'static str> {
    let is_word_byte = |b: u8| b.is_ascii_alphanumeric() || b == b'_';
    let is_valid = tag.len() <= 128
        && tag.bytes().next().is_some_and(is_word_byte)
        && tag
            .bytes()
            .all(|b| is_word_byte(b) || b == b'.' || b == b'-');
    is_valid
        .then_some(())
        .ok_or("the tag after `:` must be letters, digits, `_`, `.` and `-`, at most 128")
}

pub(crate) fn check_registry(registry: &str) -> Result<(), &'static str> {
    let (host, port) = match registry.strip_prefix('[') {
        Some(rest) => {
            let (address, after) = rest
                .split_once(']')
                .ok_or("`[` without `]` in the registry's address")?;
            address
                .parse::<std::net::Ipv6Addr>()
                .map_err(|_| "the registry's IPv6 address is invalid")?;
            (
                "ok",
                after
                    .strip_prefix(':')
                    .or((!after.is_empty()).then_some("")),
            )
        }
        None => match registry.split_once(':') {
            Some((host, port)) => (host, Some(port)),
            None => (registry, None),
        },
    };
    if port.is_some_and(|port| port.parse::<u16>().is_err()) {
        return Err("the registry's port is not a number up to 65535");
    }
    let is_label = |part: &str| {
        !part.is_empty()
            && part.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')
            && !part.starts_with('-')
            && !part.ends_with('-')
    };
    host.split('.')
        .all(is_label)
        .then_some(())
        .ok_or("the registry's name is not a host name")
}

fn check_repository(repository: &str, whole: &str) -> Result<(), &'static str> {
    if repository.len() > 255 {
        return Err("the repository's name is longer than 255 characters");
    }
    if repository.bytes().any(|b| b.is_ascii_uppercase()) {
        return Err("the repository's name must be in lower case");
    }
    let is_id = whole.len() == 64 && whole.bytes().all(|b| b.is_ascii_hexdigit());
    if is_id {
        return Err("64 hexadecimal digits are an image's id, not a name");
    }
    repository.split('/').all(is_component).then_some(()).ok_or(
        "the repository's name must be words of a-z and 0-9, joined by `/`, `.`, `_`, `__` or `-`",
    )
}

/// Returns whether a part consists of words of a-z and 0-9 that are joined by `.`, `_`, `__` or any number of `-`.
fn is_component(part: &str) -> bool {
    let is_word = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_separator = |separator: &str| {
        matches!(separator, "." | "_" | "__") || separator.bytes().all(|b| b == b'-')
    };
    part.starts_with(is_word) && part.ends_with(is_word) && part.split(is_word).all(is_separator)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEX: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

    #[test]
    fn references_are_normalized() {
        let check = |text: &str, expect: &str| {
            assert_eq!(text.parse::<Reference>().unwrap().to_string(), expect)
        };
        check("nginx", "docker.io/library/nginx:latest");
        check("nginx:1.27", "docker.io/library/nginx:1.27");
        check("orc/demo", "docker.io/orc/demo:latest");
        check("docker.io/nginx", "docker.io/library/nginx:latest");
        check("index.docker.io/nginx", "docker.io/library/nginx:latest");
        check("ghcr.io/a/b/c:v1", "ghcr.io/a/b/c:v1");
        check("localhost/x", "localhost/x:latest");
        check("localhost:5000/x", "localhost:5000/x:latest");
        check("127.0.0.1:5000/a/b:T_1.x-y", "127.0.0.1:5000/a/b:T_1.x-y");
        check("[::1]:5000/x", "[::1]:5000/x:latest");
        check(
            "a__b/c-_d".replace("-_", "--").as_str(),
            "docker.io/a__b/c--d:latest",
        );
        check(
            &format!("nginx@sha256:{HEX}"),
            &format!("docker.io/library/nginx@sha256:{HEX}"),
        );
        check(
            &format!("h:1/x:t@sha256:{HEX}"),
            &format!("h:1/x:t@sha256:{HEX}"),
        );
    }

    #[test]
    fn invalid_references_are_explained() {
        let check = |text: &str, expect: &str| {
            let error = text.parse::<Reference>().unwrap_err().to_string();
            assert!(error.contains(expect), "{text}: {error}");
        };
        check("", "empty");
        check("Nginx", "lower case");
        check("a//b", "joined by");
        check("../etc", "not a host name");
        check("a/..", "joined by");
        check("-a", "joined by");
        check("a-", "joined by");
        check("a..b/c:1", "not a host name");
        check("a:", "tag");
        check("a:-x", "tag");
        check(&format!("a:{}", "x".repeat(129)), "tag");
        check("a@sha256:00", "64 hexadecimal");
        check("host:99999/a", "port");
        check("host:/a", "port");
        check("[::1/a", "without `]`");
        check("ho_st.x/a", "not a host name");
        check(HEX, "id");
        check(&"a".repeat(2000), "too long");
        check("a b", "joined by");
        check("ä", "joined by");
    }

    #[test]
    fn only_this_machine_is_loopback() {
        for (text, expect) in [
            ("localhost:5000/x", true),
            ("127.1.2.3:5000/x", true),
            ("[::1]:5000/x", true),
            ("nginx", false),
            ("10.0.0.1:5000/x", false),
            ("localhost.example.com/x", false),
        ] {
            assert_eq!(
                text.parse::<Reference>().unwrap().is_loopback(),
                expect,
                "{text}"
            );
        }
    }

    #[test]
    fn familiar_references_are_short() {
        for (text, expect) in [
            ("nginx", "nginx:latest"),
            ("orc/demo", "orc/demo:latest"),
            ("h.io/x", "h.io/x:latest"),
        ] {
            assert_eq!(text.parse::<Reference>().unwrap().familiar(), expect);
        }
    }

    #[test]
    fn fuzz_references_keep_their_meaning_when_printed() {
        let pinned = format!("[::1]:5000/a_b/c:1.0@{}", Digest::of(b""));
        crate::fuzz::text(
            &[
                "nginx",
                "docker.io/library/a:b",
                "docker.io/a.example/b",
                "library/a/b",
                &pinned,
            ],
            |text| {
                if let Ok(reference) = text.parse::<Reference>() {
                    for printed in [reference.to_string(), reference.familiar()] {
                        assert_eq!(printed.parse::<Reference>().ok().as_ref(), Some(&reference));
                    }
                }
            },
        );
    }
}
