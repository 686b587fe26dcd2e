//! Replaces the module `local` on macOS, and on Linux with `--cfg client_only`. Commands reach this machine's engine only
//! through [`dirs`], so the other functions that take its directories are never called.

mod archive;

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use client::engine::dirs::Dirs;
use client::engine::start::needs_linux;
use client::failure::Outcome;
use client::status::host_check::{Check, Scope};

use crate::command::engine::Command;
use crate::global::Global;
use crate::output::Output;

pub(crate) use archive::{pack, unpack};

pub(crate) const HAS_ENGINE: bool = false;

pub(crate) fn dirs(_: Option<&Path>) -> Outcome<Dirs> {
    Err(needs_linux())
}

pub(crate) fn helper_main(_: &OsStr, _: &[OsString]) -> Option<ExitCode> {
    None
}

pub(crate) fn manage_engine(_: &Command, global: &Global, _: &Output) -> Outcome {
    global.local_dirs("engine").map(drop)
}

pub(crate) fn create_namespaces() -> Outcome<Option<String>> {
    Err(needs_linux())
}

pub(crate) fn install_if_possible(_: &Dirs) -> Outcome<Option<PathBuf>> {
    Err(needs_linux())
}

pub(crate) fn is_installed(_: &Dirs) -> bool {
    false
}

pub(crate) fn mark_server(_: &Dirs) {}

pub(crate) fn looks_healthy(_: &Dirs) -> bool {
    false
}

pub(crate) async fn check_here(_: &Dirs, _: Scope) -> Vec<Check> {
    vec![Check::from_failure("engine", needs_linux(), "")]
}
