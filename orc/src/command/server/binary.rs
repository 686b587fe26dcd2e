//! Chooses the binary for each host.

use std::path::{Path, PathBuf};

use client::failure::{Context, Failure, Outcome};

use super::VERSION;
use super::host::Host;
use crate::limits::SERVER_BINARY_BYTES;

pub(super) struct Binary {
    pub(super) bytes: Vec<u8>,
    pub(super) checksum: String,
    /// As `uname -m` prints it.
    architecture: &'static str,
}

pub(super) struct Binaries(Vec<Binary>);

impl Binaries {
    /// Reads the files, or else this program if it can run on a server.
    pub(super) fn of_orc(files: &[PathBuf]) -> Outcome<Self> {
        if files.is_empty() {
            let own = std::env::current_exe()
                .ok()
                .and_then(|path| read_static(&path).ok());
            return Ok(Self(Vec::from_iter(own)));
        }
        let binaries = files
            .iter()
            .map(|path| read_static(path))
            .collect::<Outcome<_>>();
        binaries
            .map(Self)
            .map_err(|failure| failure.hint("use `bin/orc` from a release archive"))
    }

    pub(super) fn read(files: &[PathBuf]) -> Outcome<Self> {
        files
            .iter()
            .map(|path| read(path))
            .collect::<Outcome<_>>()
            .map(Self)
    }

    pub(super) fn add(&mut self, binary: Binary) {
        self.0.push(binary);
    }

    pub(super) fn find(&self, host: &Host) -> Option<&Binary> {
        let mut binaries = self.0.iter();
        binaries.find(|binary| binary.architecture == host.fact("architecture"))
    }

    /// Returns the binary of orc for a host.
    pub(super) fn for_host(&self, host: &Host) -> Outcome<&Binary> {
        let architecture = host.fact("architecture");
        self.find(host).ok_or_else(|| {
            Failure::new(format!("{} needs a static Linux binary for {architecture}", host.name())).hint(format!(
                "unpack the archive of orc {VERSION} for that architecture, and pass its `bin/orc` with `--binary`"
            ))
        })
    }
}

fn read(path: &Path) -> Outcome<Binary> {
    let doing = format!("cannot use `{}`", path.display());
    let bytes = host_ops::file::read_regular(path, SERVER_BINARY_BYTES).doing(|| doing.clone())?;
    Binary::new(bytes).map_err(|failure| failure.while_doing(&doing))
}

fn read_static(path: &Path) -> Outcome<Binary> {
    let binary = read(path)?;
    match host_ops::elf::loader(&binary.bytes) {
        None => Ok(binary),
        Some(_) => Err(Failure::new(format!(
            "cannot use `{}`: it is not a static binary",
            path.display()
        ))),
    }
}

impl Binary {
    pub(super) fn new(bytes: Vec<u8>) -> Outcome<Self> {
        let architecture = architecture_of(&bytes)
            .ok_or_else(|| Failure::new("it is not a Linux binary for x86_64 or aarch64"))?;
        Ok(Self {
            checksum: client::api::hex::sha256(&bytes),
            bytes,
            architecture,
        })
    }
}

/// Reads the field `e_machine` of a 64-bit, little-endian ELF file.
fn architecture_of(bytes: &[u8]) -> Option<&'static str> {
    match bytes.strip_prefix(b"\x7fELF\x02\x01")?.get(12..14)? {
        [62, 0] => Some("x86_64"),
        [183, 0] => Some("aarch64"),
        _ => None,
    }
}
