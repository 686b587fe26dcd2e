//! Damaged archives. Whatever their reader makes of them, it writes nothing outside of its directory.

use std::fs;

use super::*;
use crate::volume::{Sender, Volumes};

/// Returns an archive with each kind of entry. Its links lead to the parent of the directory that it is unpacked in.
fn every_kind() -> Vec<u8> {
    let mut tar = tar::Builder::new(Vec::new());
    let extended = [("SCHILY.xattr.user.a", &b"b"[..]), ("mtime", b"1.5")];
    tar.append_pax_extensions(extended).unwrap();
    for (kind, path, link) in [
        (EntryType::Directory, "d", ""),
        (EntryType::Regular, "d/file", ""),
        (EntryType::Link, "d/same", "d/file"),
        (EntryType::Symlink, "up", "../../../.."),
        (EntryType::Fifo, "d/pipe", ""),
        (EntryType::Regular, "d/.wh.gone", ""),
        (EntryType::Regular, &"long/".repeat(30), ""),
        (EntryType::Regular, "uq/escaped", ""),
    ] {
        let mut header = Header::new_gnu();
        let content = if path == "d/file" { &b"text"[..] } else { b"" };
        header.set_entry_type(kind);
        header.set_size(content.len() as u64);
        header.set_mode(0o755);
        header.set_link_name_literal(link).unwrap();
        tar.append_data(&mut header, path.trim_end_matches('/'), content)
            .unwrap();
    }
    tar.into_inner().unwrap()
}

/// Corrects the checksums of headers, which would refuse nearly each change.
fn with_checksums(input: &[u8]) -> Vec<u8> {
    let mut archive = input.to_vec();
    for block in archive.as_chunks_mut::<512>().0 {
        if block[257..].starts_with(b"ustar") {
            let mut header = Header::from_byte_slice(block).clone();
            header.set_cksum();
            block.copy_from_slice(header.as_bytes());
        }
    }
    archive
}

/// Lets `read` work in a deep directory, and checks that its parents have nothing else afterwards.
fn stays_inside(samples: &[Vec<u8>], read: impl Fn(&Path, &[u8]) -> Result<()>) {
    skip::unless_root();
    let mut accepted = 0;
    crate::fuzz::bytes(samples, |input| {
        let top = tempfile::tempdir().unwrap();
        let inner = top.path().join("a/b/c/d");
        fs::create_dir_all(&inner).unwrap();
        accepted += usize::from(read(&inner, &with_checksums(input)).is_ok());
        for parent in inner.ancestors().skip(1).take(4) {
            assert_eq!(fs::read_dir(parent).unwrap().count(), 1);
        }
    });
    assert!(accepted > 0, "the samples are valid");
}

#[test]
fn fuzz_layers_stay_in_their_directory() {
    skip::unless_temp_holds_layers();
    let plain = every_kind();
    stays_inside(&[gzip(&plain), zstd(&plain), plain], |into, input| {
        crate::unpack::unpack(&Digest::of(b""), input, &|| input.len() as u64, &[], into).map(drop)
    });
}

#[test]
fn fuzz_volumes_stay_in_their_directory() {
    let (source, mut sender) = (tempfile::tempdir().unwrap(), Sender::default());
    let mut passes = Vec::new();
    for (is_last, name) in [(false, "first"), (true, "second")] {
        let _ = fs::remove_file(source.path().join("first"));
        fs::write(source.path().join(name), name).unwrap();
        fs::write(source.path().join("changed"), name).unwrap();
        sender
            .send_pass(source.path(), is_last, &mut passes)
            .unwrap();
    }
    stays_inside(&[every_kind(), passes], |data, mut input| {
        let volumes = Volumes::open(data)?;
        let unpacked = volumes.receive("imported")?.unpack(input);
        let moved = volumes.receive("moved")?;
        while moved.apply_pass(&mut input).is_ok_and(|is_last| !is_last) {}
        unpacked
    });
}

#[test]
fn fuzz_loaded_images_stay_in_their_store() {
    let (docker, _) = super::archives::docker_archive();
    let (source, mut both) = (TestStore::new(), Vec::new());
    source.store.load(&docker[..]).unwrap();
    source.store.save(&["app:1".to_owned()], &mut both).unwrap();
    stays_inside(&[docker, both], |data, input| {
        ImageStore::open(data)?.load(input).map(drop)
    });
}
