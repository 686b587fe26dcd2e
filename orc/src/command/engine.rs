//! `orc engine`: manages the background engine, which other commands start automatically.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::time::Duration;

use client::cluster::Timestamp;
use serde_json::json;

use super::images::bytes;
use crate::global::Global;
use crate::limits;
use crate::output::form::Form;
use crate::output::{Output, error, raw};
use client::api::node::Done;
use client::engine::dirs::Dirs;
use client::engine::service::{self, Init, Service};
use client::engine::{log, privileges, start};
use client::failure::{Context, Failure, Outcome};
use client::nodes::Nodes;
use client::now_ms;
use client::task_text;
use client::{Reply, Site};
use engine::{install, serve};

/// The subcommands of `orc engine`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Run the engine in the foreground
    Run {
        /// Exit after this many seconds with no stacks and no clients; 0 means never
        #[arg(long, value_name = "SECONDS", env = "ORC_ENGINE_IDLE", default_value_t = limits::ENGINE_IDLE_SECONDS)]
        idle: u64,
        /// Set by commands that start the engine: report on standard output when it is ready
        #[arg(long, hide = true)]
        child: bool,
    },
    /// Show whether the engine is running, and its version
    Status {
        #[command(flatten)]
        format: Form,
    },
    /// Stop the engine; containers keep running
    Stop,
    /// Restart the engine with this orc binary; containers keep running
    Restart,
    /// Stop all containers on this machine, dependents first, then stop the engine
    Shutdown {
        /// Set by the shutdown unit: do nothing unless systemd is shutting the machine down
        #[arg(long, hide = true)]
        if_host_stops: bool,
    },
    /// Show or set the container backend of this machine
    Backend {
        /// Backend to use [default: show the current backend]
        ///
        /// `native` is orc's built-in runtime. `docker` uses the Docker daemon at `DOCKER_HOST` or
        /// `/var/run/docker.sock`.
        #[arg(value_parser = ["native", "docker"])]
        name: Option<String>,
    },
    /// Show or set the address where this machine serves Prometheus metrics
    Metrics {
        /// Listen address, or `off` [default: show the current address]
        ///
        /// For example, `127.0.0.1:9323` or `0.0.0.0:9323`.
        address: Option<String>,
    },
    /// Show or set whether nodes record resource usage for `orc ui`
    ///
    /// While recording is on, all nodes keep the last hour of resource usage for the dashboard's
    /// charts.
    Record {
        /// Turn recording on or off [default: show the current setting]
        #[arg(value_parser = ["on", "off"])]
        choice: Option<String>,
    },
    /// Serve a remote client over SSH; `orc -H` runs this on the server
    Connect {
        /// Refuse all changes and all file access
        ///
        /// Use this in a forced command in `authorized_keys` to create a read-only SSH key.
        #[arg(long)]
        read_only: bool,
        /// Act as this user, with the roles from `orc access grant`
        ///
        /// `orc access key` prints a line for `authorized_keys` that uses this option.
        #[arg(long = "as", value_name = "USER", conflicts_with = "read_only", value_parser = super::access::user_name)]
        user: Option<String>,
    },
    /// Print the engine log
    Logs,
    /// Install the engine as a system service, so that stacks start at boot
    Install,
    /// Remove the engine's system service; containers keep running
    Uninstall,
}

