//! Hostile layers: they try to write outside of their directory, to fill the disk, or to be read in two ways.
//! [`TestDir::unpack`] checks that nothing outside of the layer's directory has changed.

use super::*;
use crate::limits;

/// Asserts that the layer is rejected, and that the error contains the entry and the reason.
fn assert_rejected(archive: Archive, path: &str, reason: &str) {
    let test = TestDir::new();
    match test.unpack(archive) {
        Err(Error::Hostile { rejected, .. }) => {
            let found = rejected.iter().find(|entry| entry.path == path);
            let found = found.unwrap_or_else(|| panic!("`{path}` is not among {rejected:?}"));
            assert!(found.reason.contains(reason), "{found:?}");
        }
        other => panic!("{path}: {other:?}"),
    }
}

/// Asserts that the archive as a whole is invalid.
fn assert_malformed(blob: &[u8], reason: &str) {
    let test = TestDir::new();
    let error = test.unpack_bytes(blob, &[]).unwrap_err().to_string();
    assert!(error.contains(reason), "{error}");
}

#[test]
fn paths_with_dot_dot_are_rejected() {
    assert_rejected(
        Archive::default().file("../secret", "x"),
        "../secret",
        "`..`",
    );
    assert_rejected(
        Archive::default().file("a/../../secret", "x"),
        "a/../../secret",
        "`..`",
    );
    assert_rejected(Archive::default().dir("..", 0o777), "..", "`..`");
    assert_rejected(
        Archive::default().file("../.wh.secret", ""),
        "../.wh.secret",
        "`..`",
    );
    assert_rejected(Archive::default().file("..", "x"), "..", "`..`");
    assert_rejected(
        Archive::default().file("d/.wh...", ""),
        "d/.wh...",
        "invalid path",
    );
    assert_rejected(
        Archive::default()
            .pax(&[("path", b"../secret")])
            .file("x", "x"),
        "../secret",
        "`..`",
    );
    assert_rejected(
        Archive::default().pax(&[("path", b"a\0b")]).file("x", "x"),
        "a\\x00b",
        "zero byte",
    );
}

#[test]
fn absolute_paths_are_relative_to_the_layer() {
    let test = TestDir::new();
    let secret = test.dir.path().join("secret").display().to_string();
    test.unpack(Archive::default().file(&secret, "inside"))
        .unwrap();
    assert_eq!(read(test.at(secret.trim_start_matches('/'))), "inside");
}

#[test]
fn symbolic_links_cannot_redirect_writes() {
    // A link to a file is replaced by the new file.
    let test = TestDir::new();
    test.unpack(
        Archive::default()
            .symlink("l", "../secret")
            .file("l", "inside"),
    )
    .unwrap();
    assert_eq!(read(test.at("l")), "inside");
    // Links to a directory are followed inside the layer.
    for target in ["..", "../..", "/", "/proc/self/root", "/proc/self/cwd/.."] {
        let test = TestDir::new();
        let result = test.unpack(
            Archive::default()
                .symlink("up", target)
                .file("up/secret", "inside"),
        );
        if let Err(error) = result {
            assert!(matches!(error, Error::Hostile { .. }), "{target}: {error}");
        }
    }
    assert_rejected(
        Archive::default()
            .symlink("up", "/nowhere")
            .file("up/x", ""),
        "up/x",
        "`up` is not a directory",
    );
    assert_rejected(
        Archive::default()
            .symlink("a", "b")
            .symlink("b", "a")
            .file("a/x", ""),
        "a/x",
        "symbolic link",
    );
    assert_rejected(
        Archive::default().file("f", "").file("f/x", ""),
        "f/x",
        "`f` is not a directory",
    );
}

#[test]
fn symbolic_links_cannot_redirect_mode_changes() {
    let test = TestDir::new();
    let secret = test.dir.path().join("secret");
    let before = fs::metadata(&secret).unwrap().permissions();
    let target = secret.display().to_string();
    let archive = Archive::default()
        .symlink("l", &target)
        .dir("l/", 0o7777)
        .symlink("m", &target);
    test.unpack(archive).unwrap();
    assert_eq!(fs::metadata(&secret).unwrap().permissions(), before);
}

