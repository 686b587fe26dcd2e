//! `orc attach`: connects the terminal to a service's main process.

use clap::ArgAction::Set;
use client::api::node::ExecStart;

use crate::global::Global;
use crate::output::Output;
use crate::project;
use crate::terminal::{self, Terminal};
use client::exec_session::{self, Kind, Session};
use client::failure::Outcome;
use client::pick;

/// Flags of `orc attach`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Key sequence for detaching: comma-separated characters or `ctrl-LETTER`
    #[arg(long, value_name = "KEYS", default_value = "ctrl-p,ctrl-q")]
    detach_keys: String,
    /// Replica number, if the service has several replicas
    #[arg(long, value_name = "NUMBER")]
    index: Option<u32>,
    /// Do not attach standard input
    #[arg(long)]
    no_stdin: bool,
    /// Forward signals to the process
    #[arg(long, action = Set, default_value_t = true, num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_name = "BOOL")]
    sig_proxy: bool,
    /// Service to attach to
    service: String,
}

/// Shows the process until it exits, and returns its exit code.
pub(crate) async fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    let keys = exec_session::detach_keys(&args.detach_keys)?;
    let stack = project::existing_stack(global, output).await?;
    let mut client = global.connect().await?;
    let view = client.project(&stack.name).await?;
    let task = pick::running(&stack, view.as_ref(), &args.service, args.index)?;
    let compose = &task.task.spec.compose;
    let tty = compose.tty && terminal::interactive();
    let start = ExecStart {
        task: task.task.id.to_string(),
        tty,
        size: terminal::size().filter(|_| tty),
        stdin: !args.no_stdin && (compose.stdin_open || compose.tty),
        keeps_stdin: task.task.spec.one_off.is_none(),
        ..ExecStart::default()
    };
    let session = Session::open(&client.at(task).await?, Kind::Attach, start).await?;
    match session
        .run_or_detach(&Terminal, &keys, args.sig_proxy)
        .await?
    {
        Some(code) => exec_session::exit_with(code),
        None => {
            output.note("\ndetached; the process keeps running");
            Ok(())
        }
    }
}
