//! The tools in the built-in image `orc/demo`. Its program is `orc` itself, called as `demo`.
//!
//! The example stack and the end-to-end tests use them, so neither needs another image: a web
//! server that names its replica, a persistent key-value store, a client for both, and helpers to
//! inspect containers without a shell.

mod client;
mod dns;
mod echo;
mod files;
mod health;
mod http;
mod limits;
mod process;
mod raw;
mod serve;
mod server;
mod store;
#[cfg(any(debug_assertions, feature = "testing"))]
#[path = "../../../tests/tools/mod.rs"]
mod testing;
mod work;

use std::ffi::OsString;
use std::process::ExitCode;

/// The result of a tool: its exit code, or an error message (exit code 1).
type Outcome = Result<u8, String>;

/// A tool of the image.
struct Tool {
    name: &'static str,
    usage: &'static str,
    about: &'static str,
    run: fn(&[String]) -> Outcome,
}

const TOOLS: &[Tool] = &[
    tool(
        "serve",
        "[PORT]",
        "serve the name of this replica, /healthz, the files in /pages, and /kv/KEY from $STORE",
        serve::run,
    ),
    tool(
        "work",
        "PORT MILLISECONDS [busy]",
        "serve requests one at a time, and /metrics; PUT /milliseconds changes the time",
        work::run,
    ),
    tool(
        "store",
        "[PORT]",
        "serve a key-value store from $DATA or /data",
        store::run,
    ),
    tool(
        "seed",
        "URL KEY=VALUE...",
        "store values and exit",
        client::seed,
    ),
    tool("get", "URL", "print the content of a URL", client::get),
    tool("put", "URL TEXT", "store a text", client::put),
    tool(
        "resolve",
        "NAME|ADDRESS...",
        "print the result of a DNS lookup",
        dns::run,
    ),
    tool(
        "health",
        "[PORT] [SERVICE...]",
        "serve gRPC health checks that report SERVING",
        health::run,
    ),
    tool(
        "tcp-echo",
        "[PORT]",
        "send the host name, then repeat each line",
        echo::tcp,
    ),
    tool(
        "udp-echo",
        "[PORT]",
        "answer datagrams with the host name and their text",
        echo::udp,
    ),
    tool(
        "udp-send",
        "HOST:PORT TEXT",
        "send a datagram and print the answer",
        echo::send,
    ),
    tool(
        "sleep",
        "[SECONDS]",
        "wait for this time, or for SIGTERM",
        process::sleep,
    ),
    tool(
        "stubborn",
        "",
        "wait forever and ignore SIGTERM",
        process::stubborn,
    ),
    tool(
        "daemon",
        "",
        "start `demo stubborn` in the background and exit",
        process::daemon,
    ),
    tool(
        "count",
        "[MILLISECONDS]",
        "print 1, 2, 3, ..., one per line",
        process::count,
    ),
    tool(
        "exit",
        "CODE [SECONDS]",
        "exit with this code, after a delay",
        process::exit,
    ),
    tool("echo", "TEXT...", "print the arguments", process::echo),
    tool(
        "env",
        "[NAME]",
        "print all environment variables, or one",
        process::env,
    ),
    tool(
        "id",
        "",
        "print user, groups and working directory",
        process::id,
    ),
    tool(
        "status",
        "",
        "print capabilities, seccomp mode and limits",
        process::status,
    ),
    tool("tty", "", "print the size of the terminal", process::tty),
    tool(
        "cat",
        "[PATH...]",
        "print files, or standard input",
        files::cat,
    ),
    tool("ls", "[PATH]", "list a directory", files::ls),
    tool(
        "stat",
        "PATH...",
        "print type, mode, owner and size",
        files::stat,
    ),
    tool(
        "write",
        "PATH [TEXT]",
        "write a text or standard input to a file",
        files::write,
    ),
    tool("rm", "PATH...", "remove files", files::rm),
];

const fn tool(
    name: &'static str,
    usage: &'static str,
    about: &'static str,
    run: fn(&[String]) -> Outcome,
) -> Tool {
    Tool {
        name,
        usage,
        about,
        run,
    }
}

/// Runs the tool with the name in the first argument.
pub fn main(args: Vec<OsString>) -> ExitCode {
    let args: Vec<String> = args
        .into_iter()
        .map(|arg| arg.to_string_lossy().into_owned())
        .collect();
    let Some((name, rest)) = args.split_first() else {
        raw::stderr(&usage());
        return ExitCode::from(2);
    };
    let Some(tool) = tools().find(|tool| tool.name == name) else {
        raw::stderr(&usage());
        return ExitCode::from(if matches!(name.as_str(), "help" | "--help" | "-h") {
            0
        } else {
            2
        });
    };
    match (tool.run)(rest) {
        Ok(code) => ExitCode::from(code),
        Err(message) => {
            raw::stderr(&format!("demo {name}: {message}\n"));
            ExitCode::from(1)
        }
    }
}

fn tools() -> impl Iterator<Item = &'static Tool> {
    [
        TOOLS,
        #[cfg(any(debug_assertions, feature = "testing"))]
        testing::TOOLS,
    ]
    .into_iter()
    .flatten()
}

fn usage() -> String {
    let mut text = String::from("usage: demo TOOL [ARGUMENT...]\n\n");
    for tool in tools() {
        text.push_str(&format!(
            "  {:<26} {}\n",
            format!("{} {}", tool.name, tool.usage),
            tool.about
        ));
    }
    text
}

/// Returns an argument as a number, or the default if it is missing.
fn number<T: std::str::FromStr>(args: &[String], index: usize, default: T) -> Result<T, String> {
    match args.get(index) {
        None => Ok(default),
        Some(text) => text
            .parse()
            .map_err(|_| format!("`{text}` is not a valid number")),
    }
}

/// Returns an argument, or an error if it is missing.
fn required<'a>(args: &'a [String], index: usize, name: &str) -> Result<&'a str, String> {
    args.get(index)
        .map(String::as_str)
        .ok_or_else(|| format!("{name} is missing"))
}

/// Runs a future on this thread, because a tool should use as little memory as possible.
fn block_on<T>(future: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| format!("cannot start: {error}"))?;
    // With its own type, each tool would be compiled several times, together with the runtime's loop.
    let future: std::pin::Pin<Box<dyn Future<Output = _>>> = Box::pin(future);
    runtime.block_on(future)
}

/// Returns the host name of this container.
fn hostname() -> String {
    rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned()
}
