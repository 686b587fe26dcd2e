//! Finds the root file system in a SIF, the format of Apptainer and Singularity: a header, a table of descriptors, and their data.

use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::fs::FileExt;

use super::squashfs::Source;
use crate::failure::{Failure, Outcome};
use crate::limits::{DESCRIPTION_BYTES, SIF_DESCRIPTORS};

pub(super) const HEADER_BYTES: u64 = 128;
const DESCRIPTOR_BYTES: u64 = 585;
/// Types of descriptors.
const PARTITION: u64 = 0x4004;
const JSON: u64 = 0x4006;
/// The type of the partition that is the root.
const PRIMARY: u64 = 2;
/// The processors, in the order of their numbers, which begin at 1.
const ARCHITECTURES: [&str; 12] = [
    "386", "amd64", "arm", "arm64", "ppc64", "ppc64le", "mips", "mipsle", "mips64", "mips64le",
    "s390x", "riscv64",
];

pub(super) fn is_header(head: &[u8]) -> bool {
    head.get(32..42) == Some(b"SIF_MAGIC\0")
}

pub(super) fn read(file: &File) -> Outcome<Source> {
    let bytes = |offset, count: u64| {
        let mut bytes = vec![0; count as usize];
        file.read_exact_at(&mut bytes, offset)
            .map_err(|error| match error.kind() {
                ErrorKind::UnexpectedEof | ErrorKind::InvalidInput => {
                    Failure::new("the file is truncated").hint("copy it again")
                }
                _ => Failure::new(error.to_string()),
            })?;
        Outcome::Ok(bytes)
    };
    let header = bytes(0, HEADER_BYTES)?;
    let (count, table) = (number(&header[88..96]), number(&header[96..104]));
    if count > SIF_DESCRIPTORS {
        return Err(Failure::new(format!(
            "it has more than {SIF_DESCRIPTORS} descriptors"
        )));
    }
    let processor = String::from_utf8_lossy(&header[45..47])
        .parse::<usize>()
        .ok();
    let (mut source, mut root) = (Source::default(), None);
    source.architecture = processor
        .and_then(|number| ARCHITECTURES.get(number.checked_sub(1)?))
        .map(|name| (*name).to_owned());
    for descriptor in bytes(table, count * DESCRIPTOR_BYTES)?
        .chunks(DESCRIPTOR_BYTES as usize)
        .filter(|descriptor| descriptor[4] != 0)
    {
        let (offset, size) = (number(&descriptor[17..25]), number(&descriptor[25..33]));
        let (name, extra) = descriptor[73..].split_at(128);
        bytes(offset.saturating_add(size).saturating_sub(1), 1)?;
        match number(&descriptor[..4]) {
            PARTITION if number(&extra[4..8]) == PRIMARY => {
                root = Some((offset, number(&extra[..4])))
            }
            PARTITION => source.has_others = true,
            JSON if name.starts_with(b"oci-config.json\0") && size <= DESCRIPTION_BYTES as u64 => {
                source.config = serde_json::from_slice(&bytes(offset, size)?).unwrap_or_default();
            }
            _ => {}
        }
    }
    match root {
        Some((offset, 1)) => Ok(Source { offset, ..source }),
        Some((_, 5 | 6)) => {
            Err(Failure::new("the image is encrypted").hint("build it without encryption"))
        }
        _ => Err(Failure::new("it has no squashfs as its root")
            .hint("build it with `apptainer build`, and not as an OCI-SIF or with ext3")),
    }
}

/// Reads a little-endian number.
fn number(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .rev()
        .fold(0, |number, byte| number << 8 | u64::from(*byte))
}
