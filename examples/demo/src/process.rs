//! Tools that wait, exit, or describe their process.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::time::Duration;

use tokio::signal::unix::{SignalKind, signal};

use super::{Outcome, block_on, number, required};
use crate::raw;

pub(super) fn print(line: &str) {
    raw::stdout(format!("{line}\n").as_bytes());
}

/// Waits until the time is over or SIGTERM arrives. Without a handler the kernel ignores SIGTERM
/// for PID 1.
pub(super) fn sleep(args: &[String]) -> Outcome {
    let seconds: Option<f64> = if args.is_empty() {
        None
    } else {
        Some(number(args, 0, 0.0)?)
    };
    sleep_until_signal(seconds)?;
    Ok(0)
}

fn sleep_until_signal(seconds: Option<f64>) -> Result<(), String> {
    let length = match seconds {
        None => Duration::MAX,
        Some(seconds) => Duration::try_from_secs_f64(seconds).map_err(|error| error.to_string())?,
    };
    block_on(async {
        let mut terminate = signal(SignalKind::terminate()).map_err(|error| error.to_string())?;
        let mut interrupt = signal(SignalKind::interrupt()).map_err(|error| error.to_string())?;
        tokio::select! {
            () = tokio::time::sleep(length) => {}
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        Ok(())
    })
}

/// Waits forever and ignores SIGTERM, so that only SIGKILL ends it.
pub(super) fn stubborn(_: &[String]) -> Outcome {
    block_on(async {
        let mut terminate = signal(SignalKind::terminate()).map_err(|error| error.to_string())?;
        print("started");
        while terminate.recv().await.is_some() {
            print("ignored SIGTERM");
        }
        Ok(0)
    })
}

/// Prints numbers, one per line, which makes gaps in a log visible.
pub(super) fn count(args: &[String]) -> Outcome {
    let pause = Duration::from_millis(number(args, 0, 100)?);
    block_on(async {
        let mut terminate = signal(SignalKind::terminate()).map_err(|error| error.to_string())?;
        let mut ticks = tokio::time::interval(pause.max(Duration::from_millis(1)));
        let mut number: u64 = 0;
        loop {
            tokio::select! {
                _ = ticks.tick() => {
                    number += 1;
                    print(&number.to_string());
                }
                _ = terminate.recv() => return Ok(0),
            }
        }
    })
}

/// Exits with a code, after a delay.
pub(super) fn exit(args: &[String]) -> Outcome {
    required(args, 0, "the code")?;
    sleep_until_signal(Some(number(args, 1, 0.0)?))?;
    number(args, 0, 0)
}

pub(super) fn echo(args: &[String]) -> Outcome {
    print(&args.join(" "));
    Ok(0)
}

/// Prints all environment variables, or one.
pub(super) fn env(args: &[String]) -> Outcome {
    if let Some(name) = args.first() {
        let value = std::env::var_os(name).ok_or_else(|| format!("`{name}` is not set"))?;
        print(&value.to_string_lossy());
        return Ok(0);
    }
    let mut all: Vec<String> = std::env::vars_os()
        .map(|(name, value)| format!("{}={}", name.to_string_lossy(), value.to_string_lossy()))
        .collect();
    all.sort_unstable();
    print(&all.join("\n"));
    Ok(0)
}

/// Prints user, groups and working directory.
pub(super) fn id(_: &[String]) -> Outcome {
    let mut groups: Vec<u32> = rustix::process::getgroups()
        .map_err(|error| error.to_string())?
        .into_iter()
        .map(rustix::process::Gid::as_raw)
        .collect();
    groups.sort_unstable();
    let directory = std::env::current_dir().map_err(|error| error.to_string())?;
    let (uid, gid) = (
        rustix::process::geteuid().as_raw(),
        rustix::process::getegid().as_raw(),
    );
    print(&format!(
        "uid={uid} gid={gid} groups={groups:?} cwd={}",
        directory.display()
    ));
    Ok(0)
}

/// Prints the lines of `/proc/self/status` that describe the confinement, and the limit of open
/// files.
pub(super) fn status(_: &[String]) -> Outcome {
    let read =
        |path: &str| std::fs::read_to_string(path).map_err(|error| format!("{path}: {error}"));
    let wanted = ["Uid:", "Gid:", "Groups:", "NoNewPrivs:", "Seccomp:", "Cap"];
    for line in read("/proc/self/status")?.lines() {
        if wanted.iter().any(|start| line.starts_with(start)) {
            print(&line.split_whitespace().collect::<Vec<_>>().join(" "));
        }
    }
    for line in read("/proc/self/limits")?
        .lines()
        .filter(|line| line.starts_with("Max open files"))
    {
        print(&line.split_whitespace().collect::<Vec<_>>().join(" "));
    }
    Ok(0)
}

/// Prints the size of the terminal on standard input.
pub(super) fn tty(_: &[String]) -> Outcome {
    match rustix::termios::tcgetwinsize(io::stdin()) {
        Ok(size) => print(&format!("terminal {}x{}", size.ws_col, size.ws_row)),
        Err(_) => print("no terminal"),
    }
    Ok(0)
}

pub(super) fn daemon(_: &[String]) -> Outcome {
    let mut stubborn = Command::new("/proc/self/exe");
    stubborn
        .args(["demo", "stubborn"])
        .stdin(Stdio::null())
        .process_group(0);
    stubborn
        .spawn()
        .map_err(|error| format!("cannot start the background process: {error}"))?;
    Ok(0)
}
