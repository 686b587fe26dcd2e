//! `orc unshare`: runs a program that can use the files of all ids that a user's containers have.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;

use crate::global::Global;
use crate::output::Output;
use client::failure::{Failure, Outcome};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Command and its arguments [default: your shell]
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    command: Vec<OsString>,
}

pub(crate) fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    let dirs = global.local_dirs("unshare")?;
    if !rustix::process::geteuid().is_root()
        && let Some(warning) = crate::local::create_namespaces()?
    {
        output.warning(&warning);
    }
    let shell = std::env::var_os("SHELL").unwrap_or_else(|| "sh".into());
    let (program, rest) = args.command.split_first().unwrap_or((&shell, &[]));
    // In there, `orc` would look for the engine of root.
    let error = std::process::Command::new(program)
        .args(rest)
        .env("ORC_DATA_DIR", dirs.data)
        .exec();
    Err(Failure::new(format!("cannot run `{}`", program.display())).because(&error))
}
