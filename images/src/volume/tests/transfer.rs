//! Exports, imports and moves, compared with GNU tar and find.

use std::process::Command;

use super::*;

pub(super) fn sh(directory: &Path, script: &str) -> String {
    let output = Command::new("sh")
        .args(["-ec", script])
        .current_dir(directory)
        .output()
        .unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Returns everything that a copy must keep.
fn describe(directory: &Path) -> String {
    let listing = "find . -printf '%p %y %m %U:%G %n %T@ %l\\n' | sort; find . -type f -exec cksum {} + | sort; find . -type f -size +8M -printf '%p %k\\n' | awk '{ print $1, $2 < 1000 }'";
    let attributes = fs::File::open(directory.join("d"))
        .and_then(|file| crate::xattr::read(file, crate::xattr::is_data));
    sh(directory, listing) + &format!("{:?}", attributes.ok())
}

fn filled(volumes: &Volumes) -> PathBuf {
    let path = volumes.create("old", &labels(&[])).unwrap().path;
    sh(
        &path,
        "mkdir -p d/e other; seq 200000 >large; echo a >d/e/small; ln d/e/small twin; ln -s /etc//passwd link; mkfifo pipe; mknod null c 1 3",
    );
    sh(
        &path,
        "truncate -s 9M sparse; echo x >>sparse; truncate -s 20M sparse; touch .wh.x $(seq -s- 70) $(printf 'a\\377'); ln -s $(seq -s/ 70) long",
    );
    sh(
        &path,
        "echo b >other/e; chown -h 70:3000000 . link twin; chmod 4750 twin; chmod 700 .",
    );
    rustix::fs::setxattr(
        path.join("d"),
        "user.colour",
        b"\0red\n",
        rustix::fs::XattrFlags::empty(),
    )
    .unwrap();
    path
}

fn import(volumes: &Volumes, archive: &[u8], replace: bool) -> Result<PathBuf> {
    let incoming = volumes.receive("new")?;
    incoming.unpack(archive)?;
    incoming.commit(0, replace)?;
    Ok(volumes.get("new")?.unwrap().path)
}

#[test]
fn archives_keep_everything_and_work_with_gnu_tar() {
    let (dir, volumes, _) = set_up();
    let (old, mut archive) = (filled(&volumes), Vec::new());
    export(&old, &mut archive).unwrap();
    assert!(archive.len() < 2 << 20, "holes are not stored");
    assert_eq!(
        describe(&import(&volumes, &archive, false).unwrap()),
        describe(&old)
    );
    fs::write(dir.path().join("ours.tar"), &archive).unwrap();
    sh(
        dir.path(),
        "mkdir gnu; tar --xattrs -xf ours.tar -C gnu; tar --xattrs --sparse -czf theirs.tgz -C gnu .",
    );
    assert_eq!(describe(&dir.path().join("gnu")), describe(&old));
    let theirs = fs::read(dir.path().join("theirs.tgz")).unwrap();
    assert_eq!(
        describe(&import(&volumes, &theirs, true).unwrap()),
        describe(&old)
    );
}

#[test]
fn a_failed_import_changes_nothing() {
    let (_dir, volumes, _) = set_up();
    let mut archive = Vec::new();
    export(&filled(&volumes), &mut archive).unwrap();
    let new = volumes.create("new", &labels(&[])).unwrap().path;
    sh(&new, "touch mine");
    for length in [0, 100, 1536, 100_000, archive.len() - 1024] {
        import(&volumes, &archive[..length], true).unwrap_err();
    }
    import(&volumes, &archive, false).unwrap_err();
    assert_eq!(sh(&new, "ls; ls -A ../.."), "mine\nnew\nold\n");
}

#[test]
fn the_last_pass_of_a_move_has_only_the_changes() {
    for change in [
        "true",
        "printf x | dd of=large bs=1 seek=600000 conv=notrunc",
        "truncate -s 700001 large",
        "truncate -s 5 large; seq 60000 >twin",
        "fallocate -p -o 4096 -l 300000 large; chown 5 large",
        "mv d x; mv other d",
        "rm -r d twin; touch d; mkdir twin",
        "cp large large2; rm large2 link; ln large zlarge; mkdir link; touch link/x",
    ] {
        let (_dir, volumes, _) = set_up();
        let (old, incoming, mut sender) = (
            filled(&volumes),
            volumes.receive("new").unwrap(),
            Sender::default(),
        );
        let mut pass = |is_last| {
            let mut archive = Vec::new();
            sender.send_pass(&old, is_last, &mut archive).unwrap();
            assert_eq!(incoming.apply_pass(&archive[..]).expect(change), is_last);
            archive.len()
        };
        let first = pass(false);
        sh(&old, change);
        assert!(pass(true) < first / 2, "{change}");
        incoming.commit(7, false).unwrap();
        let new = volumes.get("new").unwrap().unwrap();
        assert_eq!(
            (describe(&new.path), new.last_move),
            (describe(&old), 7),
            "{change}"
        );
    }
}

#[test]
fn a_move_notices_damaged_content_and_missed_changes() {
    let (_dir, volumes, _) = set_up();
    let (old, mut sender, mut archive) = (filled(&volumes), Sender::default(), Vec::new());
    sender.send_pass(&old, false, &mut archive).unwrap();
    let incoming = volumes.receive("new").unwrap();
    archive[100_000] ^= 1;
    assert!(
        incoming
            .apply_pass(&archive[..])
            .unwrap_err()
            .to_string()
            .contains("verify")
    );
    sh(&old, "chmod 600 large");
    (sender.since, archive) = (i64::MAX, Vec::new());
    sender
        .send_changes(fs::File::open(old).unwrap(), 0, true, &mut archive)
        .unwrap();
    assert!(
        incoming
            .apply_pass(&archive[..])
            .unwrap_err()
            .to_string()
            .contains("verify")
    );
}
