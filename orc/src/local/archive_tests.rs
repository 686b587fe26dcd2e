//! `orc cp` gives the same files with an engine and in a client without one.

#[path = "../client_only/archive.rs"]
mod portable;

use std::path::Path;
use std::process::Command;

fn shell(directory: &Path, script: &str) -> String {
    let mut shell = Command::new("sh");
    let output = shell
        .args(["-ec", script])
        .current_dir(directory)
        .output()
        .unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Copies a path, and describes all files afterwards. Returns `None` if the copy fails.
fn copy(is_portable: bool, from: &str, to: &str, follow: bool) -> Option<String> {
    let top = tempfile::tempdir().unwrap();
    shell(top.path(), "mkdir -p d/e old/d/e clash/f clash/x; echo 1 >f; echo 2 >d/e/g; chmod 1750 d/e/g d/e; ln -s ../f d/l
        ln -s d link; echo old | tee old/f old/d/kept old/d/e/g clash/d");
    std::os::unix::net::UnixListener::bind(top.path().join("d/socket")).unwrap();
    let (from, to, mut archive) = (top.path().join(from), top.path().join(to), Vec::new());
    let only_content = images::is_content_path(&from);
    let owner = Some((
        rustix::process::geteuid().as_raw(),
        rustix::process::getegid().as_raw(),
    ));
    if is_portable {
        portable::pack(&from, follow, &mut archive).ok()?;
        portable::unpack(&to, only_content, owner, &archive[..]).ok()?;
    } else {
        super::pack(&from, follow, &mut archive).ok()?;
        super::unpack(&to, only_content, owner, &archive[..]).ok()?;
    }
    let files = "(find . -mindepth 1 -printf '%p %y %m %l\\n'; grep -r . .) | sort";
    Some(shell(top.path(), files))
}

#[test]
fn both_implementations_copy_alike() {
    let mut copies = 0;
    for from in ["f", "d", "d/", "d/.", "link", "link/", "missing"] {
        for to in ["new", "new/", "old", "old/", "old/f", "clash", "no/parent"] {
            for follow in [false, true] {
                let expected = copy(false, from, to, follow);
                assert_eq!(
                    copy(true, from, to, follow),
                    expected,
                    "{from} to {to}, {follow}"
                );
                copies += usize::from(expected.is_some());
            }
        }
    }
    assert!(copies > 40, "{copies}");
}

#[test]
fn an_archive_changes_nothing_outside_and_nothing_if_it_is_cut() {
    for create in [
        "ln -s $PWD/../outside l; tar -cf a l; rm l; mkdir l; echo new >l/f; tar -rf a l/f",
        "mkdir link; echo new >link/f; tar -cf a link/f",
        "echo new >f; tar -cPf a --transform s,^,../../outside/, f",
        "head -c 9000 /dev/zero >kept; tar -cf a kept; truncate -s 4096 a",
    ] {
        let top = tempfile::tempdir().unwrap();
        let prepare =
            "mkdir work outside to; echo old | tee outside/f to/kept; ln -s ../outside to/link";
        shell(top.path(), &format!("{prepare}; cd work; {create}"));
        let archive = std::fs::File::open(top.path().join("work/a")).unwrap();
        let _ = portable::unpack(&top.path().join("to"), false, Some((0, 0)), archive);
        let files = shell(top.path(), "cat outside/* to/kept; ls -A to");
        assert_eq!(files, "old\nold\nkept\nlink\n", "{create}");
    }
}

#[test]
fn a_pipe_is_sent_but_not_turned_into_a_file() {
    let top = tempfile::tempdir().unwrap();
    shell(top.path(), "mkdir d; mkfifo d/pipe");
    let mut archive = Vec::new();
    portable::pack(&top.path().join("d"), false, &mut archive).unwrap();
    let refusal = portable::unpack(&top.path().join("new"), false, Some((0, 0)), &archive[..]);
    assert!(
        refusal
            .unwrap_err()
            .to_string()
            .starts_with("`d/pipe` is a pipe")
    );
    assert_eq!(shell(top.path(), "ls -A"), "d\n");
}
