//! Brings the data directory to the format of this release, before the services open anything in it.
//!
//! The manager migrates the state in format 2 itself, because the managers of a cluster must agree on the result.

mod format_1;

use std::fs;
use std::path::Path;

use client::engine::dirs::Dirs;
use client::failure::{Context, Failure, Outcome};
use cluster::ClusterVersion;

use crate::services::start::node_id;

/// Names the oldest release that can open the data directory.
const VERSION_FILE: &str = "version";
/// The content of that file. Raise it with a migration whose result earlier releases would misread.
const OLDEST_READER: ClusterVersion = ClusterVersion(0, 2);

/// Fails if the data directory needs a later release. Changes nothing.
pub(crate) fn refuse_newer(data: &Path) -> Outcome {
    needed_version(data).check_known().map_err(|newer| {
        Failure::new(format!("cannot open `{}`: {newer}", data.display())).hint(format!(
            "nothing was changed; install orc {} or later",
            newer.0
        ))
    })
}

/// Runs the migrations that the data directory needs. The caller holds the engine's lock.
pub(crate) fn run(dirs: &Dirs, engine_id: &str) -> Outcome {
    if dirs.has_format_1() {
        format_1::migrate(dirs, node_id(engine_id)).map_err(|failure| {
            Failure::new(format!(
                "cannot migrate `{}` from format 1: {}",
                dirs.data.display(),
                failure.in_one_line()
            ))
            .hint("containers keep running and no data is lost; the next command tries again")
        })?;
    }
    if needed_version(&dirs.data) < OLDEST_READER {
        write(
            &dirs.data.join(VERSION_FILE),
            format!("{OLDEST_READER}\n").as_bytes(),
        )?;
    }
    Ok(())
}

fn needed_version(data: &Path) -> ClusterVersion {
    let text = fs::read_to_string(data.join(VERSION_FILE)).unwrap_or_default();
    ClusterVersion::parse(&text).unwrap_or_default()
}

fn write(path: &Path, content: &[u8]) -> Outcome {
    host_ops::file::replace(path, content).doing(|| format!("cannot write `{}`", path.display()))
}
