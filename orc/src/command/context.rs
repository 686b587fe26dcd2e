//! `orc context`: names for the engines of other hosts.

use client::failure::{Failure, Outcome};
use client::remote::Address;
use client::remote::contexts::{Contexts, LOCAL};
use serde_json::json;

use crate::global::Global;
use crate::output::Output;
use crate::output::form::Form;
use crate::output::table::Table;

/// The subcommands of `orc context`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Add a context (a name for a remote engine), or change its address
    #[command(alias = "create")]
    #[command(after_help = "\
Examples:
  orc context add prod ssh://deploy@n1          Name a remote engine
  orc context add prod ssh://deploy@n1,n2,n3    Name a cluster's managers
  orc --context prod ps                         Use it for one command
  orc context use prod                          Use it for all commands")]
    Add {
        /// Name of the context
        name: String,
        /// SSH address of the engine, such as `ssh://deploy@n1`
        ///
        /// For a cluster, separate the managers with commas: `ssh://deploy@n1,n2,n3`.
        address: Address,
    },
    /// Set the current context, which all later commands use
    Use {
        /// Name of the context, or `default` for this machine
        name: String,
    },
    /// List contexts
    #[command(alias = "list")]
    Ls {
        #[command(flatten)]
        format: Form,
    },
    /// Remove a context; nothing changes on its hosts
    #[command(alias = "remove")]
    Rm {
        /// Name of the context
        name: String,
    },
}

pub(crate) fn run(command: &Command, global: &Global, output: &Output) -> Outcome {
    let mut contexts = Contexts::read()?;
    let note = match command {
        Command::Ls { format } => return list(&contexts, global, format, output),
        Command::Add { name, .. } | Command::Rm { name } if name == LOCAL => {
            return Err(Failure::new(format!("`{LOCAL}` always means this machine")));
        }
        Command::Add { name, address } => {
            super::resource::check_name("context", name)?;
            address.forget_cluster();
            match contexts.addresses.insert(name.clone(), address.to_string()) {
                Some(old) if old != address.to_string() => {
                    format!("changed context `{name}` from {old} to {address}")
                }
                _ => format!(
                    "added context `{name}`; use it with `orc --context {name}`, or `orc context use {name}`"
                ),
            }
        }
        Command::Use { name } => {
            let address = contexts.address(name)?;
            contexts.current = address.is_some().then(|| name.clone());
            format!(
                "commands now run on {}",
                address.map_or("this machine".to_owned(), |address| address.to_string())
            )
        }
        Command::Rm { name } => {
            if contexts.addresses.remove(name).is_none() {
                contexts.address(name)?;
            }
            contexts.current.take_if(|current| current == name);
            format!("removed context `{name}`")
        }
    };
    contexts.write().map(|()| output.note(&note))
}

fn list(contexts: &Contexts, global: &Global, format: &Form, output: &Output) -> Outcome {
    let current = global
        .remote()
        .map(|remote| remote.map_or(Some(LOCAL.to_owned()), |(name, _)| name))
        .unwrap_or_default();
    let (mut table, mut rows) = (Table::new(&["NAME", "CURRENT", "ADDRESS"]), Vec::new());
    let remote = contexts
        .addresses
        .iter()
        .map(|(name, address)| (name.as_str(), address.as_str()));
    for (name, address) in [(LOCAL, "")].into_iter().chain(remote) {
        let is_current = current.as_deref() == Some(name);
        table.row(
            [
                name,
                if is_current { "*" } else { "" },
                if name == LOCAL {
                    "this machine"
                } else {
                    address
                },
            ]
            .map(str::to_owned),
        );
        rows.push(json!({"Name": name, "Current": is_current, "Address": address}));
    }
    format.listing(&rows, &table, output)
}
