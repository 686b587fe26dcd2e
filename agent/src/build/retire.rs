//! Frees the build cache without a user: the steps of old releases, and all of it on a disk that fills up.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use super::{Build, Builder, locked, write_record};

impl Build {
    /// Records the cached steps that have led to an image.
    pub(super) fn remember_steps(&self, image: &str) {
        if let Some(hex) = image.strip_prefix("sha256:") {
            let names = [
                locked(&self.used).join("\n"),
                locked(&self.added).join("\n"),
            ];
            write_record(&self.builder.steps().join(hex), names.join("\n").as_bytes());
        }
    }
}

impl Builder {
    fn steps(&self) -> PathBuf {
        self.directory.join("results")
    }

    /// Removes images, and the steps that no other image has come from. Returns false and removes
    /// nothing while a build runs, because that may use them. Blocking.
    pub(crate) fn retire(&self, images: &BTreeMap<String, images::Entry>) -> images::Result<bool> {
        let Ok(_idle) = self.is_idle.try_write() else {
            return Ok(false);
        };
        let (mut own, mut others, mut records) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
        for file in std::fs::read_dir(self.steps())
            .into_iter()
            .flatten()
            .flatten()
        {
            let id = format!("sha256:{}", file.file_name().display());
            let text = std::fs::read_to_string(file.path()).unwrap_or_default();
            let steps = text.lines().map(str::to_owned);
            match (images.contains_key(&id), self.images.id_of(&id)) {
                (false, Some(_)) => others.extend(steps),
                (is_retired, _) => {
                    own.extend(steps.filter(|_| is_retired));
                    records.push(file.path());
                }
            }
        }
        self.images.release(images, &(&own - &others))?;
        // A record that stays is removed next time.
        records
            .iter()
            .for_each(|path| drop(std::fs::remove_file(path)));
        Ok(true)
    }

    /// Removes the whole cache, unless a build runs. Blocking.
    pub(crate) fn drop_cache(&self) -> images::Result<()> {
        let Ok(_idle) = self.is_idle.try_write() else {
            return Ok(());
        };
        self.received.trim(0);
        self.trim(0).map(drop)
    }
}
