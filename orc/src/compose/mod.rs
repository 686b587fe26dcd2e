//! The front end that runs when orc is called in place of Docker Compose.
//!
//! It runs the commands of `orc`, and translates at their edges: Compose's flag syntax on the way in, and its events, ids
//! and tables on the way out. Where Compose behaves differently, it sets an option of the command.
//!
//! Compose's events are derived from the states of the stack that the command watches.

mod call;
mod changes;
mod events;
mod flags;
mod listings;
mod plugin_socket;

use std::ffi::{OsStr, OsString};
use std::process::ExitCode;
use std::sync::Arc;

use clap::error::ErrorKind;
use client::failure::{Failure, Outcome};
use client::report::event::Action;

pub(crate) use call::Call;
pub(crate) use flags::translate;

use crate::cli::{self, Command};
use crate::command::{self, docker, ps};
use crate::executor::run_async;
use crate::global::Global;
use crate::help;
use crate::output::{Output, ProgressMode, raw, table};
use changes::Changes;
use events::Events;

/// Runs a command line of Compose.
pub(crate) fn main(program: &OsStr, mut call: Call) -> ExitCode {
    if call.is_metadata_request() {
        raw::stdout(listings::plugin_metadata().as_bytes());
        return ExitCode::SUCCESS;
    }
    if call.words.is_empty() {
        // Install scripts detect Compose by its success here.
        help::print_for_compose();
        return ExitCode::SUCCESS;
    }
    let words = translate(&call.words, &mut call.variables);
    let line = std::iter::once(OsString::from(program)).chain(words.clone());
    let cli = match cli::parse(line) {
        Ok(cli) => cli,
        Err(error)
            if error.kind() == ErrorKind::DisplayHelp
                && help::asks_for_long_help_of_orc(&words) =>
        {
            help::print_for_compose();
            return ExitCode::SUCCESS;
        }
        Err(error) => return help::report(error, &words),
    };
    table::use_wide_gaps();
    let output = output_for(&cli.global);
    let checked = call
        .apply_variables()
        .and_then(|()| call.check_target(&cli));
    // These forward signals, and their command would get a SIGTERM after each Ctrl-C in a pipeline.
    if !matches!(
        cli.command,
        Command::Run(_) | Command::Exec(_) | Command::Attach(_)
    ) {
        plugin_socket::terminate_when_closed();
    }
    let result = checked.and_then(|()| command::run_with(cli, &output, dispatch));
    crate::finish(result, &output)
}

/// Returns an output with Compose's events. A person at a terminal gets orc's live progress instead.
fn output_for(global: &Global) -> Output {
    let output = Output::new(global.progress, global.ansi);
    match output.is_live() && !global.dry_run {
        true => output,
        false => output.with_reporter(Arc::new(Events::new(global.progress == ProgressMode::Json))),
    }
}

fn dispatch(mut command: Command, global: &Global, output: &Output) -> Outcome {
    run_async(check_docker(&command, global, output))?;
    if changes_containers(&command) {
        let stop = match command {
            Command::Kill(_) => Action::Kill,
            _ => Action::Stop,
        };
        let changes = Changes::new(stop, output.clone());
        let site = global.site()?;
        site.observe(move |stack, view| changes.report(stack, view));
    }
    match &mut command {
        Command::Version(args) => return listings::version(args, output),
        Command::Ps(args) => return run_async(ps::list(args, Some(&listings::PS), global, output)),
        Command::Images(args) => return run_async(listings::images(args, global, output)),
        Command::Ls(args) => args.omits_stopped = true,
        // `orc push -q` still prints the digests.
        Command::Push(args) if args.quiet => raw::close_stdout(),
        Command::Run(args) => args.prints_id = true,
        Command::Up(args) => args.pulls_first = true,
        _ => {}
    }
    command::dispatch(command, global, output)
}

fn changes_containers(command: &Command) -> bool {
    use Command::*;
    matches!(
        command,
        Up(_)
            | Create(_)
            | Run(_)
            | Scale(_)
            | Start(_)
            | Restart(_)
            | Stop(_)
            | Kill(_)
            | Rm(_)
            | Down(_)
    )
}

/// Fails if Docker still runs the project. A script would take orc's copy of it, or the lack of one, for the real one.
async fn check_docker(command: &Command, global: &Global, output: &Output) -> Outcome {
    use Command::*;
    let needs_containers = match command {
        Ps(_) | Logs(_) | Top(_) | Stats(_) | Events(_) | Port(_) | Wait(_) | Images(_) => true,
        Exec(_) | Attach(_) | Cp(_) | Commit(_) | Export(_) | Volumes(_) => true,
        Pause(_) | Unpause(_) | Watch(_) => true,
        Build(_) | Pull(_) | Push(_) => false,
        other if changes_containers(other) => true,
        _ => return Ok(()),
    };
    let Some(running) = docker::project_in_docker(global, output).await else {
        return Ok(());
    };
    let message = format!(
        "Docker runs project `{}`, but this Compose command is orc",
        running.name
    );
    if !needs_containers {
        output.warning(&format!("{message}, which has its own images"));
        return Ok(());
    }
    Err(Failure::new(message).hint(running.hint))
}
