//! Homes: the nodes that have the files of bind mounts and of working directories.

use std::fmt;
use std::mem::discriminant;
use std::path::Path;

use compose_spec::{Mount, MountKind};
use serde::{Deserialize, Serialize};

use crate::{Bundle, NodeId, PathKind, ServiceKey, ServiceSpec, StackSpec, State, VolumeName};

/// The location of mounted files on a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Place {
    /// An absolute path of the host.
    Host(String),
    /// A path of a repository, in the working directory of its source. For other volumes, a path in the volume.
    Checkout(VolumeName, String),
    /// A whole volume. orc 0.1 made one for each data directory of a followed stack.
    Volume(VolumeName),
    /// The writable copies that orc 0.1 made of the bundle with this id, one for each slot.
    Copy(String),
}

/// The node and the place at which a service has last found the files of a mount.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Home {
    /// The name of the service.
    pub service: String,
    /// The path in the container.
    pub target: String,
    /// The location of the files.
    pub place: Place,
    /// The node that has them.
    pub node: NodeId,
    /// Whether a container could write there.
    pub is_written: bool,
}

impl Place {
    /// Reads a place as it is printed.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        match (text.split_once('/'), text.strip_prefix("copy:")) {
            (Some(("", _)), _) => Self::Host(text.to_owned()),
            (Some((volume, path)), _) => {
                Self::Checkout(VolumeName(volume.to_owned()), path.to_owned())
            }
            (None, Some(id)) => Self::Copy(id.to_owned()),
            (None, None) => Self::Volume(VolumeName(text.to_owned())),
        }
    }

    /// Returns whether the other place is this one, or below it.
    #[must_use]
    pub fn contains(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Host(top), Self::Host(path)) => Path::new(path).starts_with(top),
            (Self::Checkout(a, top), Self::Checkout(b, path)) => {
                a == b && Path::new(path).starts_with(top)
            }
            (Self::Volume(a), Self::Checkout(b, _)) => a == b,
            _ => self == other,
        }
    }

    /// Returns whether two mounts share files. Nested paths of the host count only `in_project`, because nodes often have
    /// unrelated files below a directory like `/srv`.
    #[must_use]
    pub fn meets(&self, other: &Self, in_project: bool) -> bool {
        match self {
            Self::Host(_) if !in_project => self == other,
            Self::Host(_) | Self::Checkout(..) => self.contains(other) || other.contains(self),
            Self::Volume(_) | Self::Copy(_) => false,
        }
    }

    /// Returns whether this is a path of the host.
    #[must_use]
    pub fn is_on_host(&self) -> bool {
        matches!(self, Self::Host(_))
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Host(path) => f.write_str(path),
            Self::Checkout(volume, path) => write!(f, "{volume}/{path}"),
            Self::Volume(volume) => volume.fmt(f),
            Self::Copy(id) => write!(f, "copy:{id}"),
        }
    }
}

/// Returns the path of a mount in a working directory.
pub(super) fn checked_out(mount: &Mount) -> Option<&str> {
    let is_in_it = mount.source.as_deref() == Some(Bundle::WORKING_DIRECTORY);
    let subpath = mount
        .volume
        .as_ref()
        .filter(|_| is_in_it)?
        .subpath
        .as_ref()?;
    Some(subpath.strip_prefix(Bundle::ROOT)?.trim_start_matches('/'))
}

impl ServiceSpec {
    /// Returns the place of a mount, unless it is an ordinary volume or holds no lasting files.
    #[must_use]
    pub fn place_of(&self, mount: &Mount) -> Option<Place> {
        match (mount.kind, &mount.source) {
            (MountKind::Bind, Some(path)) => Some(Place::Host(path.clone())),
            (MountKind::Bind, None) if !mount.read_only => {
                Some(Place::Copy(self.bundle_at(&mount.target)?.copy_id()))
            }
            (MountKind::Volume, Some(key)) => {
                let volume = self.volumes.get(key)?.clone();
                match checked_out(mount) {
                    Some(path) => Some(Place::Checkout(volume, path.to_owned())),
                    None => Bundle::is_directory_key(key).then_some(Place::Volume(volume)),
                }
            }
            _ => None,
        }
    }

    /// Adapts an earlier spec whose mount has got another place since.
    pub(crate) fn follow_data(&mut self, home: &Home) {
        let Some(index) = self
            .compose
            .volumes
            .iter()
            .position(|mount| mount.target == home.target)
        else {
            return;
        };
        let old = self
            .place_of(&self.compose.volumes[index])
            .filter(|old| *old != home.place);
        let mount = &mut self.compose.volumes[index];
        match (old, &home.place) {
            // The change was allowed only because the old path had no data left.
            (Some(Place::Checkout(old, _)), Place::Checkout(new, path)) if old == *new => {
                mount.volume.get_or_insert_default().subpath =
                    Some(format!("{}/{path}", Bundle::ROOT));
                self.hash = crate::hash::mix(&self.hash, &[path]);
            }
            // The user may have moved the files, or may want the old ones back.
            (Some(Place::Host(_)), _) if home.is_written => {
                mount.bind.get_or_insert_default().create_host_path = Some(false)
            }
            _ => {}
        }
    }

