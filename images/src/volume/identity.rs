//! Gives volumes and directories an id, which tells them from later ones with the same name.
//!
//! An id begins with the time at which the data was created, in hexadecimal milliseconds, and a dash.

use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::time::UNIX_EPOCH;

use super::{METADATA, Volume, Volumes};
use crate::{Error, Result};

/// Returns an id for data that is created now.
pub(super) fn new_id() -> Result<String> {
    let random =
        host_ops::random::bytes().map_err(Error::io("cannot create the id of a volume"))?;
    let number = u64::from_le_bytes(random);
    Ok(format!("{:x}-{number:016x}", crate::now_ms()))
}

/// Returns an id that changes if a directory is deleted and created again, or `None` if its file system does not
/// record when that was.
#[must_use]
pub fn directory_id(directory: &Metadata) -> Option<String> {
    let age = directory.created().ok()?.duration_since(UNIX_EPOCH).ok()?;
    let (ms, nanos) = (age.as_millis(), age.subsec_nanos());
    Some(format!("{ms:x}-{nanos:08x}{:x}", directory.ino()))
}

impl Volumes {
    /// Returns a volume with its id, or `None` if it does not exist. A volume that has come from another node gets
    /// `inherited_id`, and one from a release without ids gets a new one.
    ///
    /// # Errors
    /// An I/O error.
    pub fn identify(&self, name: &str, inherited_id: Option<&str>) -> Result<Option<Volume>> {
        let Some(mut volume) = self.get(name)? else {
            return Ok(None);
        };
        let data = match volume.path.metadata() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            data => data.map_err(Error::file("cannot read", &volume.path))?,
        };
        if volume.id.is_none() {
            let inherited = inherited_id.filter(|_| volume.last_move != 0);
            // Two callers may get here at once, so both must choose the same id.
            let adopted = || directory_id(&data).unwrap_or_else(|| format!("0-{:x}", data.ino()));
            volume.id = Some(inherited.map_or_else(adopted, str::to_owned));
            self.write_metadata(&volume)?;
        }
        Ok(Some(volume))
    }

    /// Changes the id of a volume, if that exists.
    pub(super) fn set_id(&self, name: &str, id: Option<&str>) -> Result<()> {
        let Some(volume) = self.get(name)? else {
            return Ok(());
        };
        let id = id.map(str::to_owned);
        self.write_metadata(&Volume { id, ..volume })
    }

    fn write_metadata(&self, volume: &Volume) -> Result<()> {
        let file = self.dir_of(&volume.name)?.join(METADATA);
        let write = || host_ops::file::replace(&file, &serde_json::to_vec(volume)?);
        write().map_err(Error::file("cannot write", &file))
    }
}
