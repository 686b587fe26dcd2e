//! Permits: what an administrator has given to a stack, a restricted source or a user.

use std::fmt;
use std::path::Path;
use std::str::FromStr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::attributes::permitted;

/// The right to use an object that a stack or a source does not own. Users write it as `KIND:NAME`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Permit {
    pub(crate) kind: Kind,
    pub(crate) name: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Kind {
    Network,
    Volume,
    Secret,
    Config,
    /// An image, a repository with all its tags, or a path with all its repositories.
    Image,
    /// The name of a container, or a DNS name in the network of another stack.
    Name,
    /// A subnet, or any part of it.
    Subnet,
    /// The name of a stack that is down, with the data that it has left.
    Stack,
    /// A host name of routes, with all names below it.
    Domain,
    /// `STACK/SERVICE`: a service of another stack that admits the requests of routes.
    Login,
    /// A target of backups.
    Target,
    /// A host port below 1024, or a range of them.
    Port,
    /// `services`: connections to the node's own addresses. A preview needs it for any node, and for published ports too.
    Host,
    /// The name of an image that users build for a stack. Other stacks cannot begin to use that name.
    Build,
    /// Exactly this file or directory of the node. With `:ro`, only for reading.
    Path,
    /// `HOST:PORT`: a log collector, to which the node connects.
    Log,
}

/// The first port that any user of a host may listen on.
pub(crate) const FIRST_UNPRIVILEGED_PORT: u16 = 1024;

/// Ends the name of a permit for all tags of one image.
pub(crate) const ANY_TAG: &str = ":*";
/// Ends the name of a permit for a path that containers only read.
const READ_ONLY: &str = ":ro";

const KINDS: [(Kind, &str); 16] = [
    (Kind::Network, "network"),
    (Kind::Volume, "volume"),
    (Kind::Secret, "secret"),
    (Kind::Config, "config"),
    (Kind::Image, "image"),
    (Kind::Name, "name"),
    (Kind::Subnet, "subnet"),
    (Kind::Stack, "stack"),
    (Kind::Domain, "domain"),
    (Kind::Login, "login"),
    (Kind::Target, "target"),
    (Kind::Port, "port"),
    (Kind::Host, "host"),
    (Kind::Build, "build"),
    (Kind::Path, "path"),
    (Kind::Log, "log"),
];

impl Permit {
    pub(crate) fn new(kind: Kind, name: &str) -> Self {
        let name = name.to_owned();
        Self { kind, name }
    }

    /// Creates the permit `host:services`.
    #[must_use]
    pub fn host() -> Self {
        Self::new(Kind::Host, "services")
    }

    pub(crate) fn for_ports(first: u16, last: u16) -> Self {
        match first == last {
            true => Self::new(Kind::Port, &first.to_string()),
            false => Self::new(Kind::Port, &format!("{first}-{last}")),
        }
    }

    /// Creates the permit for the key of an external secret or config.
    pub(crate) fn for_file(key: &str) -> Self {
        match key.split_once('/').unwrap_or_default() {
            ("config", name) => Self::new(Kind::Config, name),
            ("secret", name) => Self::new(Kind::Secret, name),
            // Other keys, such as those of notification URLs, keep their prefix, so that no permit for a secret covers them.
            _ => Self::new(Kind::Secret, key),
        }
    }

    /// Creates the permit for all tags of an image.
    pub(crate) fn for_build(image: &str) -> Self {
        let repository = crate::access::trust::repository(image);
        Self::new(
            Kind::Build,
            repository.strip_prefix("docker.io/").unwrap_or(&repository),
        )
    }

    /// Creates the permit for all tags of an image, if a registry could require a login for it.
    pub(crate) fn for_repository(image: &str) -> Option<Self> {
        let name = Self::for_build(image).name;
        let is_remote =
            name.contains('/') && !name.starts_with("localhost/") && name != units::BUILT_IN_IMAGE;
        is_remote.then(|| Self::new(Kind::Image, &format!("{name}{ANY_TAG}")))
    }

    pub(crate) fn for_path(path: &Path, is_read_only: bool) -> Self {
        let suffix = if is_read_only { READ_ONLY } else { "" };
        Self::new(Kind::Path, &format!("{}{suffix}", path.display()))
    }

    /// Returns the path of a permit for one, and whether it is only for reading.
    pub(crate) fn path(&self) -> (&Path, bool) {
        let read_only = self.name.strip_suffix(READ_ONLY);
        (
            Path::new(read_only.unwrap_or(&self.name)),
            read_only.is_some(),
        )
    }

