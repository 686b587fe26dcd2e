//! The subcommands of `orc engine` that work only on the engine's own host.

use std::os::unix::process::CommandExt;
use std::time::Duration;

use client::Site;
use client::engine::dirs::Dirs;
use client::engine::service;
use client::engine::{privileges, start};
use client::failure::{Context, Failure, Outcome};
use engine::{install, serve};

use crate::command::docker;
use crate::command::engine::Command;
use crate::executor::run_async;
use crate::global::Global;
use crate::output::{Output, error, raw};

/// Runs the subcommand.
pub(crate) fn manage_engine(command: &Command, global: &Global, output: &Output) -> Outcome {
    let dirs = || match command {
        // Other programs run these, with the variables and the home directory of any user.
        Command::Run { .. }
        | Command::Connect { .. }
        | Command::Shutdown {
            if_host_stops: true,
        } => Dirs::new(global.data_dir.as_deref()),
        _ => global.local_dirs("engine"),
    };
    match command {
        Command::Connect { read_only, user } => {
            super::connect::run(global.data_dir.as_deref(), *read_only, user.as_deref())
        }
        Command::Run { idle, child } => {
            let idle = (*idle > 0).then(|| Duration::from_secs(*idle));
            if *child {
                return self::child(&dirs()?, idle, output);
            }
            serve::run(&dirs()?, idle, || {
                output.note("engine started");
                install::notify_ready();
            })
        }
        Command::Stop => {
            let ran = start::stop(&dirs()?)?;
            output.note(if ran {
                "engine stopped; containers keep running"
            } else {
                "engine: not running"
            });
            Ok(())
        }
        Command::Restart => {
            run_async(check_release(&dirs()?))?;
            engine::shutdown::restart(&dirs()?)?;
            output.note(concat!(
                "engine restarted with orc ",
                env!("CARGO_PKG_VERSION")
            ));
            Ok(())
        }
        Command::Shutdown { if_host_stops } => {
            if !if_host_stops || service::is_host_stopping() {
                engine::shutdown::run(&dirs()?)?;
                output.note("containers and engine stopped");
            }
            Ok(())
        }
        Command::Backend { name } => run_async(docker::backend(name.as_deref(), &dirs()?, output)),
        Command::Metrics { address } => metrics(address.as_deref(), &dirs()?, output),
        Command::Logs => print_log(&dirs()?, output),
        Command::Status { .. } | Command::Record { .. } => unreachable!("they work on any host"),
        Command::Install => install(&dirs()?, output),
        Command::Uninstall => uninstall(&dirs()?, output),
    }
}

fn uninstall(dirs: &Dirs, output: &Output) -> Outcome {
    privileges::check()?;
    output.note(if install::uninstall(dirs)? {
        "service removed; containers keep running"
    } else {
        "the engine is not installed as a system service"
    });
    Ok(())
}

fn metrics(address: Option<&str>, dirs: &Dirs, output: &Output) -> Outcome {
    if let Some(text) = address {
        let parsed = text
            .parse()
            .ok()
            .filter(|address: &std::net::SocketAddr| address.port() > 0);
        if parsed.is_none() && text != "off" {
            return Err(
                Failure::new(format!("`{text}` is not an address with a port"))
                    .hint("use `127.0.0.1:9323` for this machine only, or `0.0.0.0:9323`"),
            );
        }
        run_async(check_release(dirs))?;
        if client::engine::metrics::set(dirs, parsed)? {
            engine::shutdown::restart(dirs)?;
        }
    }
    output.line(
        &client::engine::metrics::address(dirs).map_or("off".to_owned(), |address| {
            format!("http://{address}/metrics")
        }),
    );
    Ok(())
}

fn install(dirs: &Dirs, output: &Output) -> Outcome {
    privileges::check()?;
    run_async(check_release(dirs))?;
    let file = install::install(dirs)?;
    output.note(&format!(
        "installed the engine as a {} service: `{}`",
        if rustix::process::geteuid().is_root() {
            "system"
        } else {
            "user"
        },
        file.display()
    ));
    if let Some(command) = install::missing_linger() {
        output.warning(&format!(
            "stacks run only while you are logged in; to start them at boot, run `{command}`"
        ));
    }
    Ok(())
}

/// Runs the engine in its own session. Until it is ready, it reports errors to the command that started it.
fn child(dirs: &Dirs, idle: Option<Duration>, output: &Output) -> Outcome {
    // Signals from the caller's terminal, such as Ctrl-C, must not reach the engine.
    rustix::process::setsid().doing(|| "cannot leave the caller's session".to_owned())?;
    runtime::leave_unit(
        std::process::id(),
        &host_ops::abilities::Abilities::detect(),
    );
    let mut ready = false;
    let result = serve::run(dirs, idle, || {
        raw::stdout(start::READY.as_bytes());
        raw::close_stdout();
        ready = true;
    });
    match result {
        Err(failure) if !ready => {
            raw::stdout(error::render(&failure).as_bytes());
            Err(Failure::Exit(1))
        }
        Err(failure) => {
            output.failure(&failure);
            Err(Failure::Exit(1))
        }
        Ok(()) => Ok(()),
    }
}

async fn check_release(dirs: &Dirs) -> Outcome {
    match Site::local(dirs.clone()).running().await? {
        Some(mut client) => client.check_replaceable().await,
        None => Ok(()),
    }
}

/// Prints the log files, and then becomes `journalctl` if the engine is a service of systemd.
fn print_log(dirs: &Dirs, output: &Output) -> Outcome {
    output.data(&String::from_utf8_lossy(&engine::log::files(dirs)?));
    match engine::log::journal(dirs) {
        Some(mut command) => Err(command.exec()).doing(|| "cannot run `journalctl`".to_owned()),
        None => Ok(()),
    }
}
