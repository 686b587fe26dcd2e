//! Creates a volume from an archive or from the passes of a move. The volume appears only when it is whole and on the disk.

use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use rustix::fs::FallocateFlags;

use super::send::{BLOCK, END, METADATA, NAMES, read_block};
use super::walk::{names_in, walk};
use super::{DATA, INITIAL_MODE, Volume, Volumes, set_mode};
use crate::unpack::tarball::{Entry, Reader};
use crate::unpack::{ExactTree, copy_with_holes, decoder};
use crate::{Error, Result, limits};

/// The new content of a volume. Dropping it removes the files.
pub struct Incoming {
    volumes: Volumes,
    name: String,
    _directory: tempfile::TempDir,
    data: PathBuf,
}

impl Volumes {
    /// Begins to receive the content of a volume.
    ///
    /// # Errors
    /// The name is invalid, or an I/O error.
    pub fn receive(&self, name: &str) -> Result<Incoming> {
        self.dir_of(name)?;
        let directory = self.temporary()?;
        let data = directory.path().join(DATA);
        fs::create_dir(&data).map_err(Error::file("cannot create", &data))?;
        set_mode(&data, INITIAL_MODE)?;
        Ok(Incoming {
            volumes: self.clone(),
            name: name.to_owned(),
            _directory: directory,
            data,
        })
    }
}

impl Incoming {
    /// Unpacks a tar archive, which may be compressed.
    ///
    /// # Errors
    /// The archive is invalid or incomplete, or an I/O error.
    pub fn unpack(&self, archive: impl Read) -> Result<()> {
        let mut reader = Reader::for_volume(
            decoder(BufReader::new(archive)).map_err(Error::io("cannot read the archive"))?,
        );
        let mut tree = ExactTree::open(&self.data)?;
        while let Some(entry) = reader.next()? {
            tree.create(&entry, &mut reader.data())?;
        }
        // The checksum of a compressed archive is at its end.
        reader.drain()?;
        tree.finish()
    }

    /// Applies a pass of a [`super::Sender`], and verifies the result. Returns whether it was the last one.
    ///
    /// # Errors
    /// The pass is incomplete, the files differ from those of the sender, or an I/O error.
    pub fn apply_pass(&self, archive: impl Read) -> Result<bool> {
        let (mut reader, mut tree) = (Reader::for_volume(archive), ExactTree::open(&self.data)?);
        let mut content = blake3::Hasher::new();
        let expected = loop {
            let entry = reader
                .next()?
                .ok_or_else(|| Error::malformed("archive", "it ends within a pass"))?;
            if entry.kind.as_byte() == END {
                break entry.link;
            }
            apply_entry(&mut tree, &entry, &mut reader.data(), &mut content)?;
        };
        tree.finish()?;
        let mut found = content.finalize().to_string();
        let is_last = expected.len() > found.len();
        if is_last {
            let digest = File::open(&self.data).and_then(|top| walk(top.into(), &mut |_| Ok(())));
            found += &digest
                .map_err(Error::io("cannot verify the copy"))?
                .to_hex();
        }
        match found.as_bytes() == expected {
            true => Ok(is_last),
            false => Err(Error::io("cannot verify the copy")(io::Error::other(
                "it differs from the original",
            ))),
        }
    }

    /// Makes this the content of the volume. Its previous files go to the trash.
    ///
    /// # Errors
    /// The volume has files and `replace` is not set, or an I/O error.
    pub fn commit(self, last_move: u64, replace: bool) -> Result<()> {
        let mut volume = self.volumes.create(&self.name, &Default::default())?;
        let (directory, previous) = (self.volumes.dir_of(&self.name)?, volume.clone());
        volume.last_move = volume.last_move.max(last_move);
        // An archive has other data, while a moved volume inherits its id.
        volume.id = (last_move == 0).then(super::identity::new_id).transpose()?;
        let write = |volume: &Volume| {
            if !replace && previous.has_files() {
                return Err(io::ErrorKind::DirectoryNotEmpty.into());
            }
            self.volumes
                .replace_files(&previous, &self.data, Default::default())?;
            host_ops::file::replace(
                &directory.join(super::METADATA),
                &serde_json::to_vec(volume)?,
            )?;
            host_ops::file::sync_parent(&directory)
        };
        write(&volume).map_err(Error::file("cannot replace", &volume.path))
    }
}

/// Applies an entry of a pass. Reads the written content again, and adds it to the digest.
fn apply_entry(
    tree: &mut ExactTree,
    entry: &Entry,
    data: &mut dyn Read,
    content: &mut blake3::Hasher,
) -> Result<()> {
    let failed = |error: io::Error| {
        Error::file(
            "cannot write",
            std::ffi::OsStr::from_bytes(&entry.path).as_ref(),
        )(error)
    };
    let number = || {
        String::from_utf8_lossy(&entry.link)
            .parse::<u64>()
            .map_err(|error| Error::malformed("archive", error))
    };
    let mut bytes = Vec::new();
    let (start, length) = match entry.kind.as_byte() {
        NAMES => {
            data.take(limits::LISTING_BYTES)
                .read_to_end(&mut bytes)
                .map_err(failed)?;
            let kept: Vec<_> = bytes
                .split(|byte| *byte == 0)
                .filter(|name| !name.is_empty())
                .collect();
            let directory = tree.existing(entry, true).map_err(failed)?;
            let mut others = names_in(&directory).map_err(failed)?;
            others.retain(|name| kept.binary_search(&name.as_bytes()).is_err());
            return tree.remove(entry, &directory.into(), &others);
        }
        METADATA => {
            let file = tree.existing(entry, false).map_err(failed)?;
            file.set_len(number()?).map_err(failed)?;
            return tree.set_metadata(entry, &file);
        }
        BLOCK => {
            let offset = number()?;
            bytes.reserve(limits::MOVE_BLOCK_BYTES as usize);
            data.take(limits::MOVE_BLOCK_BYTES)
                .read_to_end(&mut bytes)
                .map_err(failed)?;
            tree.existing(entry, false)
                .and_then(|file| write_block(&file, offset, &bytes))
                .map_err(failed)?;
            (offset, bytes.len() as u64)
        }
        _ => tree.create(entry, data).map(|()| (0, entry.size))?,
    };
    if length > 0 {
        let file = tree.existing(entry, false).map_err(failed)?;
        content.update(
            read_block(&file, start, start.saturating_add(length), &mut bytes).map_err(failed)?,
        );
    }
    Ok(())
}

fn write_block(file: &File, offset: u64, mut bytes: &[u8]) -> io::Result<()> {
    let (length, punch) = (
        bytes.len() as u64,
        FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
    );
    let has_holes = || bytes.chunks(4096).any(|page| *page == [0; 4096]);
    match offset >= file.metadata()?.len()
        || has_holes() && rustix::fs::fallocate(file, punch, offset, length).is_ok()
    {
        true => copy_with_holes(&mut bytes, file, offset, length),
        false => file.write_all_at(bytes, offset),
    }
}
