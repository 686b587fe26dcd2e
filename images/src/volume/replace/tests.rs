//! Replacements that crash or fail.

use super::*;

/// Returns volumes and a replacement of the volume `a`, of `b/in/side`, and of the path `db`. Each holds a file `f`.
fn prepare(top: &Path) -> (Volumes, Replacement, [PathBuf; 3]) {
    let volumes = Volumes::open(top).unwrap();
    let data = |name| volumes.create(name, &Default::default()).unwrap().path;
    let places = [data("a"), data("b").join("in/side"), top.join("db")];
    let mut new = volumes.replacement("1");
    let staged = [
        new.add_volume("a", "", "x", "-old").unwrap().join("x"),
        new.add_volume("b", "in/side", "x", "-old")
            .unwrap()
            .join("x"),
        new.add_path(&places[2], "x", "-old").unwrap().join("x"),
    ];
    for (all, text) in [(&places, "old"), (&staged, "new")] {
        for directory in all {
            fs::create_dir_all(directory).unwrap();
            fs::write(directory.join("f"), text).unwrap();
        }
    }
    (volumes, new, places)
}

fn assert_all(top: &Path, places: &[PathBuf], expected: &str) {
    for place in places {
        assert_eq!(
            fs::read_to_string(place.join("f")).unwrap(),
            expected,
            "{place:?}"
        );
    }
    let entries = ["", "volumes", ".orc-restore"].map(|path| fs::read_dir(top.join(path)));
    let mut names = entries
        .into_iter()
        .flatten()
        .flatten()
        .map(|own| own.unwrap().file_name());
    let is_temporary = |name: &std::ffi::OsString| {
        name.to_string_lossy().starts_with('.') && name != ".orc-restore" && name != ".gitignore"
    };
    assert_eq!(names.find(is_temporary), None);
}

#[test]
fn after_a_crash_at_any_step_all_places_are_old_or_all_are_new() {
    for moved in [None, Some(0), Some(1), Some(2), Some(3)] {
        let top = tempfile::tempdir().unwrap();
        let (top, (volumes, new, places)) = (top.path(), prepare(top.path()));
        let receipt = new.receipt();
        if let Some(count) = moved {
            fs::rename(new.plan(FETCH), new.plan(SWITCH)).unwrap();
            new.items[..count]
                .iter()
                .for_each(|item| item.apply(&volumes).unwrap());
        }
        std::mem::forget(new);
        Volumes::open(top).unwrap();
        assert_all(top, &places, moved.map_or("old", |_| "new"));
        assert_eq!(receipt.kept().map(|all| all.len()), moved.map(|_| 3));
        let kept = [
            "volumes/a-old/_data",
            "volumes/b-old/_data/x",
            ".orc-restore/db-old",
        ]
        .map(|path| top.join(path));
        assert_all(top, &kept[..moved.map_or(0, |_| 3)], "old");
        assert_eq!(top.join(".orc-restore").exists(), moved.is_some());
    }
}

#[test]
fn a_place_that_cannot_be_replaced_leaves_all_as_they_were() {
    let top = tempfile::tempdir().unwrap();
    let (top, (volumes, new, places)) = (top.path(), prepare(top.path()));
    fs::create_dir_all(top.join(".orc-restore/db-old/taken")).unwrap();
    new.switch().unwrap_err();
    assert_all(top, &places, "old");
    assert_eq!(volumes.list().unwrap().len(), 2);
}

#[test]
fn a_link_of_a_container_does_not_lead_out_of_its_volume() {
    let top = tempfile::tempdir().unwrap();
    let (top, (_, new, places)) = (top.path(), prepare(top.path()));
    let inner = places[1].parent().unwrap();
    fs::rename(inner, top.join("host")).unwrap();
    std::os::unix::fs::symlink(top.join("host"), inner).unwrap();
    new.switch().unwrap_err();
    assert_all(top, &[top.join("host/side")], "old");
}

#[test]
fn a_repeated_suffix_keeps_the_old_files_of_every_replacement() {
    let top = tempfile::tempdir().unwrap();
    let top = top.path();
    for suffix in ["-old", "-old-2", "-old-3"] {
        let (_, new, places) = prepare(top);
        new.switch().unwrap();
        assert_all(top, &places, "new");
        let kept = [
            format!("volumes/a{suffix}/_data"),
            format!("volumes/b{suffix}/_data/x"),
            format!(".orc-restore/db{suffix}"),
        ];
        assert_all(top, &kept.map(|path| top.join(path)), "old");
    }
}

