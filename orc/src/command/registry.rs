//! `orc registry`: manages the registry logins that the engine stores for stacks.

use client::cluster::RegistryLogin;
use client::cluster::access::check_pattern;
use client::docker::rfc3339;
use client::failure::{Failure, Outcome};
use serde_json::json;

use super::join::show_done;
use super::login::CredentialFlags;
use crate::global::Global;
use crate::output::Output;
use crate::output::form::Form;
use crate::output::table::Table;

/// The subcommands of `orc registry`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Store a registry login for stacks, or replace it
    ///
    /// The login is encrypted, and applies to the pulls and builds of all managers. Pushes use `orc login`.
    #[command(after_help = "\
Examples:
  orc registry add registry.example --stack shop
      Ask for a login that only the stack `shop` may use
  orc registry add registry.example -u ci --password-stdin < token.txt
      Store a login for all stacks")]
    Add(AddArgs),
    /// List stored registry logins
    #[command(alias = "list")]
    Ls {
        #[command(flatten)]
        format: Form,
    },
    /// Remove the stored logins of a registry
    #[command(alias = "remove")]
    Rm {
        /// Only remove the login that was stored for this name or pattern
        #[arg(long = "stack", value_name = "STACK")]
        stacks: Vec<String>,
        /// Registry, such as `registry.example:5000`
        registry: String,
    },
}

/// Flags of `orc registry add`.
#[derive(Debug, clap::Args)]
pub(crate) struct AddArgs {
    #[command(flatten)]
    credentials: CredentialFlags,
    /// Stack that may use the login, or a pattern such as `shop-*`; can be repeated
    #[arg(long = "stack", value_name = "STACK", default_value = "*", value_parser = pattern)]
    stacks: Vec<String>,
    /// Registry, such as `registry.example:5000` or `docker.io`
    registry: String,
}

fn pattern(text: &str) -> Result<String, String> {
    check_pattern(text).map(|()| text.to_owned())
}

/// Runs the subcommand.
pub(crate) async fn run(command: &Command, global: &Global, output: &Output) -> Outcome {
    let mut client = global.connect().await?;
    match command {
        Command::Add(args) => {
            let (username, password) = args.credentials.read()?;
            let (registry, mut stacks) =
                (images::registry_name(&args.registry), args.stacks.clone());
            stacks.sort();
            stacks.dedup();
            client.restart_if_outdated(output).await?;
            let login = RegistryLogin { username, password };
            client.store_login(&registry, &stacks, login).await?;
            show_done(
                &registry,
                "stored",
                &format!("for `{}`", stacks.join("`, `")),
                output,
            );
        }
        Command::Rm { stacks, registry } => {
            client.require_cluster_view().await?;
            let (registry, mut logins) = (
                images::registry_name(registry),
                client.stored_logins().await?,
            );
            logins.retain(|login| {
                login.registry == registry && (stacks.is_empty() || stacks.contains(&login.stacks))
            });
            if logins.is_empty() {
                return Err(
                    Failure::new(format!("there is no such login for `{registry}`"))
                        .hint("`orc registry ls` lists the stored logins"),
                );
            }
            for login in logins {
                client.remove_login(&login).await?;
                show_done(
                    &registry,
                    "removed",
                    &format!("for `{}`", login.stacks),
                    output,
                );
            }
        }
        Command::Ls { format } => {
            client.require_cluster_view().await?;
            let (mut table, mut rows) =
                (Table::new(&["REGISTRY", "STACKS", "CREATED"]), Vec::new());
            for login in client.stored_logins().await? {
                let created = rfc3339(login.created_at);
                rows.push(json!({"Registry": login.registry, "Stacks": login.stacks, "CreatedAt": created}));
                table.row([login.registry, login.stacks, created]);
            }
            format.listing(&rows, &table, output)?;
        }
    }
    Ok(())
}
