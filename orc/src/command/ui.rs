//! `orc ui`: serves the dashboard to one user, or manages the dashboard that the cluster serves to a team.

use client::Client;
use client::cluster::ServiceKey;
use client::cluster::access::{Action, DashboardSettings, ForwardAuth};
use client::failure::Outcome;
use dashboard::Dashboard;

use crate::global::Global;
use crate::output::Output;

/// Flags of `orc ui`.
#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Option<Command>,
    /// Port to listen on at 127.0.0.1 [default: a free port]
    #[arg(long, default_value_t = 0, hide_default_value = true)]
    port: u16,
    /// Hide all actions in the dashboard, and refuse all changes
    #[arg(long)]
    read_only: bool,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Serve a shared dashboard at a permanent address
    ///
    /// The dashboard runs on every manager, behind the built-in reverse proxy. Each user sees what
    /// their roles from `orc access` allow. Running the command again replaces all settings.
    Enable(EnableArgs),
    /// Stop the shared dashboard, and end all its sessions
    Disable,
    /// Print a link that signs you in to the shared dashboard
    ///
    /// The link works once, within five minutes.
    Login {
        /// Create the link for another user (admins only)
        #[arg(long = "as", value_name = "USER", value_parser = super::access::user_name)]
        user: Option<String>,
    },
}

#[derive(Debug, clap::Args)]
struct EnableArgs {
    /// Hostname of the dashboard, such as `ops.example.org`
    #[arg(value_name = "HOST", value_parser = host_name)]
    name: String,
    /// External secret with a certificate and its key [default: order a certificate]
    #[arg(long, value_name = "SECRET")]
    certificate: Option<String>,
    /// Sign users in through a forward authentication service instead of login links
    ///
    /// For example, `login/sso:9091/verify` asks the service `sso` of the stack `login`.
    #[arg(long, value_name = "STACK/SERVICE:PORT/PATH", value_parser = auth_service)]
    auth: Option<(ServiceKey, String)>,
    /// Header in which the authentication service returns the user's name
    #[arg(
        long,
        value_name = "HEADER",
        default_value = "Remote-User",
        requires = "auth"
    )]
    auth_header: String,
}

fn host_name(text: &str) -> Result<String, String> {
    let host = text.to_lowercase();
    match compose_spec::is_host_name(&host) && !host.contains('*') {
        true => Ok(host),
        false => Err(
            "expected a hostname without a scheme, port or path, such as `ops.example.org`"
                .to_owned(),
        ),
    }
}

fn auth_service(text: &str) -> Result<(ServiceKey, String), String> {
    let parts = text
        .split_once(':')
        .and_then(|(key, endpoint)| Some((key.parse().ok()?, endpoint.to_owned())));
    parts.ok_or_else(|| {
        "expected STACK/SERVICE:PORT/PATH, such as `login/sso:9091/verify`".to_owned()
    })
}

/// Runs the subcommand, or else serves until the user ends it.
pub(crate) async fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    let Some(command) = &args.command else {
        let dashboard =
            Dashboard::open(global.site()?.clone(), args.port, args.read_only, output).await?;
        output.line(dashboard.link());
        output.note(
            "Open this link in a browser, and do not share it. Press Ctrl-C to stop the dashboard.",
        );
        dashboard.serve().await;
        return Ok(());
    };
    let mut client = global.connect().await?;
    client.restart_if_outdated(output).await?;
    match command {
        Command::Enable(args) => enable(args, &mut client, output).await?,
        Command::Disable => {
            client
                .change_access(&Action::SetDashboard(None), "cannot disable the dashboard")
                .await?;
            output.note("the shared dashboard is off");
        }
        Command::Login { user } => {
            let (link, user) = client.login_link(user.as_deref()).await?;
            output.line(&link);
            output.note(&format!(
                "Open this link within five minutes to sign in as `{user}`. It works only once."
            ));
        }
    }
    Ok(())
}

async fn enable(args: &EnableArgs, client: &mut Client, output: &Output) -> Outcome {
    let auth = args.auth.clone().map(|(service, endpoint)| ForwardAuth {
        service,
        endpoint,
        header: args.auth_header.clone(),
        // The engine chooses it.
        proof: String::new(),
    });
    let settings = DashboardSettings {
        host: args.name.clone(),
        certificate: args.certificate.clone(),
        auth,
    };
    client.prepare_route_ports(output).await?;
    client
        .change_access(
            &Action::SetDashboard(Some(settings)),
            "cannot enable the dashboard",
        )
        .await?;
    client.await_dashboard(output).await?;
    output.line(&client.users().await?.dashboard_url.unwrap_or_default());
    if args.auth.is_none() {
        output.note("run `orc ui login` to sign in");
    }
    Ok(())
}

/// Runs the shared dashboard in its container, and returns its exit code.
pub(crate) fn container_main(host: &str, user_header: Option<&str>) -> i32 {
    let served = crate::executor::run_async(dashboard::serve_shared(host, user_header));
    let output = Output::new(Default::default(), Default::default());
    served
        .inspect_err(|failure| output.failure(failure))
        .is_err()
        .into()
}