#[test]
fn spared_paths_keep_their_files_through_a_crash_a_failure_and_a_reversal() {
    for event in ["crash", "failure", "reversal"] {
        let top = tempfile::tempdir().unwrap();
        let (top, (volumes, mut new, places)) = (top.path(), prepare(top.path()));
        let (current, restored) = (&places[2], new.items[2].new.clone());
        for (directory, text) in [
            (current.join("a/pg"), "old"),
            (current.join("young"), "old"),
            (restored.join("a/pg"), "new"),
            (restored.join("lost"), "new"),
        ] {
            fs::create_dir_all(&directory).unwrap();
            fs::write(directory.join("f"), text).unwrap();
        }
        let spared = new.spare(["a/pg", "young", "lost"].map(PathBuf::from).into());
        assert_eq!(spared, ["a/pg", "young"].map(PathBuf::from));
        let (reversal, item) = (new.reversal(), new.items[2].clone());
        match event {
            "crash" => {
                new.write_plan().unwrap();
                fs::rename(new.plan(FETCH), new.plan(SWITCH)).unwrap();
                item.exchange(&volumes).unwrap();
                std::mem::forget(new);
                Volumes::open(top).unwrap();
                assert_all(top, &[current.clone(), current.join("lost")], "new");
            }
            "failure" => {
                item.apply(&volumes).unwrap();
                item.undo(&volumes).unwrap();
                drop(new);
                assert_all(top, &places, "old");
            }
            _ => {
                new.switch().unwrap();
                volumes
                    .reverse("2", reversal, "-rejected")
                    .unwrap()
                    .switch()
                    .unwrap();
                assert_all(top, &places, "old");
            }
        }
        assert_all(top, &[current.join("a/pg"), current.join("young")], "old");
    }
}

#[test]
fn the_restore_directory_is_ignored_by_git_and_stays_while_a_replacement_uses_it() {
    let top = tempfile::tempdir().unwrap();
    let (top, (volumes, first, _)) = (top.path(), prepare(top.path()));
    let mut second = volumes.replacement("2");
    let staging = second.add_path(&top.join("other"), "x", "-old").unwrap();
    drop(first);
    let directory = top.join(".orc-restore");
    assert!(staging.is_dir());
    assert_eq!(fs::read(directory.join(".gitignore")).unwrap(), b"*\n");
    drop(second);
    assert!(!directory.exists());
}

#[test]
fn a_link_in_place_of_the_restore_directory_is_not_followed() {
    let top = tempfile::tempdir().unwrap();
    let (top, volumes) = (top.path(), Volumes::open(top.path()).unwrap());
    fs::create_dir(top.join("host")).unwrap();
    fs::write(top.join("host/.gitignore"), "kept").unwrap();
    std::os::unix::fs::symlink("host", top.join(".orc-restore")).unwrap();
    let mut new = volumes.replacement("1");
    new.add_path(&top.join("db"), "x", "-old").unwrap_err();
    drop(new);
    assert_eq!(fs::read(top.join("host/.gitignore")).unwrap(), b"kept");
}

#[test]
fn a_plan_and_a_reversal_of_release_0_5_finish() {
    let top = tempfile::tempdir().unwrap();
    let (top, (volumes, mut new, places)) = (top.path(), prepare(top.path()));
    let item = &mut new.items[2];
    fs::rename(item.directory(), top.join(".restoring-1-2")).unwrap();
    fs::remove_dir_all(top.join(".orc-restore")).unwrap();
    (item.new, item.old) = (top.join(".restoring-1-2/x"), top.join("db-old"));
    let reversal = new.reversal();
    new.write_plan().unwrap();
    fs::rename(new.plan(FETCH), new.plan(SWITCH)).unwrap();
    std::mem::forget(new);
    Volumes::open(top).unwrap();
    assert_all(top, &places, "new");

    let back = volumes.reverse("2", reversal, "-rejected").unwrap();
    back.switch().unwrap();
    assert_all(top, &places, "old");
    assert_all(top, &[top.join(".orc-restore/db-rejected")], "new");
}
