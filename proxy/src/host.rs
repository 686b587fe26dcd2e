//! Parses host names, and looks them up with wildcards.

use std::borrow::Cow;
use std::collections::HashMap;

/// Splits the value of a `Host` header into a name in its usual form, and a port. Returns `None` if the value is invalid.
pub(crate) fn parse(authority: &str) -> Option<(Cow<'_, str>, Option<u16>)> {
    let (name, port) = match authority.rsplit_once(':') {
        Some((name, port)) if !authority.ends_with(']') => {
            let is_number = port.bytes().all(|byte| byte.is_ascii_digit());
            (name, Some(port.parse().ok().filter(|_| is_number)?))
        }
        _ => (authority, None),
    };
    let name = name.strip_suffix('.').unwrap_or(name);
    let is_valid = match name.strip_prefix('[').and_then(|n| n.strip_suffix(']')) {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => name.split('.').all(is_label),
    };
    let name = match name.bytes().any(|byte| byte.is_ascii_uppercase()) {
        true => Cow::Owned(name.to_ascii_lowercase()),
        false => Cow::Borrowed(name),
    };
    is_valid.then_some((name, port))
}

fn is_label(label: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    !label.is_empty() && label.bytes().all(is_allowed)
}

/// Returns whether a name leads to the client's own machine. No authority certifies such a name.
pub(crate) fn is_local(name: &str) -> bool {
    name.rsplit('.').next() == Some("localhost")
}

/// Values by host name. A wildcard stands for one label, as in a certificate.
#[derive(Debug, Default)]
pub(crate) struct HostMap<T> {
    names: HashMap<String, T>,
    /// The values of wildcards, by the domain after `*.`.
    wildcards: HashMap<String, T>,
}

impl<T: Default> HostMap<T> {
    /// Returns the value for a name or a wildcard, and creates it if it is missing.
    pub(crate) fn entry(&mut self, pattern: &str) -> Result<&mut T, String> {
        let (map, name) = match pattern.strip_prefix("*.") {
            Some(domain) => (&mut self.wildcards, domain),
            None => (&mut self.names, pattern),
        };
        match parse(name) {
            Some((name, None)) => Ok(map.entry(name.into_owned()).or_default()),
            _ => Err(format!("`{}` is not a host name", pattern.escape_debug())),
        }
    }

    /// Looks up a name in the form that [`parse`] returns.
    pub(crate) fn get(&self, name: &str) -> Option<&T> {
        self.matches(name).next()
    }

    /// Returns the value of the name itself, and then its wildcard's value.
    pub(crate) fn matches(&self, name: &str) -> impl Iterator<Item = &T> {
        let wildcard = std::iter::once_with(|| self.wildcards.get(name.split_once('.')?.1));
        self.names.get(name).into_iter().chain(wildcard.flatten())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_get_one_form_or_are_refused() {
        for (text, expect) in [
            ("a.test", Some(("a.test", None))),
            ("A.Test.:8443", Some(("a.test", Some(8443)))),
            ("[::1]", Some(("[::1]", None))),
            ("[::1]:80", Some(("[::1]", Some(80)))),
            ("", None),
            (".a.test", None),
            ("a.test:+80", None),
            ("a.test:65536", None),
            ("a.test:80@b.test", None),
            ("b.test/.a.test", None),
            ("*.a.test", None),
        ] {
            let expect = expect.map(|(name, port)| (name.into(), port));
            assert_eq!(parse(text), expect, "{text}");
        }
    }

    #[test]
    fn a_wildcard_covers_one_label_and_yields_to_a_name() {
        let mut map = HostMap::default();
        *map.entry("*.a.test").unwrap() = 1;
        *map.entry("WWW.a.test").unwrap() = 2;
        for (name, expect) in [
            ("x.a.test", Some(&1)),
            ("www.a.test", Some(&2)),
            ("a.test", None),
            ("x.y.a.test", None),
        ] {
            assert_eq!(map.get(name), expect, "{name}");
        }
        assert!(map.entry("a.test:80").is_err());
    }
}
