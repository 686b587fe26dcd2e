//! Splits the copy of a large directory into layers, so that a change copies only the files that share a layer with it.
//!
//! The hash of its path assigns each plain file to a group. Each group is a cached step on the same parent image, so it does
//! not depend on the other groups. The step's own layer lies above them. It has all other files and all directories, whose
//! owners, modes and times therefore count. No layer contains an earlier version of a file.

use std::collections::{BTreeMap, HashSet};
use std::path::Path;

use dockerfile::{Diagnostic, Step};
use images::Digest;
use images::copy::PlainFile;

use super::copy_step::{Below, changed, layer_alone};
use super::origin::Part;
use super::{Build, CACHE, cancelled, failed, key};
use crate::limits::{
    SPLIT_BELOW_LAYERS, SPLIT_BYTES, SPLIT_GROUPS, SPLIT_LARGE_BYTES, SPLIT_LARGE_GROUPS,
};

impl Build {
    /// Copies the plain files if the part is a large directory of a context. Returns the image that has them, and their paths.
    pub(super) fn copy_in_groups<'a>(
        &self,
        step: &Step,
        part: &'a Part,
        below: Below<'_>,
    ) -> Result<Option<(String, HashSet<&'a Path>)>, Diagnostic> {
        let Some(all) = part.files.as_ref().filter(|all| {
            part.origin.is_context()
                && all.plain.iter().map(|file| file.bytes).sum::<u64>() >= SPLIT_BYTES
                && self.count_layers(below.image) < SPLIT_BELOW_LAYERS
        }) else {
            return Ok(None);
        };
        if !self.sources(&part.copy, &part.origin)?.is_one_directory() {
            return Ok(None);
        }
        let (mut images, mut copied) = (Vec::new(), HashSet::new());
        for group in groups(&all.plain, &part.copy.destination) {
            images.push(self.copy_group(step, part, &group, below)?);
            copied.extend(group.iter().map(|file| Path::new(&file.path)));
        }
        let name = format!("{CACHE}:{}", key(&["stack", &images.concat()]));
        super::locked(&self.added).push(name.clone());
        let stacked = self.builder.images.stack(below.image, &images, &name);
        let image = stacked.map_err(|error| failed(step, &error))?;
        Ok(Some((image, copied)))
    }

    /// Returns the image whose top layer has the files of one group.
    fn copy_group(
        &self,
        step: &Step,
        part: &Part,
        group: &[&PlainFile],
        below: Below<'_>,
    ) -> Result<String, Diagnostic> {
        // Times count here. Otherwise, `make` with a cache mount would miss a file that returns to its earlier content.
        let identity =
            |file: &&PlainFile| format!("{}\0{} {}\0", file.path, file.modified, file.digest);
        let files = String::from_iter(group.iter().map(identity));
        let key = key(&["group", below.image, &step.operation.cache_text(), &files]);
        if let Some(image) = self.find_cached(&key).filter(|_| below.may_reuse) {
            return Ok(image);
        }
        if self.is_stopped() {
            return Err(cancelled(step));
        }
        let paths = group.iter().map(|file| Path::new(&file.path));
        let wanted: HashSet<&Path> = paths.flat_map(Path::ancestors).collect();
        let skips = |path: &Path| !wanted.contains(path);
        let mut sources = self.sources(&part.copy, &part.origin)?;
        sources.skips = &skips;
        self.change_files(step, below.image, &format!("{CACHE}:{key}"), |files| {
            let error = |error: String| Diagnostic::error(step.location, error);
            let alone = layer_alone(step, &part.copy, files)?;
            let to = alone.as_ref().unwrap_or(&files.tree);
            sources.copy(to).map_err(error)?;
            let after = sources.fingerprint(&self.builder.digests).map_err(error)?;
            let mut after = after.plain.iter();
            if let Some(file) = group.iter().find(|file| after.next() != Some(file)) {
                return Err(changed(step, &file.path));
            }
            let prepared = files.make_stackable();
            prepared
                .map(|()| true)
                .map_err(|error| failed(step, &error))
        })
    }
}

/// Returns the groups that have files. Large files have their own groups, so that no edit of a small file copies them.
fn groups<'a>(
    files: &'a [PlainFile],
    destination: &str,
) -> impl Iterator<Item = Vec<&'a PlainFile>> + use<'a> {
    // The last layer looks up its destination and the names of `--chown` again, so the groups must not replace these.
    let is_looked_up = |file: &PlainFile| {
        let mut names = destination.split('/').chain(["passwd", "group"]);
        names.any(|name| file.path.rsplit('/').next() == Some(name))
    };
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for file in files.iter().filter(|file| !is_looked_up(file)) {
        let hash = u32::from_str_radix(&Digest::of(file.path.as_bytes()).hex()[..8], 16);
        let is_small = file.bytes < SPLIT_LARGE_BYTES;
        let count = if is_small {
            SPLIT_GROUPS
        } else {
            SPLIT_LARGE_GROUPS
        };
        let group = (is_small, hash.unwrap_or(0) % count);
        groups.entry(group).or_default().push(file);
    }
    groups.into_values()
}
