//! Creates volumes with the content of an archive.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;
use std::time::SystemTime;

use super::{DATA, Volume, Volumes};
use crate::unpack::unpack_over;
use crate::{Error, Result};

impl Volumes {
    /// Creates a volume from a tar archive. The volume appears only with its whole content. If it exists already, it
    /// keeps its content.
    ///
    /// # Errors
    /// The name or the archive is invalid, or an I/O error.
    pub fn unpack(&self, name: &str, archive: impl Read) -> Result<Volume> {
        let dir = self.dir_of(name)?;
        let new = self.temporary()?;
        let data = new.path().join(DATA);
        let into = fs::create_dir(&data).and_then(|()| File::open(&data));
        let into = into.map_err(Error::file("cannot create", &data))?;
        unpack_over(
            archive,
            (into.into(), None),
            &data,
            None,
            Default::default(),
            false,
        )?;
        touch_and_sync(&data, SystemTime::now()).map_err(Error::file("cannot write", &data))?;
        match fs::rename(new.path(), &dir) {
            Err(error) if !dir.exists() => Err(Error::file("cannot create", &dir)(error)),
            _ => self.create(name, &BTreeMap::new()),
        }
    }
}

/// Gives all files a new time, as a checkout does: web servers and caches recognise changes by it.
fn touch_and_sync(path: &Path, now: SystemTime) -> io::Result<()> {
    let kind = fs::symlink_metadata(path)?.file_type();
    if kind.is_dir() {
        for entry in fs::read_dir(path)? {
            touch_and_sync(&entry?.path(), now)?;
        }
    } else if !kind.is_file() {
        return Ok(());
    }
    let file = File::open(path)?;
    file.set_modified(now)?;
    file.sync_all()
}