#[test]
fn hard_links_cannot_leave_the_layer() {
    skip::unless_temp_holds_layers();
    assert_rejected(
        Archive::default().hardlink("l", "/etc/passwd"),
        "l",
        "not in the layer",
    );
    assert_rejected(Archive::default().hardlink("l", "../secret"), "l", "`..`");
    assert_rejected(
        Archive::default()
            .symlink("up", "..")
            .hardlink("l", "up/secret"),
        "l",
        "not in the layer",
    );
    assert_rejected(
        Archive::default()
            .symlink("p", "/proc/self/root/etc")
            .hardlink("l", "p/passwd"),
        "l",
        "not in the layer",
    );
    assert_rejected(
        Archive::default().dir("d", 0o755).hardlink("l", "d"),
        "l",
        "not in the layer",
    );
    assert_rejected(Archive::default().hardlink("l", "l"), "l", "itself");
    assert_rejected(
        Archive::default().file(".wh.w", "").hardlink("l", "w"),
        "l",
        "not in the layer",
    );
    // A hard link to a symbolic link creates another symbolic link.
    let test = TestDir::new();
    test.unpack(
        Archive::default()
            .symlink("s", "/etc/passwd")
            .hardlink("l", "s"),
    )
    .unwrap();
    assert!(fs::symlink_metadata(test.at("l")).unwrap().is_symlink());
}

#[test]
fn devices_are_skipped() {
    let test = TestDir::new();
    let archive = Archive::default()
        .entry(EntryType::Char, "dev/mem", "", 0o666, b"")
        .entry(EntryType::Block, "sda", "", 0o666, b"")
        .file("ok", "");
    let unpacked = test.unpack(archive).unwrap();
    let skipped: Vec<&str> = unpacked
        .skipped
        .iter()
        .map(|entry| entry.path.as_str())
        .collect();
    assert_eq!(skipped, ["dev/mem", "sda"]);
    assert!(!test.at("dev/mem").exists() && !test.at("sda").exists() && test.at("ok").exists());
}

#[test]
fn layers_cannot_set_attributes_of_overlayfs() {
    let redirect: [(&str, &[u8]); 1] = [("SCHILY.xattr.trusted.overlay.redirect", b"/etc")];
    assert_rejected(
        Archive::default().pax(&redirect).dir("d", 0o755),
        "d",
        "trusted.overlay.redirect",
    );
    // Rootless builders have left such attributes in legitimate images.
    let test = TestDir::new();
    let attributes: [(&str, &[u8]); 4] = [
        ("SCHILY.xattr.user.overlay.impure", b"y"),
        ("SCHILY.xattr.user.overlay.opaque", b"y"),
        ("SCHILY.xattr.user.overlay.metacopy", b"y"),
        ("SCHILY.xattr.user.note", b"y"),
    ];
    let archive = Archive::default().pax(&attributes).dir("d", 0o755);
    test.unpack(archive.pax(&attributes).file("f", "")).unwrap();
    for path in ["d", "f"] {
        let file = fs::File::open(test.at(path)).unwrap();
        let found = crate::xattr::read(file, |name| name.starts_with(b"user.")).unwrap();
        assert_eq!(found, [(b"user.note".to_vec(), b"y".to_vec())], "{path}");
    }
}

#[test]
fn rejected_entries_are_listed_up_to_a_limit() {
    let mut archive = Archive::default();
    for number in 0..limits::REJECTED_SHOWN + 5 {
        archive = archive.file(&format!("../{number}"), "");
    }
    let error = TestDir::new().unpack(archive).unwrap_err().to_string();
    assert!(
        error.contains("`../0`: the path contains `..`; `../1`:") && error.ends_with("and 5 more"),
        "{error}"
    );
}

/// Returns a compressed layer with a file that is too large for its ratio. The file repeats 4 KiB that begin with `first`.
fn large_layer(first: u8) -> Vec<u8> {
    let mut megabyte = vec![0; 1 << 20];
    megabyte
        .iter_mut()
        .step_by(4096)
        .for_each(|byte| *byte = first);
    let size = (limits::LAYER_RATIO_FROM as usize >> 20) + 2;
    let start = Archive::default()
        .header(EntryType::Regular, "large", "", 0o644, (size as u64) << 20)
        .0;
    let mut encoder = zstd::Encoder::new(Vec::new(), 1).unwrap();
    encoder.write_all(&start).unwrap();
    (0..size).for_each(|_| encoder.write_all(&megabyte).unwrap());
    encoder.write_all(&Archive::default().end()).unwrap();
    encoder.finish().unwrap()
}

