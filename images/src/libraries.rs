//! Finds the files without which a dynamically linked program cannot run in a container.
//!
//! orc is linked that way if Cargo does not read `.cargo/config.toml`, as in `cargo install --git`.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{Error, Result, limits};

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
    let Some(loader) = host_ops::elf::loader(&header) else {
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
