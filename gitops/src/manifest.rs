//! Finds the stacks that a commit defines. All functions block.

use std::path::Path;

use client::source;
use cluster::compose_spec::manifest::{Manifest, NameOf, PreviewRules, Repository, StackEntry};
use cluster::{ResourceAction, SourceSettings};

use crate::load::CommitReader;

impl CommitReader<'_> {
    /// Returns the content of `orc.yaml`, if there is one.
    pub(crate) fn manifest(
        &self,
    ) -> Result<Option<(Manifest, Vec<ResourceAction>, PreviewRules)>, String> {
        if let Some(preview) = &self.source.preview {
            let manifest =
                crate::preview::manifest(preview, &self.commit.id, &self.files, self.files.root());
            return Ok(Some((manifest, Vec::new(), PreviewRules::new())));
        }
        let read = self.in_repository(source::read_manifest);
        let read = read.map_err(|mistake| self.files.explain_missing_directory(mistake))?;
        if let Some((manifest, ..)) = &read {
            self.check_dropped_stacks(manifest)?;
        }
        Ok(read)
    }

    /// Returns the errors in `orc.yaml` with excerpts of that file.
    pub(crate) fn manifest_errors(&self) -> Option<String> {
        self.in_repository(source::manifest_errors)
    }

    /// Calls a function that reads `orc.yaml` with the commit's files and the source's options.
    fn in_repository<T>(&self, read: fn(&Repository<'_>, &str, NameOf<'_>, bool) -> T) -> T {
        let children = |directory: &Path| self.files.children(directory);
        let repository = Repository {
            files: &self.files,
            root: self.files.root(),
            children: &children,
        };
        let name_of = |name: &str, entry: &StackEntry| {
            let declared = || self.loader(&self.recorder()).declared_name(entry);
            self.names.of_directory(name, entry, declared)
        };
        let SourceSettings {
            path, restricted, ..
        } = &self.source.settings;
        read(&repository, path, &name_of, *restricted)
    }

    /// Fails if a stack is missing only because `discover` could not look into a submodule.
    fn check_dropped_stacks(&self, manifest: &Manifest) -> Result<(), String> {
        let stacks = self.source.stacks.iter();
        let dropped = stacks.filter(|(name, stack)| {
            stack.removal.is_none() && !manifest.stacks.contains_key(&name.0)
        });
        let mut directories = dropped.flat_map(|(name, _)| self.names.directories_of(name));
        let obstacle =
            directories.find_map(|path| self.files.obstacle(&self.files.root().join(path)));
        obstacle.map_or(Ok(()), Err)
    }
}