    /// Names the object, as in a sentence.
    pub(crate) fn describe(&self) -> String {
        match self.kind {
            Kind::Path => format!("the host path `{}`", self.path().0.display()),
            Kind::Log => format!("the log collector `{}`", self.name),
            kind => format!("{kind} `{}`", self.name),
        }
    }

    fn ports(&self) -> Option<(u16, u16)> {
        let (first, last) = self
            .name
            .split_once('-')
            .unwrap_or((&self.name, &self.name));
        Some((first.parse().ok()?, last.parse().ok()?))
    }

    /// Returns the name or prefix, if this is a permit for images.
    #[must_use]
    pub fn image(&self) -> Option<&str> {
        (self.kind == Kind::Image).then_some(&self.name)
    }

    /// Returns the permit as a word of a command. Its name comes from a commit, so it may need quotes.
    pub(crate) fn for_shell(&self) -> String {
        units::shell_word(&self.to_string())
    }

    /// Returns whether this permit includes another one.
    pub(crate) fn covers(&self, wanted: &Self) -> bool {
        let subnets = || {
            self.name
                .parse::<IpNet>()
                .ok()
                .zip(wanted.name.parse::<IpNet>().ok())
        };
        self.kind == wanted.kind
            && match self.kind {
                Kind::Subnet => subnets().is_some_and(|(own, wanted)| own.contains(&wanted)),
                Kind::Port => {
                    let ranges = self.ports().zip(wanted.ports());
                    ranges.is_some_and(|(given, wanted)| given.0 <= wanted.0 && wanted.1 <= given.1)
                }
                Kind::Image => is_below(&wanted.name, &self.name),
                Kind::Domain => crate::routes::is_within(&wanted.name, &self.name),
                // A path below the permitted one could be a link that a container has made.
                Kind::Path => self.name == wanted.name || wanted.path() == (self.path().0, true),
                _ => self.name == wanted.name,
            }
    }
}

/// Returns whether the name of an image is `prefix`, or continues it after a separator: `shop` covers `shop:1` and
/// `shop/web`, but not `shopping`. `shop:*` covers only the tags and digests of `shop`.
#[must_use]
pub fn is_below(image: &str, prefix: &str) -> bool {
    if let Some(repository) = prefix.strip_suffix(ANY_TAG) {
        return crate::access::trust::repository(image)
            == crate::access::trust::repository(repository);
    }
    let rest = image.strip_prefix(prefix.trim_end_matches('/'));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', ':', '@']))
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut words = KINDS.iter().filter(|(kind, _)| kind == self);
        words.try_for_each(|(_, word)| f.write_str(word))
    }
}

impl fmt::Display for Permit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.kind, self.name)
    }
}

impl FromStr for Permit {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (word, name) = text.split_once(':').unwrap_or_default();
        let Some((kind, _)) = KINDS.iter().find(|(_, own)| *own == word) else {
            let words = KINDS.map(|(_, word)| word).join(", ");
            return Err(format!("expected KIND:NAME; the kinds are {words}"));
        };
        if *kind == Kind::Subnet && name.parse::<IpNet>().is_err() {
            return Err("expected a subnet like `subnet:10.9.0.0/16`".to_owned());
        }
        if *kind == Kind::Domain
            && !compose_spec::is_host_name(name.strip_prefix("*.").unwrap_or(name))
        {
            return Err(
                "expected a domain like `domain:example.org`, which includes its subdomains"
                    .to_owned(),
            );
        }
        if !(1..=255).contains(&name.len())
            || !name.chars().all(|c| c.is_ascii_graphic() || c == ' ')
        {
            return Err("a name must have 1 to 255 ASCII characters".to_owned());
        }
        let permit = Self::new(*kind, name);
        let is_low = |(first, last)| 0 < first && first <= last && last < FIRST_UNPRIVILEGED_PORT;
        match kind {
            Kind::Port if !permit.ports().is_some_and(is_low) => Err(
                "expected a port below 1024 like `port:443`, or a range like `port:1-1023`"
                    .to_owned(),
            ),
            Kind::Host if permit != Self::host() => Err("expected `host:services`".to_owned()),
            Kind::Build => Ok(Self::for_build(name)),
            Kind::Path => {
                let (path, is_read_only) = permit.path();
                let path = permitted::plain_path(&path.to_string_lossy())
                    .filter(|path| !path.to_string_lossy().contains(':'));
                let path = path.ok_or(
                    "expected an absolute path like `path:/srv/shop`, or `path:/srv/shop:ro`",
                )?;
                match permitted::is_root_path(&path, is_read_only) {
                    true => Err("this path would give root access, so only an admin can deploy a stack that mounts it".to_owned()),
                    false => Ok(Self::for_path(&path, is_read_only)),
                }
            }
            _ => Ok(permit),
        }
    }
}
