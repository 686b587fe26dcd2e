//! Valid layers, including unusual ones.

use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};

use super::*;
use crate::lower;

fn xattr(path: &Path, name: &str) -> Option<Vec<u8>> {
    let mut value = vec![0; 1000];
    let length = rustix::fs::lgetxattr(path, name, &mut value[..]).ok()?;
    value.truncate(length);
    Some(value)
}

fn is_whiteout(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|m| m.file_type().is_char_device() && m.rdev() == 0)
}

fn is_opaque(path: &Path) -> bool {
    xattr(path, lower::opaque()).as_deref() == Some(b"y")
}

#[test]
fn owners_modes_times_and_links_are_kept() {
    let test = TestDir::new();
    let archive = Archive::default()
        .dir("bin/", 0o755)
        .entry(EntryType::Regular, "bin/su", "", 0o4755, b"setuid")
        .hardlink("bin/su2", "bin/su")
        .symlink("sh", "/bin/su")
        .dir("tmp/", 0o1777)
        .entry(EntryType::Fifo, "pipe", "", 0o622, b"");
    let unpacked = test.unpack(archive).unwrap();
    assert_eq!((unpacked.bytes, unpacked.skipped.len()), (6, 0));
    let su = fs::metadata(test.at("bin/su")).unwrap();
    assert_eq!(
        (su.mode() & 0o7777, su.uid(), su.gid(), su.mtime()),
        (0o4755, 7, 8, 1000)
    );
    assert_eq!(fs::metadata(test.at("bin/su2")).unwrap().ino(), su.ino());
    assert_eq!(
        fs::metadata(test.at("bin")).unwrap().mtime(),
        1000,
        "a directory's time is set after its content"
    );
    assert_eq!(
        fs::metadata(test.at("tmp")).unwrap().mode() & 0o7777,
        0o1777
    );
    let link = fs::symlink_metadata(test.at("sh")).unwrap();
    assert_eq!((link.uid(), link.mtime()), (7, 1000));
    assert_eq!(fs::read_link(test.at("sh")).unwrap(), Path::new("/bin/su"));
    let pipe = fs::metadata(test.at("pipe")).unwrap();
    assert_eq!(
        (pipe.file_type().is_fifo(), pipe.mode() & 0o7777),
        (true, 0o622)
    );
}

#[test]
fn compression_is_detected_from_the_content() {
    let plain = Archive::default().file("f", "content").end();
    for blob in [
        plain.clone(),
        gzip(&plain),
        zstd::encode_all(&plain[..], 1).unwrap(),
    ] {
        let test = TestDir::new();
        let unpacked = test.unpack_bytes(&blob, &[]).unwrap();
        assert_eq!(read(test.at("f")), "content");
        assert_eq!(
            unpacked.diff_id,
            Digest::of(&plain),
            "the digest is that of the plain archive"
        );
    }
}

#[test]
fn deletions_become_whiteouts_of_overlayfs() {
    skip::unless_privileged();
    let test = TestDir::new();
    let archive = Archive::default()
        .file("etc/.wh.gone", "")
        .dir("var/", 0o755)
        .file("var/.wh..wh..opq", "")
        .file("var/new", "n")
        .file(".wh..wh.plnk", "");
    let unpacked = test.unpack(archive).unwrap();
    assert!(is_whiteout(&test.at("etc/gone")));
    assert!(is_opaque(&test.at("var")));
    assert_eq!(read(test.at("var/new")), "n");
    assert_eq!(unpacked.skipped[0].path, ".wh..wh.plnk");
    assert!(!test.at("etc/.wh.gone").exists() && !test.at(".wh..wh.plnk").exists());
}

#[test]
fn files_can_be_deleted_and_recreated_in_any_order() {
    skip::unless_privileged();
    let test = TestDir::new();
    let archive = Archive::default()
        .file(".wh.a", "")
        .dir("a/", 0o755)
        .file("a/new", "")
        .dir("b/", 0o755)
        .file("b/new", "")
        .file(".wh.b", "")
        .file("c", "kept")
        .file(".wh.c", "")
        .file(".wh.d", "")
        .file("d/e", "implied");
    test.unpack(archive).unwrap();
    assert!(is_opaque(&test.at("a")) && test.at("a/new").exists());
    assert!(is_opaque(&test.at("b")) && test.at("b/new").exists());
    assert_eq!(read(test.at("c")), "kept");
    assert!(is_opaque(&test.at("d")) && test.at("d/e").exists());
}

#[test]
fn later_entries_replace_earlier_ones() {
    let test = TestDir::new();
    let archive = Archive::default()
        .file("twice", "first")
        .hardlink("other", "twice")
        .file("twice", "second")
        .dir("dir/", 0o700)
        .file("dir/kept", "k")
        .dir("dir/", 0o750)
        .file("tree/deep/file", "")
        .file("tree", "now a file")
        .symlink("link", "/nowhere")
        .dir("link/", 0o755);
    test.unpack(archive).unwrap();
    assert_eq!(
        (read(test.at("twice")), read(test.at("other"))),
        ("second".into(), "first".into())
    );
    assert_eq!(fs::metadata(test.at("dir")).unwrap().mode() & 0o7777, 0o750);
    assert_eq!(read(test.at("dir/kept")), "k");
    assert_eq!(read(test.at("tree")), "now a file");
    assert!(fs::symlink_metadata(test.at("link")).unwrap().is_dir());
}

