//! Damaged single-file images.

use std::io::Cursor;

use backhand::compression::{CompressionAction, Compressor};
use backhand::kind::Kind;
use backhand::{BackhandError, FilesystemCompressor, FilesystemWriter, NodeHeader, SuperBlock};

use super::*;

/// Makes the writer store its tables as they are, so that a changed byte changes one field.
struct Uncompressed;

impl CompressionAction for Uncompressed {
    type Error = BackhandError;
    type Compressor = Compressor;
    type FilesystemCompressor = FilesystemCompressor;
    type SuperBlock = SuperBlock;

    fn decompress(&self, _: &[u8], _: &mut Vec<u8>, _: Compressor) -> Result<(), BackhandError> {
        Err(BackhandError::CorruptedOrInvalidSquashfs)
    }

    fn compress(
        &self,
        bytes: &[u8],
        _: FilesystemCompressor,
        _: u32,
    ) -> Result<Vec<u8>, BackhandError> {
        Ok(vec![0; bytes.len() + 1])
    }
}

/// Returns a small squashfs, and a SIF with the same one as its root.
fn samples() -> [Vec<u8>; 2] {
    let (mut writer, header) = (FilesystemWriter::default(), NodeHeader::new(0o755, 0, 0, 0));
    writer.set_no_padding();
    writer.set_kind(Kind::new_v4(&Uncompressed));
    writer.push_dir("bin", header).unwrap();
    writer
        .push_file(&b"#!/bin/sh"[..], "bin/run", header)
        .unwrap();
    writer.push_symlink("bin/run", "run", header).unwrap();
    let mut squashfs = Cursor::new(Vec::new());
    writer.write(&mut squashfs).unwrap();
    let squashfs = squashfs.into_inner();
    let mut sif = vec![0; 128 + 585];
    let mut put = |at: usize, bytes: &[u8]| sif[at..][..bytes.len()].copy_from_slice(bytes);
    put(32, b"SIF_MAGIC");
    // One descriptor, after the header: a partition that is used, with its place and size, and the root as a squashfs.
    put(88, &[1, 0, 0, 0, 0, 0, 0, 0, 128]);
    put(128, &[4, 0x40, 0, 0, 1]);
    put(128 + 17, &713_u64.to_le_bytes());
    put(128 + 25, &(squashfs.len() as u64).to_le_bytes());
    put(128 + 201, &[1, 0, 0, 0, 2]);
    [[sif, squashfs.clone()].concat(), squashfs]
}

#[test]
fn fuzz_single_files_become_whole_archives_or_are_refused() {
    let mut converted = 0;
    crate::fuzz::bytes(&samples(), |input| {
        let file = spool(input).unwrap();
        let source = match sif::is_header(input) {
            true => sif::read(&file),
            false => Ok(squashfs::Source::default()),
        };
        let mut archive = Vec::new();
        if source.is_ok_and(|source| source.write_archive(&file, None, &mut archive).is_ok()) {
            let mut archive = tar::Archive::new(&archive[..]);
            assert_eq!(archive.entries().unwrap().flatten().count(), 3);
            converted += 1;
        }
    });
    assert!(converted > 0, "the samples are valid");
}

#[test]
fn a_table_at_the_highest_position_is_refused() {
    const FRAGMENT_TABLE: usize = 80;
    let [mut sif, squashfs] = samples();
    let start = sif.len() - squashfs.len();
    // The place of the table's first block is stored where the header points.
    let field = sif[start + FRAGMENT_TABLE..][..8].try_into().unwrap();
    sif[start + u64::from_le_bytes(field) as usize..][..8].fill(0xff);
    let file = spool(&sif[..]).unwrap();
    let source = sif::read(&file).unwrap();
    assert!(source.write_archive(&file, None, &mut Vec::new()).is_err());
}
