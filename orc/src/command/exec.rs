//! `orc exec`: a command in a running container.

use client::api::node::ExecStart;

use crate::global::Global;
use crate::output::Output;
use crate::project;
use crate::terminal::{self, Terminal};
use client::exec_session::{self, Kind, Session};
use client::failure::Outcome;
use client::project::Stack;
use client::{Client, pick};

/// Flags of `orc exec`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  orc exec web sh                   Open a shell in `web`
  orc exec --index 2 web env        Run a command in the second replica
  orc exec -T db psql < dump.sql    Pipe a file into a command")]
pub(crate) struct Args {
    /// Run the command in the background
    #[arg(short, long)]
    detach: bool,
    /// Set an environment variable; `NAME` alone takes the value from your shell or `.env`
    #[arg(short, long, value_name = "NAME=VALUE")]
    env: Vec<String>,
    /// Replica number, if the service has several replicas
    #[arg(long, value_name = "NUMBER")]
    index: Option<u32>,
    /// Do not allocate a terminal
    #[arg(short = 'T', long = "no-tty", visible_alias = "no-TTY")]
    no_tty: bool,
    /// Run the command with extended privileges
    #[arg(long)]
    privileged: bool,
    /// Run as this user: `USER[:GROUP]`, as names or IDs
    #[arg(short, long, value_name = "USER")]
    user: Option<String>,
    /// Working directory inside the container
    #[arg(short, long, value_name = "DIR")]
    workdir: Option<String>,
    /// Accepted for compatibility; standard input is always open
    #[arg(short, long, hide = true)]
    interactive: bool,
    /// Accepted for compatibility; a terminal is allocated if the caller has one
    #[arg(short, long, hide = true)]
    tty: bool,
    /// Service to run the command in, and the command
    ///
    /// Options go before the service. Everything after it is passed to the container.
    // clap stops looking for options only after the first value of the last argument, so these cannot be two fields.
    #[arg(id = "service", value_names = ["SERVICE", "COMMAND"], required = true, num_args = 2.., trailing_var_arg = true)]
    words: Vec<String>,
}

impl Args {
    pub(super) fn service(&self) -> &str {
        &self.words[0]
    }
}

/// Runs a command and returns its exit code.
pub(crate) async fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    let stack = project::existing_stack(global, output).await?;
    run_in(&mut global.connect().await?, &stack, args, global).await
}

pub(super) async fn run_in(
    client: &mut Client,
    stack: &Stack,
    args: &Args,
    global: &Global,
) -> Outcome {
    let (service, command) = (args.service(), &args.words[1..]);
    // No program has this name, and `orc exec web -- ls` is a common habit.
    let command = match command {
        [first, rest @ ..] if first == "--" && !rest.is_empty() => rest,
        _ => command,
    };
    let view = client.project(&stack.name).await?;
    let task = pick::running_or_one_off(stack, view.as_ref(), service, args.index)?;
    let tty = !args.no_tty && !args.detach && terminal::interactive();
    let start = ExecStart {
        task: task.task.id.to_string(),
        args: command.to_vec(),
        env: project::resolve_env_flags(global, &args.env)?,
        user: args.user.clone(),
        working_dir: args.workdir.clone(),
        tty,
        size: terminal::size().filter(|_| tty),
        stdin: !args.detach,
        privileged: args.privileged,
        detached: args.detach,
        outlives_client: true,
        ..ExecStart::default()
    };
    let session = Session::open(&client.at(task).await?, Kind::Exec, start).await?;
    if args.detach {
        return Ok(());
    }
    exec_session::exit_with(session.run_to_exit(&Terminal).await?)
}
