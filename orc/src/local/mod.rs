//! Everything that needs an engine on this machine, and so Linux. Elsewhere, `client_only` takes the place of this module.
//!
//! This is the only module that uses the crates `engine`, `runtime` and `demo`. `tests/tidy/places.rs` lists the files
//! that may test the platform.

#[cfg(test)]
mod archive_tests;
mod connect;
mod manage;

use std::ffi::{OsStr, OsString};
use std::io::{Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::ExitCode;

use client::engine::dirs::Dirs;
use client::failure::Outcome;
use images::copy::{PackOptions, Replace, Tree, UnpackOptions};

use crate::command::ui;
use crate::exit_code;

pub(crate) use engine::doctor::{check_here, looks_healthy};
pub(crate) use engine::install::boot::mark_server;
pub(crate) use engine::install::{install_if_possible, is_installed};
pub(crate) use engine::namespaces::create as create_namespaces;
pub(crate) use manage::manage_engine;

/// Whether this program contains an engine.
pub(crate) const HAS_ENGINE: bool = true;

/// Returns the directories of this machine's engine.
pub(crate) fn dirs(data_dir: Option<&Path>) -> Outcome<Dirs> {
    Dirs::new(data_dir)
}

/// Runs one of the other programs in this executable, if the arguments name one.
pub(crate) fn helper_main(program: &OsStr, rest: &[OsString]) -> Option<ExitCode> {
    if program.as_bytes().ends_with(b"demo") {
        return Some(
            match Vec::from_iter(rest.iter().filter_map(|word| word.to_str()))[..] {
                ["proxy"] => exit_code(engine::helpers::proxy_main()),
                ["dashboard", host] => exit_code(ui::container_main(host, None)),
                ["dashboard", host, header] => exit_code(ui::container_main(host, Some(header))),
                _ => demo::main(rest.to_vec()),
            },
        );
    }
    if outlives_its_caller(rest) {
        host_ops::process::close_inherited();
        host_ops::process::reset_priority();
        host_ops::process::reset_limits();
    }
    host_ops::names::use_own_resolver();
    let words = || rest[1..].to_vec();
    Some(match rest.first()?.as_bytes() {
        b"shim" => exit_code(runtime::shim_main(words())),
        // A user who types `orc init` gets a hint instead.
        b"init" if rest.get(1).is_some_and(|word| word == "--") => {
            exit_code(runtime::init_main(words()))
        }
        b"relay" => exit_code(engine::helpers::relay_main(words())),
        b"wireguard" => exit_code(engine::helpers::wireguard_main(words())),
        b"kernel-probe" => exit_code(engine::doctor::probe_main(words())),
        b"demo" => demo::main(words()),
        _ => return None,
    })
}

/// Returns whether the arguments start an engine on demand, or a network process. A shim closes its descriptors itself.
fn outlives_its_caller(words: &[OsString]) -> bool {
    let words = Vec::from_iter(words.iter().take(3).map(|word| word.as_bytes()));
    matches!(
        words[..],
        [b"engine", b"run", b"--child"] | [b"relay" | b"wireguard", ..]
    )
}

/// Writes an archive of a path on this host. `follow` applies to a symbolic link at that path.
pub(crate) fn pack(path: &Path, follow: bool, to: impl Write) -> images::Result<()> {
    let options = PackOptions {
        follow,
        ..PackOptions::default()
    };
    Tree::open(Path::new("/"))?.pack(path, options, to)
}

/// Unpacks an archive into `path` if that is a directory, otherwise as `path`. `owner` replaces the owners in the archive.
pub(crate) fn unpack(
    path: &Path,
    only_content: bool,
    owner: Option<(u32, u32)>,
    archive: impl Read,
) -> images::Result<()> {
    let options = UnpackOptions {
        only_content,
        owner,
        replace: Replace::SameKind,
    };
    Tree::open(Path::new("/"))?.unpack(path, options, archive)
}
