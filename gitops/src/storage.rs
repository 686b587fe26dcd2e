//! Tells the loader where the stacks of a source have their data.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use cluster::{Place, Source, StackName, State, VolumeSpec};

use crate::load::KnownStacks;
use crate::prepare::Deployed;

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
    /// The images that its stacks have built, by stack.
    pub(crate) builds: BTreeMap<String, Deployed>,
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
            builds: Deployed::of_source(state, source),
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

/// Warns about stacks that write to the same relative path through the same Compose file. They are environments of one
/// application, whereas stacks with files of their own share a path on purpose.
pub(crate) fn shared_path_warning(stacks: &KnownStacks, name: &StackName) -> Option<String> {
    let own = stacks.get(name)?;
    own.inputs.written().next()?;
    let mut twins = stacks.iter().filter(|(other_name, other)| {
        *other_name != name
            && other.entry.path == own.entry.path
            && other.entry.files.first() == own.entry.files.first()
    });
    twins.find_map(|(other_name, other)| {
        let mut paths = own.inputs.written();
        let path = paths.find(|path| other.inputs.written().any(|also| also == *path))?;
        Some(format!(
            "stacks `{name}` and `{other_name}` both write to `./{}` in the checkout; use a named volume to give each its own data",
            path.display()
        ))
    })
}

/// Adds that warning to the stacks that were just loaded.
pub(crate) fn warn_of_shared_paths(stacks: &mut KnownStacks) {
    for name in Vec::from_iter(stacks.keys().cloned()) {
        let warning = shared_path_warning(stacks, &name);
        if let Some(prepared) = stacks
            .get_mut(&name)
            .and_then(|known| known.prepared.as_mut())
        {
            // A request that is still due has been here before.
            let warning = warning.filter(|warning| !prepared.warnings.contains(warning));
            prepared.warnings.extend(warning);
        }
    }
}