    /// Returns the mounts whose files are on one node, with their places.
    pub fn places(&self) -> impl Iterator<Item = (&Mount, Place)> {
        let mounts = self
            .compose
            .volumes
            .iter()
            .filter(|mount| self.path_kind(mount) == PathKind::Data);
        mounts.filter_map(|mount| Some((mount, self.place_of(mount)?)))
    }
}

/// Returns the homes whose data a new spec would replace with other files. Users who change a path of the host themselves
/// can take the data along, but they do not choose the places of a source.
pub fn hidden_homes<'a>(homes: &'a [Home], new: &'a StackSpec) -> impl Iterator<Item = &'a Home> {
    let is_hidden_by = |home: &Home, name: &String, spec: &ServiceSpec| {
        let mut mounts = spec.compose.volumes.iter();
        mounts
            .find(|mount| *Path::new(&mount.target) == home.target)
            .is_some_and(|mount| {
                let place = spec.place_of(mount);
                let is_of_source = place.as_ref().is_some_and(|place| !place.is_on_host())
                    || spec.bundle_at(&mount.target).is_some();
                let was_of_source = !home.place.is_on_host();
                let is_same_volume = mount
                    .source
                    .as_ref()
                    .and_then(|key| spec.volumes.get(key))
                    .is_some_and(|volume| home.place == Place::Volume(volume.clone()));
                match *name == home.service {
                    true => {
                        (was_of_source || is_of_source)
                            && place.as_ref() != Some(&home.place)
                            && !is_same_volume
                    }
                    // The service may have been renamed.
                    false => {
                        place.is_some()
                            && (was_of_source != is_of_source
                                || matches!(home.place, Place::Copy(_)))
                            && !new.services.contains_key(&home.service)
                            && homes.iter().all(|other| other.service != *name)
                    }
                }
            })
    };
    homes.iter().filter(move |home| {
        home.is_written
            && new
                .services
                .iter()
                .any(|(name, spec)| is_hidden_by(home, name, spec))
    })
}

impl State {
    /// Returns a node that is down, and has data without which a service cannot start.
    #[must_use]
    pub fn lost_home(&self, key: &ServiceKey, spec: &ServiceSpec) -> Option<&crate::Node> {
        let volumes = spec
            .volumes
            .values()
            .filter_map(|name| self.volumes.get(name));
        let of_volumes = volumes
            .filter(|volume| volume.spec.has_one_home())
            .filter_map(|volume| volume.node);
        let of_homes = self.homes_of(key, spec).into_iter().map(|home| home.node);
        let mut all = of_volumes.chain(of_homes).filter(|_| !spec.is_global());
        self.nodes.get(&all.find(|node| !self.is_up(*node))?)
    }

    /// Returns the homes that tie a service to a node: its own, and those whose files it shares.
    #[must_use]
    pub fn homes_of(&self, key: &ServiceKey, spec: &ServiceSpec) -> Vec<&Home> {
        let mut found = Vec::new();
        let name = spec
            .one_off
            .as_ref()
            .map_or(&key.service, |one_off| &one_off.service);
        for (mount, place) in spec.places().filter(|_| !spec.is_global()) {
            if matches!(place, Place::Volume(_) | Place::Copy(_)) {
                continue;
            }
            let meets = |home: &&Home| place.meets(&home.place, spec.relative_paths);
            // Data that a user has moved to another path is still on the same node.
            let is_own = |home: &Home| {
                home.service == *name
                    && home.target == mount.target
                    && discriminant(&home.place) == discriminant(&place)
            };
            let homes = self.homes.get(&key.stack).into_iter().flatten();
            found.extend(homes.filter(|home| home.is_written && (is_own(home) || meets(home))));
            if !place.is_on_host() {
                // All stacks of a source share its working directory.
                found.extend(
                    self.homes
                        .values()
                        .flatten()
                        .filter(meets)
                        .filter(|home| home.is_written || !mount.read_only),
                );
            }
        }
        found.retain(|home| home.node != NodeId::EACH);
        found
    }

    /// Returns whether the paths of the host that a service mounts keep it on one node.
    #[must_use]
    pub fn keeps_paths(&self, spec: &ServiceSpec) -> bool {
        spec.needs_project_files() || !spec.is_global() && spec.writes_to(PathKind::Data)
    }
}

impl NodeId {
    /// The node of a home that is shared, or whose service runs once on each node.
    pub const EACH: Self = Self(0);
}
