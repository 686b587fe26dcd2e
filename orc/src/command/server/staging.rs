//! Copies the binary to all hosts and tries it there, before it replaces anything.

use std::path::Path;

use client::failure::{Context, Failure, Outcome};
use serde::Deserialize;

use super::VERSION;
use super::binary::Binary;
use super::host::Host;
use super::progress::Progress;
use crate::output::Output;

/// Makes the upload `$2` the program `$1`. Root's own copy is the one that is verified.
const PLACE: &str = r#"trap 'rm -f "$2"' EXIT
mkdir -p "${1%/*}"
rm -f "$1"
install -m 755 "$2" "$1"
[ "$(sha256sum <"$1" | cut -c -64)" = "$3" ] || { rm "$1"; echo "the upload is incomplete or damaged"; exit 1; }
sync "$1" 2>/dev/null || sync"#;

const VERSION_OF: &str = r#""${1%/*}/.orc-new" version --short"#;

/// Its exit code is 1 if a check has failed, which the output shows too.
const DOCTOR: &str = r#"program=${1%/*}/.orc-new
[ -e "$program" ] && [ "$2" = staged ] || program=$1
"$program" --context default doctor --format jsonl || true"#;

const DISCARD: &str = r#"rm -f "${1%/*}/.orc-new""#;

/// A host, and the binary that it needs, if any.
pub(super) type Target<'a> = (&'a Host, Option<&'a Binary>);

/// A line of `orc doctor`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Check {
    name: String,
    status: String,
    message: String,
    fix: String,
}

/// Stages the binaries and runs `orc doctor` on all hosts at once. Returns its warnings. If a host fails, all staged binaries
/// are removed again.
pub(super) fn stage_all(
    targets: &[Target<'_>],
    progress: &Progress,
) -> Result<Vec<String>, Vec<Failure>> {
    let results = std::thread::scope(|scope| {
        let stage = |&(host, binary)| {
            scope.spawn(move || progress.check(host, "cannot use", stage(host, binary, progress)))
        };
        let threads = Vec::from_iter(targets.iter().map(stage));
        let results = threads.into_iter().map(|thread| {
            thread
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        });
        Vec::from_iter(results)
    });
    if results.iter().all(Result::is_ok) {
        return Ok(results.into_iter().flatten().flatten().collect());
    }
    for (&(host, _), result) in targets.iter().zip(&results) {
        discard(host);
        if result.is_ok() {
            progress.skipped(host, "unchanged");
        }
    }
    Err(results.into_iter().filter_map(Result::err).collect())
}

/// Copies a binary to a path on a host.
pub(super) fn place(host: &Host, binary: &Binary, path: &str) -> Outcome {
    let upload = host.upload(&binary.bytes)?;
    host.run_as_root(PLACE, &[path, &upload, &binary.checksum])
        .map(drop)
}

/// Removes a staged binary. If that fails, the next attempt replaces it.
pub(super) fn discard(host: &Host) {
    let _ = host.run_as_root(DISCARD, &[host.program()]);
}

/// Prints the reasons why hosts are not suitable, and fails if there are any.
pub(super) fn refuse(failures: &[Failure], output: &Output) -> Outcome {
    output
        .missing(failures)
        .inspect_err(|_| output.note("No host was changed."))
}

fn stage(host: &Host, binary: Option<&Binary>, progress: &Progress) -> Outcome<Vec<String>> {
    if let Some(binary) = binary {
        progress.working(host, "uploading");
        let staged = Path::new(host.program()).with_file_name(".orc-new");
        place(host, binary, &staged.to_string_lossy())?;
        let version = host.run_as_root(VERSION_OF, &[host.program()])?;
        if version != VERSION {
            return Err(Failure::new(format!(
                "the binary is orc {version}, but this command is orc {VERSION}"
            ))
            .hint("use the same version for both"));
        }
    }
    progress.working(host, "checking");
    let report = host.run_as_root(DOCTOR, &[host.program(), binary.map_or("", |_| "staged")])?;
    let checks = report
        .lines()
        .map(serde_json::from_str)
        .collect::<Result<Vec<Check>, _>>();
    let checks = checks.doing(|| format!("cannot read the output of `orc doctor`: {report}"))?;
    if let Some(check) = checks.iter().find(|check| check.status == "error") {
        return Err(Failure::new(format!("{}: {}", check.name, check.message)).hint(&check.fix));
    }
    progress.working(host, "waiting");
    // The module `tools` reports these two.
    let is_needed =
        |check: &&Check| check.status == "warning" && !["git", "restic"].contains(&&*check.name);
    let warning = |check: &Check| format!("{}: {}; {}", check.name, check.message, check.fix);
    Ok(checks
        .iter()
        .filter(is_needed)
        .map(warning)
        .map(|text| format!("{}: {text}", host.name()))
        .collect())
}
