//! Finds the files without which a dynamically linked program cannot run in a container.
//!
//! orc is linked that way if Cargo does not read `.cargo/config.toml`, as in `cargo install --git`.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{Error, Result, limits};

/// `PT_INTERP` of elf(5).
const SEGMENT_LOADER: usize = 3;

/// Returns the loader of a trusted program, followed by its libraries. A static program has none.
///
/// # Errors
/// The program cannot be read, or its loader fails.
pub fn libraries(program: &Path) -> Result<Vec<PathBuf>> {
    list(program).map_err(Error::file("cannot find the libraries of", program))
}

fn list(program: &Path) -> io::Result<Vec<PathBuf>> {
    let mut header = Vec::new();
    File::open(program)?
        .take(limits::ELF_HEADER_BYTES)
        .read_to_end(&mut header)?;
    let Some(loader) = loader(&header) else {
        return Ok(Vec::new());
    };
    // The loaders of glibc and musl both print `NAME => PATH (ADDRESS)`.
    let output = Command::new(loader).arg("--list").arg(program).output()?;
    if !output.status.success() {
        return Err(io::Error::other(String::from_utf8_lossy(&output.stderr)));
    }
    let text = String::from_utf8_lossy(&output.stdout);
    let paths = text
        .lines()
        .filter_map(|line| Some(line.split_once(" => ")?.1.rsplit_once(" (")?.0))
        .filter(|path| Path::new(path).file_name() != Path::new(loader).file_name());
    Ok(std::iter::once(loader)
        .chain(paths)
        .map(PathBuf::from)
        .collect())
}

/// Reads the loader's path from the beginning of a 64-bit, little-endian ELF file.
#[must_use]
pub fn loader(header: &[u8]) -> Option<&str> {
    let number = |offset: usize, length: usize| {
        let bytes = header.get(offset..)?.get(..length)?;
        Some(
            bytes
                .iter()
                .rfold(0, |sum, byte| sum << 8 | usize::from(*byte)),
        )
    };
    header.strip_prefix(b"\x7fELF\x02\x01")?;
    let (table, size, count) = (number(32, 8)?, number(54, 2)?, number(56, 2)?);
    let mut segments = (0..count).map(|index| table.saturating_add(index * size));
    let segment = segments.find(|at| number(*at, 4) == Some(SEGMENT_LOADER))?;
    let path = header.get(number(segment + 8, 8)?..)?;
    std::ffi::CStr::from_bytes_until_nul(path)
        .ok()?
        .to_str()
        .ok()
}
