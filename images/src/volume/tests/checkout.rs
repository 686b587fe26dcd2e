//! Updates of tracked files beside those of containers.

use super::transfer::sh;
use super::*;

/// Checks out the files `a` and `d/b`, lets a container and a commit change them, and checks out again. `expect` has all
/// files, the saved ones with `!`.
fn check(container: &str, commit: &str, expect: &str) {
    skip::unless_root();
    let (dir, volumes, _) = set_up();
    let (volume, source) = (
        volumes.create("git.infra", &labels(&[])).unwrap().path,
        dir.path().join("commit"),
    );
    sh(
        dir.path(),
        "mkdir -p commit/d outside; echo 1 >commit/a; echo 1 >commit/d/b; echo 1 >outside/b",
    );
    let path = Path::new("content/app");
    let checkout = Checkout {
        volume: &volume,
        path,
        source: &source,
        owner: Some((7, 8)),
        is_original: false,
    };
    checkout.run().unwrap();
    assert_eq!(sh(&volume, "find content/app -printf %U%G"), "78787878");
    sh(
        &volume.join(path),
        &container.replace("OUT", dir.path().join("outside").to_str().unwrap()),
    );
    assert_eq!(
        has_written_files(&volume, path).unwrap(),
        !container.is_empty()
    );
    sh(&source, commit);
    let saved = checkout.run().unwrap();
    let found = sh(
        &volume,
        "{ grep -r . */; find */ -type l; } | sort | sed 's,content/app/,,; s,saved/[0-9]*/,!,' | xargs",
    );
    assert_eq!(
        (found.trim(), saved.is_empty()),
        (expect, !expect.contains('!')),
        "{container} | {commit}"
    );
    assert_eq!(sh(dir.path(), "cat outside/*"), "1\n");
}

#[test]
fn a_commit_changes_only_tracked_files() {
    check("", "echo 2 >a; rm -r d", "a:2");
    check(
        "",
        "rm -r a d; mkdir a; echo 2 >a/x; echo 2 >d",
        "a/x:2 d:2",
    );
    check("echo w >d/state", "echo 2 >a; rm -r d", "a:2 d/state:w");
    check("echo w >a", "echo 2 >d/b", "a:w d/b:2");
    check("echo w >a", "rm a", "a:w d/b:1");
    check("echo 2 >a", "echo 2 >a", "a:2 d/b:1");
}

#[test]
fn written_files_that_a_commit_replaces_are_saved() {
    check("echo w >a", "echo 2 >a", "a:2 d/b:1 !a:w");
    check("echo w >new", "echo 2 >new", "a:1 d/b:1 new:2 !new:w");
    check(
        "echo w >d/state",
        "rm -r d; echo 2 >d",
        "a:1 d:2 !d/state:w",
    );
}

#[test]
fn links_of_containers_are_not_followed() {
    check("rm -r d; ln -s OUT d", "echo 2 >d/b", "a:1 d/b:2 !d");
    check("rm -r d; ln -s OUT d", "rm d/b", "a:1 d");
    check("ln -sf OUT/b a", "echo 2 >a", "a:2 d/b:1 !a");
}
