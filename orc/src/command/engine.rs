//! `orc engine`: manages the background engine, which other commands start automatically.

use client::cluster::Timestamp;
use serde_json::json;

use super::images::bytes;
use crate::global::Global;
use crate::limits;
use crate::output::Output;
use crate::output::form::Form;
use client::api::node::Done;
use client::engine::service::Service;
use client::failure::{Failure, Outcome};
use client::now_ms;
use client::status::nodes::Nodes;
use client::status::task_text;
use client::{Reply, Site};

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
    match command {
        Command::Status { format } => {
            crate::executor::run_async(status(global.site()?, format, output))
        }
        Command::Record { choice } => {
            crate::executor::run_async(record(choice.as_deref(), global, output))
        }
        Command::Logs if global.remote()?.is_some() => crate::executor::run_async(async {
            let text = global.connect().await?.engine_log().await?;
            output.data(&String::from_utf8_lossy(&text));
            Ok(())
        }),
        _ => crate::local::manage_engine(command, global, output),
    }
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
        let choice = ["off", "on"][usize::from(reply.or_refused(DOING)?.is_on)];
        output.line(format!("{name}  {choice}").trim_start());
    }
    output.missing(&nodes.failures(DOING))
}

async fn status(site: &Site, format: &Form, output: &Output) -> Outcome {
    let Some(mut client) = site.running().await? else {
        let service = site.dirs().and_then(Service::installed);
        match format {
            Form::Table if service.is_some_and(|service| service.is_starting()) => output.line(
                "engine: not running (its service is starting or keeps failing; see `orc engine logs`)",
            ),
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
