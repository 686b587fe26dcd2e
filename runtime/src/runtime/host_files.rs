//! Injected files that begin with a file of the host, such as `/etc/resolv.conf`. A laptop changes that with each network.

use std::borrow::Cow;
use std::fs;
use std::io::{self, Read};
use std::path::Path;

use super::create::rewrite;
use crate::config::{ContainerConfig, InjectedFile};
use crate::container_dirs::ContainerDirs;
use crate::error::{Error, Result};
use crate::limits::HOST_FILE_BYTES;

/// The extension of the copy that shows which part of an injected file came from the host.
const COPY: &str = "host";

/// Returns the complete content of an injected file.
pub(super) fn content(file: &InjectedFile) -> Result<Cow<'_, [u8]>> {
    Ok(match of_host(file)? {
        Some(first) => Cow::Owned([&first[..], &file.content].concat()),
        None => Cow::Borrowed(&file.content),
    })
}

/// Records the host's part of a new file at `path`.
pub(super) fn remember(path: &Path, file: &InjectedFile) -> Result<()> {
    let copy = path.with_extension(COPY);
    let Some(first) = of_host(file)? else {
        return Ok(());
    };
    fs::write(&copy, first).map_err(Error::file("cannot write", &copy))
}

/// Replaces the host's part of each file with what the host has now, unless the container has edited that part.
pub(super) fn renew(directories: &ContainerDirs, config: &ContainerConfig) -> Result<()> {
    for (index, file) in config.files.iter().enumerate() {
        let path = directories.injected(index, file);
        let Some(new) = of_host(file)? else { continue };
        let old = fs::read(path.with_extension(COPY)).ok();
        let Some(old) = old.filter(|old| *old != new) else {
            continue;
        };
        let mut all = Vec::new();
        let read =
            fs::File::open(&path).and_then(|file| file.take(HOST_FILE_BYTES).read_to_end(&mut all));
        let is_whole = read.is_ok_and(|size| (size as u64) < HOST_FILE_BYTES);
        if let Some(rest) = all.strip_prefix(&old[..]).filter(|_| is_whole) {
            rewrite(&path, &[&new[..], rest].concat())?;
            remember(&path, file)?;
        }
    }
    Ok(())
}

fn of_host(file: &InjectedFile) -> Result<Option<Vec<u8>>> {
    let Some(path) = &file.begins_with else {
        return Ok(None);
    };
    let mut all = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        read => read.map_err(Error::file("cannot read", path))?,
    };
    if !file.host_lines.is_empty() {
        let is_wanted = |line: &&[u8]| {
            file.host_lines
                .iter()
                .any(|word| line.starts_with(word.as_bytes()))
        };
        let lines = all.split_inclusive(|byte| *byte == b'\n');
        all = lines.filter(is_wanted).flatten().copied().collect();
    }
    if all.last().is_some_and(|last| *last != b'\n') {
        all.push(b'\n');
    }
    Ok(Some(all))
}