/// Runs the subcommand.
pub(crate) fn run(command: &Command, global: &Global, output: &Output) -> Outcome {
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
        Command::Status { format } => super::run_async(status(global.site()?, format, output)),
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
            super::run_async(refuse_newer_engine(&dirs()?))?;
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
        Command::Backend { name } => {
            super::run_async(super::docker::backend(name.as_deref(), &dirs()?, output))
        }
        Command::Metrics { address } => metrics(address.as_deref(), &dirs()?, output),
        Command::Record { choice } => super::run_async(record(choice.as_deref(), global, output)),
        Command::Logs => {
            print_log(&dirs()?.log(), output)?;
            print_journal(&dirs()?)
        }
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

async fn record(choice: Option<&str>, global: &Global, output: &Output) -> Outcome {
    const DOING: &str = "cannot show the recording";
    let nodes = Nodes::all(&mut global.connect().await?).await?;
    if let Some(choice) = choice {
        output.missing(&nodes.record(choice == "on").await)?;
        output.line(choice);
        return Ok(());
    }
    for (name, mut client) in nodes.clients() {
        let reply = client.node.recorded(client.request(Done {})).await;
        let choice = match reply {
            Err(status) if status.code() == tonic::Code::Unimplemented => "needs an upgrade",
            reply => ["off", "on"][usize::from(reply.or_refused(DOING)?.is_on)],
        };
        output.line(format!("{name}  {choice}").trim_start());
    }
    output.missing(&nodes.failures(DOING))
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
        super::run_async(refuse_newer_engine(dirs))?;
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
    super::run_async(refuse_newer_engine(dirs))?;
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
            raw::stdout(error::render(&failure, false).as_bytes());
            Err(Failure::Exit(1))
        }
        Err(failure) => {
            output.failure(&failure);
            Err(Failure::Exit(1))
        }
        Ok(()) => Ok(()),
    }
}

async fn refuse_newer_engine(dirs: &Dirs) -> Outcome {
    match Site::local(dirs.clone()).running().await? {
        Some(mut client) => client.refuse_newer_engine().await,
        None => Ok(()),
    }
}

async fn status(site: &Site, format: &Form, output: &Output) -> Outcome {
    let Some(mut client) = site.running().await? else {
        match format {
            Form::Table => output.line("engine: not running (starts automatically when needed)"),
            _ => {
                let object = json!({"Running": false, "DataDir": site.data_dir()});
                format.objects(&[object], output)?;
            }
        }
        // `systemctl status` returns 3 for a service that is not running, too.
        return Err(Failure::Exit(3));
    };
    let version = client.version().await?;
    let stacks = client.list(None).await?;
    let cache = client.build_cache().await?;
    let host = site.host().unwrap_or_default();
    if !format.is_table() {
        let run_dir = site.dirs().map_or_else(
            || format!("ssh://{host}"),
            |dirs| dirs.run.display().to_string(),
        );
        let object = json!({
            "Running": true, "Pid": version.pid, "Version": version.program, "BuildID": version.build_id,
            "EngineID": version.engine_id, "StartedAt": version.started_at_ms, "DataDir": site.data_dir(),
            "RunDir": run_dir, "BuildCacheBytes": cache.bytes, "BuildCacheLimitBytes": cache.limit_bytes, "Stacks": stacks.iter().map(|stack| stack.name.0.clone()).collect::<Vec<_>>(),
        });
        return format.objects(&[object], output);
    }
    let since = task_text::span(Timestamp(now_ms()), Timestamp(version.started_at_ms));
    output.line(&format!(
        "running for {since} as pid {} (orc {}, id {})",
        version.pid, version.program, version.engine_id
    ));
    output.line(&format!("stacks  {}", stacks.len()));
    let (size, limit) = (bytes(cache.bytes), bytes(cache.limit_bytes));
    output.line(&format!("builds  {size} cached of at most {limit}"));
    output.line(&format!("data    {}", site.data_dir().display()));
    output.line(&match site.dirs() {
        Some(dirs) => format!("socket  {}", dirs.socket().display()),
        None => format!("host    {host}"),
    });
    Ok(())
}

fn print_log(path: &Path, output: &Output) -> Outcome {
    for part in [log::older(path), path.to_owned()] {
        match std::fs::read(&part) {
            Ok(bytes) => output.data(&String::from_utf8_lossy(&bytes)),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => {
                return Err(
                    Failure::new(format!("cannot read `{}`", part.display())).because(&error)
                );
            }
        }
    }
    Ok(())
}

/// Becomes `journalctl` if the engine is a service of systemd.
fn print_journal(dirs: &Dirs) -> Outcome {
    let Some(service) = Service::installed(dirs).filter(|service| service.init == Init::Systemd)
    else {
        return Ok(());
    };
    let (unit, name) = (
        if service.is_users() {
            "--user-unit"
        } else {
            "--unit"
        },
        service.name,
    );
    let mut command = std::process::Command::new("journalctl");
    let error = command
        .args(["--no-pager", "--output=cat", unit, &name])
        .exec();
    Err(Failure::new(format!("cannot run `journalctl {unit} {name}`")).because(&error))
}