#[test]
fn unlisted_directories_get_the_metadata_of_lower_layers() {
    skip::unless_temp_holds_layers();
    let below = TestDir::new();
    below
        .unpack(Archive::default().dir("tmp/", 0o1777).dir("a/", 0o711))
        .unwrap();
    let hiding = TestDir::new();
    hiding.unpack(Archive::default().file(".wh.a", "")).unwrap();
    let test = TestDir::new();
    let blob = Archive::default()
        .file("tmp/x", "")
        .file("a/x", "")
        .file("b/c/x", "")
        .end();
    test.unpack_bytes(&blob, &[hiding.root(), below.root()])
        .unwrap();
    let metadata = |path: &str| {
        fs::metadata(test.at(path))
            .map(|m| (m.mode() & 0o7777, m.uid()))
            .unwrap()
    };
    assert_eq!(metadata("tmp"), (0o1777, 7));
    assert_eq!(metadata("a"), (0o755, 0), "a layer in between deleted it");
    assert_eq!(metadata("b/c"), (0o755, 0));
}

#[test]
fn capabilities_can_contain_any_byte() {
    // Version 2, effective, permitted 0x0a. This byte is also a line end.
    let capability = [
        1, 0, 0, 2, 0x0a, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0,
    ];
    let test = TestDir::new();
    let records: [(&str, &[u8]); 4] = [
        ("SCHILY.xattr.security.capability", &capability),
        ("SCHILY.xattr.user.note", b"x\n12 size=999\n"),
        ("SCHILY.xattr.security.selinux", b"label"),
        ("mtime", b"5.5"),
    ];
    let archive = Archive::default().pax(&records).file("caddy", "program");
    test.unpack(archive).unwrap();
    let path = test.at("caddy");
    assert_eq!(xattr(&path, "security.capability").unwrap(), capability);
    assert_eq!(xattr(&path, "user.note").unwrap(), b"x\n12 size=999\n");
    let metadata = fs::metadata(&path).unwrap();
    assert_eq!(
        (metadata.mtime(), metadata.mtime_nsec(), metadata.len()),
        (5, 500_000_000, 7)
    );
}

#[test]
fn long_names_are_read_in_both_formats() {
    let long = format!("{}/{}", "d".repeat(120), "f".repeat(200));
    let test = TestDir::new();
    let archive = Archive::default()
        .entry(
            EntryType::GNULongName,
            "././@LongLink",
            "",
            0,
            format!("{long}\0").as_bytes(),
        )
        .file("cut", "gnu")
        .pax(&[("path", format!("{long}2").as_bytes())])
        .file("cut", "pax")
        .entry(
            EntryType::GNULongLink,
            "././@LongLink",
            "",
            0,
            format!("{long}\0").as_bytes(),
        )
        .hardlink("linked", "cut");
    test.unpack(archive).unwrap();
    assert_eq!(read(test.at(&long)), "gnu");
    assert_eq!(read(test.at(&format!("{long}2"))), "pax");
    assert_eq!(read(test.at("linked")), "gnu");
}

#[test]
fn holes_in_files_are_preserved() {
    let test = TestDir::new();
    let mut header = Header::new_gnu();
    header.as_gnu_mut().unwrap().name[..6].copy_from_slice(b"sparse");
    header.set_entry_type(EntryType::GNUSparse);
    header.set_mode(0o644);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header.set_size(512);
    let gnu = header.as_gnu_mut().unwrap();
    gnu.sparse[0].offset = *b"00010000000\0";
    gnu.sparse[0].numbytes = *b"00000001000\0";
    gnu.realsize = *b"00040000000\0";
    header.set_cksum();
    let mut archive = Archive::default();
    archive.0.extend_from_slice(header.as_bytes());
    let archive =
        archive
            .data(&[7; 512])
            .entry(EntryType::Regular, "zeros", "", 0o644, &vec![0; 1 << 20]);
    test.unpack(archive).unwrap();
    let sparse = fs::metadata(test.at("sparse")).unwrap();
    assert_eq!(
        (sparse.len(), sparse.blocks() * 512 <= 64 << 10),
        (0o40_000_000, true)
    );
    let content = fs::read(test.at("sparse")).unwrap();
    assert_eq!(
        (
            content[0o10_000_000 - 1],
            content[0o10_000_000],
            content[0o10_000_000 + 512]
        ),
        (0, 7, 0)
    );
    let zeros = fs::metadata(test.at("zeros")).unwrap();
    assert_eq!((zeros.len(), zeros.blocks()), (1 << 20, 0));
}
