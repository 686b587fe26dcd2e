//! Finds the repository and the backup that a command names.

use client::Client;
use client::cluster::access::Role;
use client::cluster::jobs::{Mark, Overview, RepositoryName, Snapshot};
use client::cluster::{StackName, Timestamp};
use client::failure::{Failure, Outcome};
use client::ops::backups::Backups;

use super::select;

use crate::command::logs;
use crate::global::Global;
use crate::output::Output;
use crate::project;

/// The flags that choose a backup of a service.
#[derive(Debug, clap::Args)]
pub(crate) struct Choice {
    /// Use the last backup before this time
    ///
    /// Pass a timestamp (`2026-01-02T03:04:05Z`) or a duration before now (`2h`).
    #[arg(long, value_name = "TIME", conflicts_with = "backup")]
    at: Option<String>,
    /// Backup target to read from, if several have backups of the service
    #[arg(long, value_name = "NAME")]
    pub(super) target: Option<String>,
    /// Backup ID from `orc backup ls` [default: the one that was made or restored last]
    backup: Option<String>,
}

/// Lists the backups of a service of the current stack, or of any `STACK/SERVICE`. If that fails for a user without `role`,
/// which the whole command needs, the error names that role.
pub(super) async fn named_backups(
    client: &mut Client,
    name: &str,
    target: Option<&str>,
    role: Role,
    global: &Global,
    output: &Output,
) -> Outcome<Backups> {
    let overview = client.jobs().await?;
    if name.contains('/') {
        return backups_of_any_stack(client, &overview, name, target, role).await;
    }
    let stack = StackName(project::existing_stack(global, output).await?.name);
    let listing = async {
        let view = select(&overview, &stack, &[name.to_owned()])?[0];
        super::warn_of_moved_repository(&overview, view, output);
        match (target, &view.repository) {
            (Some(_), Some(repository)) => {
                Backups::of_any_service(client, &overview, &repository.to_string(), target).await
            }
            _ => Backups::of_job(client, view).await,
        }
    };
    let backups = listing.await;
    if backups.is_err() {
        client.require(role, Some(&stack)).await?;
    }
    backups
}

/// Does the same for a name that must be `STACK/SERVICE`.
pub(super) async fn backups_of_any_stack(
    client: &mut Client,
    overview: &Overview,
    name: &str,
    target: Option<&str>,
    role: Role,
) -> Outcome<Backups> {
    let backups = Backups::of_any_service(client, overview, name, target).await;
    if backups.is_err()
        && let Some(key) = RepositoryName::parse("", name).and_then(|name| name.service())
    {
        client.require(role, Some(&key.stack)).await?;
    }
    backups
}

impl Choice {
    /// Returns whether orc has to choose the backup.
    pub(super) fn is_default(&self) -> bool {
        self.backup.is_none() && self.at.is_none()
    }

    pub(super) fn pick(&self, backups: &Backups, output: &Output) -> Outcome<Snapshot> {
        let chosen = match &self.backup {
            Some(id) => backups.with_id(id)?,
            None => {
                let at = time(self.at.as_deref())?;
                let chosen = backups.last_before(at, |_| true)?;
                backups.warn_of_alternatives(chosen, output);
                chosen
            }
        };
        if chosen.has(Mark::Damaged) {
            let id = chosen.short_id();
            let problem = format!("backup {id} is damaged, so some of its files are incomplete");
            if self.backup.is_none() {
                return Err(Failure::new(problem)
                    .hint(format!("add `{id}` to the command to use it anyway")));
            }
            output.warning(&problem);
        }
        Ok(chosen.clone())
    }
}

pub(super) fn time(flag: Option<&str>) -> Outcome<Option<Timestamp>> {
    flag.map(|text| logs::time(text, "--at").map(Timestamp))
        .transpose()
}