#[test]
fn zeros_are_accepted_because_they_take_no_space() {
    let test = TestDir::new();
    test.unpack_bytes(&large_layer(0), &[]).unwrap();
    let file = fs::metadata(test.at("large")).unwrap();
    assert!(file.len() > limits::LAYER_RATIO_FROM);
    assert!(std::os::unix::fs::MetadataExt::blocks(&file) < 100);
}

#[test]
fn decompression_bombs_are_rejected() {
    assert_malformed(&large_layer(1), "compression ratio");
    // Large sizes in headers do not allocate memory.
    assert_malformed(
        &Archive::default()
            .header(EntryType::Regular, "f", "", 0o644, u64::MAX / 2)
            .end(),
        "size of the layer",
    );
    assert_malformed(
        &Archive::default()
            .header(EntryType::GNULongName, "n", "", 0, 8 << 30)
            .end(),
        "headers of one entry",
    );
    assert_malformed(
        &Archive::default()
            .header(EntryType::XHeader, "x", "", 0, 8 << 30)
            .end(),
        "headers of one entry",
    );
    let value = vec![b'x'; limits::XATTR_BYTES + 1];
    assert_malformed(
        &Archive::default()
            .pax(&[("SCHILY.xattr.user.x", &value)])
            .file("f", "")
            .end(),
        "attributes",
    );
    let deep = "d/".repeat(2000);
    assert_rejected(
        Archive::default()
            .pax(&[("path", deep.as_bytes())])
            .file("x", ""),
        &deep[..200],
        "too deep",
    );
}

/// CVE-2025-62518: the size in the pax header determines where the next entry starts. A reader that uses the other
/// size finds entries that are hidden in the content of the file.
#[test]
fn ambiguous_archives_are_rejected() {
    let hidden = Archive::default().file("hidden", "evil").0;
    let test = TestDir::new();
    let size = hidden.len().to_string();
    let archive = Archive::default().pax(&[("size", size.as_bytes())]).header(
        EntryType::Regular,
        "f",
        "",
        0o644,
        0,
    );
    test.unpack(archive.data(&hidden)).unwrap();
    assert_eq!(fs::read(test.at("f")).unwrap(), hidden);
    assert!(!test.at("hidden").exists());

    let twice: [(&str, &[u8]); 2] = [("size", b"0"), ("size", b"512")];
    assert_malformed(
        &Archive::default().pax(&twice).file("f", "").end(),
        "duplicate field",
    );
    assert_malformed(
        &Archive::default()
            .pax(&[("path", b"a")])
            .pax(&[("path", b"b")])
            .file("f", "")
            .end(),
        "two pax",
    );
    assert_malformed(
        &Archive::default()
            .entry(EntryType::Directory, "d", "", 0o755, b"data")
            .end(),
        "with data",
    );
    assert_malformed(
        &Archive::default()
            .entry(EntryType::XGlobalHeader, "g", "", 0, b"11 size=10\n")
            .end(),
        "global",
    );
    let long = Archive::default()
        .entry(EntryType::GNULongName, "n", "", 0, b"one\0")
        .pax(&[("path", b"two")]);
    assert_malformed(&long.file("f", "").end(), "two different names");
    let mut after_the_end = Archive::default().file("a", "").0;
    after_the_end.resize(after_the_end.len() + 512, 0);
    after_the_end.extend(Archive::default().file("b", "").end());
    assert_malformed(&after_the_end, "after the end of the archive");
}

#[test]
fn damaged_archives_are_rejected() {
    let good = Archive::default().file("f", "content").end();
    assert_malformed(&good[..700], "incomplete");
    assert_malformed(&good[..100], "incomplete");
    let mut flipped = good.clone();
    flipped[0] ^= 1;
    assert_malformed(&flipped, "checksum");
    assert_malformed(&gzip(&good)[..40], "archive");
    assert_malformed(
        &Archive::default().pax(&[("path", b"x")]).end(),
        "without an entry",
    );
    assert_malformed(
        &Archive::default()
            .pax(&[("uid", b"4294967295")])
            .file("f", "")
            .end(),
        "owner",
    );
    assert_malformed(
        &Archive::default()
            .pax(&[("GNU.sparse.major", b"1")])
            .file("f", "")
            .end(),
        "not supported",
    );
    assert_malformed(
        b"this is not an archive, but long enough to be read as one",
        "incomplete",
    );
}
