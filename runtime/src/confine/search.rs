//! Finds a command as a shell does. Distinguishes missing commands (127) from those that cannot be executed (126).

use std::fs;
use std::io;

use rustix::fs::Access;

use crate::bundle::Failure;

/// Returns the path of the command `args[at]`: the command itself if it contains a slash, otherwise the first
/// executable of that name in `path`. Must run as the container's user, whose permissions matter.
pub(super) fn find(args: &[String], at: usize, path: &str) -> Result<String, Failure> {
    find_with(args, at, path, executable)
}

/// Like [`find`], with another test of each candidate.
pub(crate) fn find_with(
    args: &[String],
    at: usize,
    path: &str,
    executable: impl Fn(&str) -> io::Result<()>,
) -> Result<String, Failure> {
    let Some(name) = args.get(at).filter(|name| !name.is_empty()) else {
        return Err(Failure::command(
            127,
            "no command: neither the image nor the service defines one",
        ));
    };
    if name.contains('/') {
        return executable(name)
            .map(|()| name.clone())
            .map_err(|error| unusable(name, &error));
    }
    let mut forbidden = None;
    for directory in path.split(':') {
        let candidate = if directory.is_empty() {
            format!("./{name}")
        } else {
            format!("{directory}/{name}")
        };
        match executable(&candidate) {
            Ok(()) => return Ok(candidate),
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                forbidden.get_or_insert(candidate);
            }
            Err(_) => {}
        }
    }
    match forbidden {
        Some(candidate) => Err(unusable(
            &candidate,
            &io::ErrorKind::PermissionDenied.into(),
        )),
        None => Err(Failure::command(
            127,
            format!("command `{name}` is not in the image (PATH={path})"),
        )),
    }
}

fn executable(path: &str) -> io::Result<()> {
    if fs::metadata(path)?.is_dir() {
        return Err(io::Error::from_raw_os_error(libc::EISDIR));
    }
    Ok(rustix::fs::access(path, Access::EXEC_OK)?)
}

fn unusable(path: &str, error: &io::Error) -> Failure {
    match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => {
            Failure::command(127, format!("command `{path}` is not in the image"))
        }
        io::ErrorKind::PermissionDenied => Failure::command(
            126,
            format!("`{path}` is not executable for the container's user"),
        ),
        _ => Failure::command(126, format!("`{path}` cannot be executed: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn missing_commands_give_127_and_unusable_ones_126() {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name).display().to_string();
        for (name, mode) in [("tool", 0o755), ("data", 0o644)] {
            fs::write(at(name), "#!").unwrap();
            fs::set_permissions(at(name), fs::Permissions::from_mode(mode)).unwrap();
        }
        fs::create_dir(at("directory")).unwrap();
        let path = format!("/nonexistent:{}", directory.path().display());
        let check = |command: &str, expect: Result<String, (i32, &str)>| {
            let got = find(&[command.to_owned()], 0, &path);
            match (got, expect) {
                (Ok(found), Ok(expected)) => assert_eq!(found, expected),
                (Err(failure), Err((code, words))) => {
                    assert_eq!(failure.code, Some(code), "{command}");
                    assert!(failure.reason.contains(words), "{}", failure.reason);
                }
                (got, expect) => panic!("{command}: {got:?}, not {expect:?}"),
            }
        };
        check("tool", Ok(at("tool")));
        check(&at("tool"), Ok(at("tool")));
        check("data", Err((126, "not executable")));
        check("directory", Err((127, "not in the image")));
        check(&at("directory"), Err((126, "directory")));
        check("absent", Err((127, "PATH=")));
        check("/absent", Err((127, "not in the image")));
        check(&at("tool/below"), Err((127, "not in the image")));
        check("", Err((127, "no command")));
    }
}
