//! Tells the loader where the stacks of a source have their data.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use cluster::{Place, Source, State, VolumeSpec};

/// The data that exists when a commit is read.
pub(crate) struct Storage {
    /// The working directory of the source.
    pub(crate) directory: VolumeSpec,
    /// The names of all volumes. Directories keep those that orc 0.1 has made for them.
    pub(crate) volumes: BTreeSet<String>,
    /// The ids of the writable copies that orc 0.1 has made, by stack, service and target.
    pub(crate) copies: BTreeMap<[String; 3], String>,
    /// The paths in the working directory that containers can write to. Each loaded stack adds its own.
    pub(crate) written: RefCell<BTreeSet<PathBuf>>,
}

impl Storage {
    pub(crate) fn of(state: &State, source: &Source) -> Self {
        let directory = VolumeSpec::working_directory(&source.first_name);
        let (mut copies, mut written) = (BTreeMap::new(), BTreeSet::new());
        let mut add = |mount: [&String; 3], place| match place {
            Place::Copy(id) => drop(copies.insert(mount.map(String::clone), id)),
            Place::Checkout(volume, path) if volume == directory.name => {
                _ = written.insert(path.into());
            }
            _ => {}
        };
        for (stack, homes) in &state.homes {
            for home in homes.iter().filter(|home| home.is_written) {
                add([&stack.0, &home.service, &home.target], home.place.clone());
            }
        }
        for (key, service) in state.services().take_while(|_| !state.tracks_data()) {
            service
                .spec
                .places()
                .for_each(|(mount, place)| add([&key.stack.0, &key.service, &mount.target], place));
        }
        let volumes = state
            .volumes
            .values()
            .filter(|volume| !volume.removing && volume.tracking.owner.is_none());
        let volumes = volumes.map(|volume| volume.spec.name.0.clone()).collect();
        Self {
            directory,
            volumes,
            copies,
            written: written.into(),
        }
    }

    /// Returns whether a container can write to a path, or below it.
    pub(crate) fn is_written(&self, path: &Path) -> bool {
        self.written
            .borrow()
            .iter()
            .any(|other| path.starts_with(other) || other.starts_with(path))
    }
}
