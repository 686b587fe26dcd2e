//! The identity of an engine: its id, which marks everything that it creates, and its build.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use cluster::ClusterVersion;

use crate::failure::{Context, Failure, Outcome};

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Number of bytes of the program to search for the build id.
const HEADER_BYTES: usize = 4096;

/// Returns the id of the engine with this data directory: eight hexadecimal digits. The first call creates it.
pub fn engine_id(data: &Path) -> Outcome<String> {
    let path = data.join("engine.id");
    match fs::read_to_string(&path) {
        Ok(text) => {
            let id = text.trim();
            if id.len() == 8 && id.bytes().all(|byte| byte.is_ascii_hexdigit()) {
                return Ok(id.to_owned());
            }
            Err(Failure::new(format!(
                "`{}` does not contain an engine id",
                path.display()
            ))
            .hint("write the id to it again; `orc engine logs` shows it"))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let id = random_id().doing(|| "cannot generate an id for the engine".to_owned())?;
            host_ops::file::replace_with(&path, id.as_bytes(), 0o644, true)
                .doing(|| format!("cannot write `{}`", path.display()))?;
            Ok(id)
        }
        Err(error) => {
            Err(Failure::new(format!("cannot read `{}`", path.display())).because(&error))
        }
    }
}

fn random_id() -> io::Result<String> {
    Ok(api::hex::encode(&host_ops::random::bytes::<4>()?))
}

/// Returns whether an engine with this version is older than the previous release.
pub(crate) fn is_unsupported(engine: &str) -> bool {
    ClusterVersion::parse(engine) < Some(ClusterVersion::PREVIOUS)
}

/// Fails unless an engine with this version is of this release or the previous one.
pub(crate) fn check_engine(engine: &str) -> Outcome {
    if is_unsupported(engine) {
        return Err(other_release(engine).hint(format!(
            "use orc {engine}, or first upgrade the engine to orc {} as docs/guides/upgrading.md describes",
            ClusterVersion::PREVIOUS
        )));
    }
    refuse_newer(engine)
}

/// Fails if an engine with this version is of a later release than this program.
pub(crate) fn refuse_newer(engine: &str) -> Outcome {
    if semver::Version::parse(engine).ok() <= semver::Version::parse(VERSION).ok() {
        return Ok(());
    }
    Err(other_release(engine).hint(format!("nothing was changed; use orc {engine} or later")))
}

fn other_release(engine: &str) -> Failure {
    Failure::new(format!(
        "the engine runs orc {engine}, but this binary is orc {VERSION}"
    ))
}

/// Returns an id of this build: the linker's build id, or the size and time of the program.
pub fn build_id() -> String {
    let read = || -> io::Result<String> {
        let file = File::open("/proc/self/exe")?;
        let mut header = vec![0; HEADER_BYTES];
        let length = file.read_at(&mut header, 0)?;
        header.truncate(length);
        if let Some(id) = host_ops::elf::build_id(&header) {
            return Ok(api::hex::encode(id));
        }
        let found = file.metadata()?;
        Ok(format!(
            "{:x}-{:x}{:09x}",
            found.size(),
            found.mtime(),
            found.mtime_nsec()
        ))
    };
    read().unwrap_or_else(|_| "unknown".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_engines_of_this_release_and_the_previous_one_are_used() {
        let ClusterVersion(major, minor) = ClusterVersion::CURRENT;
        for (engine, hint) in [
            (VERSION.to_owned(), None),
            (format!("{major}.{}.3", minor - 1), None),
            (
                format!("{major}.{}.9", minor - 2),
                Some("first upgrade the engine"),
            ),
            (format!("{major}.100.0"), Some("or later")),
        ] {
            let refusal = check_engine(&engine).err().map(Failure::in_one_line);
            assert_eq!(refusal.is_some(), hint.is_some(), "{engine}");
            let refusal = refusal.unwrap_or_default();
            assert!(refusal.contains(hint.unwrap_or_default()), "{refusal}");
        }
    }

    #[test]
    fn an_engine_keeps_its_id() {
        let directory = tempfile::tempdir().unwrap();
        let id = engine_id(directory.path()).unwrap();
        assert_eq!(id.len(), 8);
        assert_eq!(engine_id(directory.path()).unwrap(), id);
        fs::write(directory.path().join("engine.id"), "../..").unwrap();
        assert!(engine_id(directory.path()).is_err());
    }

    #[test]
    fn a_build_is_known_by_its_note() {
        assert_eq!(build_id(), build_id());
        assert!(build_id().len() >= 10, "{}", build_id());
        let header = fs::read("/proc/self/exe").unwrap();
        for cut in (0..HEADER_BYTES).step_by(7) {
            let _ = host_ops::elf::build_id(&header[..cut]);
        }
        let mut bad = header[..HEADER_BYTES].to_vec();
        for at in 0..600 {
            bad[at] = 0xff;
            let _ = host_ops::elf::build_id(&bad);
            bad[at] = header[at];
        }
    }
}
