//! `orc port`: shows the host port of a container port.

use client::cluster::view::{PublishedPort, ServiceView};

use crate::global::Global;
use crate::output::Output;
use crate::project;
use client::failure::{Failure, Outcome};
use client::pick;

/// Flags of `orc port`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Protocol of the port
    #[arg(long, default_value = "tcp", value_parser = ["tcp", "udp"])]
    protocol: String,
    /// Replica number, if the service has several replicas
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    index: u32,
    /// Service that publishes the port
    service: String,
    /// Container port [default: all published ports]
    private_port: Option<u16>,
}

/// Prints host addresses, one per line.
pub(crate) async fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    let stack = project::existing_stack(global, output).await?;
    let mut client = global.connect().await?;
    let view = client.project(&stack.name).await?;
    let found = pick::services(&stack, view.as_ref(), std::slice::from_ref(&args.service))?;
    let wanted = |port: &&PublishedPort| {
        port.protocol == args.protocol
            && port.slot.is_none_or(|slot| slot == args.index)
            && args.private_port.is_none_or(|target| target == port.target)
    };
    let ports: Vec<&PublishedPort> = found
        .iter()
        .flat_map(|(_, service)| &service.ports)
        .filter(wanted)
        .collect();
    let is_running =
        |service: &ServiceView| service.tasks.values().any(|task| task.task.is_alive());
    if ports.is_empty() && !found.iter().any(|(_, service)| is_running(service)) {
        let message = format!(
            "service `{}` is not running, so its ports are not published",
            args.service
        );
        return Err(
            Failure::new(message).hint(format!("run `orc why {}` to find out why", args.service))
        );
    }
    if ports.is_empty() {
        let which = args.private_port.map_or_else(
            || "any port".to_owned(),
            |port| format!("port {port}/{}", args.protocol),
        );
        return Err(Failure::new(format!(
            "service `{}` does not publish {which}",
            args.service
        )));
    }
    for port in ports {
        let host = port
            .host_ip
            .unwrap_or_else(|| std::net::Ipv4Addr::UNSPECIFIED.into());
        output.line(&std::net::SocketAddr::new(host, port.host_port).to_string());
    }
    Ok(())
}
