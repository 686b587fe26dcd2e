//! `orc route`: shows the routes of all stacks, and changes the settings of their proxy and certificates.

mod settings;

use client::cluster::routes::Action;
use client::cluster::{ServiceKey, Timestamp};
use client::failure::Outcome;
use client::status::routes::Routes;
use serde_json::json;

use self::settings::SetArgs;
use super::logs;
use crate::global::Global;
use crate::output::Output;
use crate::output::form::Form;
use crate::output::table::Table;

/// The subcommands of `orc route`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// List routes with their replicas, certificates and problems
    #[command(alias = "list")]
    Ls {
        #[command(flatten)]
        format: Form,
        /// Also list the automatic `SERVICE.STACK.localhost` hostnames
        #[arg(short, long)]
        all: bool,
    },
    /// Show the reverse proxy's logs from all nodes
    ///
    /// The logs give the cause of each 5xx response that the reverse proxy itself has sent. They
    /// include each request if you have run `orc route set --access-log`.
    Logs(logs::Range),
    /// Order missing TLS certificates now, as far as the CA's rate limits allow
    Retry,
    /// Show or change the reverse proxy settings, which apply to all routes
    ///
    /// Pass `''` to reset a setting to its default, except for `--http-port`, `--https-port` and
    /// `--access-log`.
    #[command(after_help = "\
Examples:
  orc route set                                 Show the current settings
  orc route set --access-log                    Log each request
  orc route set --https-port 8443               Serve HTTPS on another port
  orc route set --trusted-proxies 192.0.2.10    Run behind an HTTP load balancer
  orc route set --proxy-protocol 192.0.2.10     Run behind a TCP load balancer")]
    Set(Box<SetArgs>),
}

/// Runs the subcommand.
pub(crate) async fn run(command: &Command, global: &Global, output: &Output) -> Outcome {
    let mut client = global.connect().await?;
    match command {
        Command::Ls { format, all } => list(&client.routes(false).await?, format, *all, output),
        Command::Logs(range) => {
            logs::of_stack(&ServiceKey::proxy().stack.0, range, global, output).await
        }
        Command::Retry => {
            client.change_routing(Action::Retry).await?;
            output.note(
                "missing certificates are ordered as soon as the limits allow; see `orc route ls`",
            );
            Ok(())
        }
        Command::Set(args) => {
            client.restart_if_outdated(output).await?;
            let old = client.routes_overview().await?.settings;
            let new = args.change(old.clone())?;
            if new.host_ports() != old.host_ports() || new.ports != old.ports {
                client.check_route_ports(&new).await?;
            }
            if new != old {
                client.change_routing(Action::Set(new.clone())).await?;
                client.await_proxy().await?;
                client
                    .routes(true)
                    .await?
                    .problems
                    .iter()
                    .for_each(|text| output.warning(text));
            }
            settings::show(&new, output);
            Ok(())
        }
    }
}

fn list(routes: &Routes, format: &Form, all: bool, output: &Output) -> Outcome {
    let now = Timestamp(client::now_ms());
    let mut table = Table::new(&[
        "URL",
        "STACK",
        "TO",
        "REQUESTS",
        "5XX",
        "CERTIFICATE",
        "PROBLEM",
    ]);
    let mut rows = Vec::new();
    for (id, route) in routes
        .overview
        .routes
        .iter()
        .filter(|(_, own)| all || !own.is_alias)
    {
        let problems = routes.faults_of(id, route, now);
        let (traffic, problem) = (routes.traffic(id), problems.join("; "));
        let (stack, to) = (&route.owner.stack.0, Routes::targets_text(route));
        let certificate = routes.certificate_text(&route.host, now);
        rows.push(json!({
            "URL": route.url, "Host": route.host, "Stack": stack, "Service": route.owner.service, "To": to,
            "Requests": traffic.requests, "Errors": traffic.errors, "Certificate": certificate,
            "ExpiresAt": routes.expiry(&route.host).map(client::docker::rfc3339), "Problem": problem,
            "Maintenance": route.is_in_maintenance,
        }));
        let counts = [traffic.requests, traffic.errors].map(|count| count.to_string());
        let exact = if id.starts_with('=') { " (exact)" } else { "" };
        table.row(
            [format!("{}{exact}", route.url), stack.clone(), to]
                .into_iter()
                .chain(counts)
                .chain([certificate, problem]),
        );
    }
    routes.problems.iter().for_each(|text| output.warning(text));
    format.listing(&rows, &table.without_empty_columns(), output)
}
