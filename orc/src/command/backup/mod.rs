//! `orc backup`: saves, lists, restores and tests the data of services with `x-backup`.

mod choice;
mod copy;
mod files;
mod list;
mod restore;
pub(super) mod site;
pub(crate) mod target;

use client::Client;
use client::cluster::StackName;
use client::cluster::access::Role;
use client::cluster::jobs::{Action, Call, JobKey, JobView, Overview, RepositoryName, RunOptions};
use client::failure::{Failure, Outcome};
use client::ops::restore::await_idle;

use self::choice::named_backups;
use super::job;
use super::join::show_done;
use crate::global::Global;
use crate::output::Output;
use client::ops::backups::Backups;

/// The subcommands of `orc backup`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Manage backup targets, the locations where backups are stored
    #[command(subcommand)]
    Target(target::Command),
    /// Back up services now
    ///
    /// After the service data, orc also backs up the cluster state and the built images, which
    /// `orc cluster restore --from` needs.
    #[command(after_help = "\
Examples:
  orc backup run       Back up all services that have `x-backup`
  orc backup run db    Back up only `db`")]
    Run {
        /// Accept a backup that is much smaller than the earlier ones
        #[arg(long)]
        accept_size: bool,
        /// Services to back up [default: all with `x-backup`]
        services: Vec<String>,
    },
    /// Let a waiting update go ahead without its backup
    ///
    /// With `before_update`, an update waits for as long as its backup fails. Without that backup,
    /// `orc rollback --with-data` cannot return to the data from just before the update.
    Skip {
        /// Service whose backup to skip
        service: String,
    },
    /// List backups
    #[command(alias = "list")]
    Ls(list::Args),
    /// Restore a service's data from a backup
    ///
    /// orc moves a volume's previous data to the trash, and keeps a bind mount's next to its
    /// path.
    #[command(after_help = "\
Examples:
  orc backup restore db             Restore the backup that was made or restored last
  orc backup restore db 3800197c    Restore a backup from `orc backup ls`
  orc backup restore db --at 2h     Restore the last backup older than 2 hours")]
    Restore(restore::Args),
    /// Test the current backups by restoring them into a copy of the stack
    ///
    /// orc starts an isolated copy of the services and their dependencies on the restored data,
    /// waits until it is healthy, runs each `verify_command`, and then removes the copy.
    Verify {
        /// Services whose backups to test [default: all without `verify: false`]
        services: Vec<String>,
    },
    /// Start an isolated copy of a service on one of its backups
    ///
    /// The copy runs until `orc backup close`, or until the `timeout` of `x-backup`. It cannot
    /// change the backup or the real data.
    #[command(after_help = "\
Examples:
  orc backup open db --at 2h
      Start a copy of `db` with its data from two hours ago
  orc backup exec -T db pg_dump -U postgres -t orders > orders.sql
      Copy one table out of it")]
    Open(copy::OpenArgs),
    /// Run a command in the open backup
    #[command(after_help = "\
Examples:
  orc backup exec db psql -U postgres    Query the database in the copy")]
    Exec(super::exec::Args),
    /// Remove the open backup's copy, with all changes to it
    Close,
    /// Check backup targets for missing or corrupt data
    ///
    /// This command reads all data in the backup targets.
    Check {
        /// Discard missing and corrupt data first, and mark affected backups as damaged
        #[arg(long)]
        repair: bool,
        /// Backup target to check [default: all]
        target: Option<String>,
    },
    /// List the files in a backup
    Files(files::FilesArgs),
    /// Copy a file or directory out of a backup
    #[command(after_help = "\
Examples:
  orc backup extract db /etc/app/app.conf -o app.conf
      Copy one file out of the current backup
  orc backup extract web /uploads --at 3d | tar -x
      Unpack a directory from the last backup older than 3 days")]
    Extract(files::ExtractArgs),
    /// Print the database dump from a backup
    ///
    /// This works for services whose `x-backup` has a `dump` command.
    Dump(files::DumpArgs),
    /// Delete backups
    ///
    /// Use this for backups that the retention policy never deletes, such as the last backups of a
    /// volume that was removed and created again.
    #[command(alias = "remove")]
    Rm {
        /// Backup target to delete from, if several have backups of the service
        #[arg(long, value_name = "NAME")]
        target: Option<String>,
        /// Service with `x-backup`, or STACK/SERVICE from `orc backup ls --all`
        service: String,
        /// Backup IDs from `orc backup ls`
        #[arg(required = true)]
        backups: Vec<String>,
    },
}

/// Runs the subcommand.
pub(crate) async fn run(command: &Command, global: &Global, output: &Output) -> Outcome {
    match command {
        Command::Target(command) => target::run(command, global, output).await,
        Command::Ls(args) => list::run(args, global, output).await,
        Command::Restore(args) => restore::run(args, global, output).await,
        Command::Files(args) => files::list(args, global, output).await,
        Command::Extract(args) => files::extract(args, global, output).await,
        Command::Dump(args) => files::dump(args, global, output).await,
        Command::Run {
            accept_size,
            services,
        } => {
            let (mut client, stack, overview) = job::open(Role::Operate, global, output).await?;
            let options = RunOptions {
                accepts_size: *accept_size,
                ..RunOptions::default()
            };
            save(
                &mut client,
                &select(&overview, &stack, services)?,
                &options,
                output,
            )
            .await
        }
        Command::Skip { service } => skip(service, global, output).await,
        Command::Verify { services } => copy::verify(services, global, output).await,
        Command::Open(args) => copy::open(args, global, output).await,
        Command::Exec(args) => copy::exec(args, global, output).await,
        Command::Close => copy::close(global, output).await,
        Command::Check { repair, target } => {
            check(
                &mut global.connect().await?,
                target.as_deref(),
                *repair,
                output,
            )
            .await
        }
        Command::Rm {
            target,
            service,
            backups: ids,
        } => {
            let mut client = global.connect().await?;
            let backups = named_backups(
                &mut client,
                service,
                target.as_deref(),
                Role::Admin,
                global,
                output,
            )
            .await?;
            remove(&mut client, &backups, ids, global, output).await
        }
    }
}

async fn skip(service: &String, global: &Global, output: &Output) -> Outcome {
    let (mut client, stack, overview) = job::open(Role::Deploy, global, output).await?;
    let job = select(&overview, &stack, std::slice::from_ref(service))?[0]
        .key
        .clone();
    client.change_jobs(Action::SkipBackup { job }).await?;
    show_done(service, "backup skipped", "the update goes ahead", output);
    Ok(())
}

/// Checks all targets, even if one fails.
async fn check(
    client: &mut Client,
    target: Option<&str>,
    repair: bool,
    output: &Output,
) -> Outcome {
    let overview = client.jobs().await?;
    if client::ops::backups::targets(&overview, target).is_err() {
        client.require(Role::Admin, None).await?;
    }
    let mut failures = Vec::new();
    for target in client::ops::backups::targets(&overview, target)? {
        let key = JobKey::check_of_target(target);
        let checked = async {
            await_idle(client, &key).await?;
            if repair {
                let call = Call::Repair {
                    target: target.to_owned(),
                };
                let doing = format!("cannot repair target `{target}`");
                for name in client.call::<Vec<String>>(&call, &doing).await? {
                    output.warning(&format!(
                        "{name} has lost data; `orc backup ls --all` marks the damaged backups, and `orc backup run` makes new ones"
                    ));
                }
            }
            start(client, &key, RunOptions::default(), output).await
        };
        failures.extend(checked.await.err());
    }
    output.missing(&failures)
}

async fn remove(
    client: &mut Client,
    backups: &Backups,
    ids: &[String],
    global: &Global,
    output: &Output,
) -> Outcome {
    let chosen: Vec<_> = ids
        .iter()
        .map(|id| backups.with_id(id))
        .collect::<Outcome<_>>()?;
    let short_ids = Vec::from_iter(chosen.iter().map(|backup| backup.short_id())).join(", ");
    global.confirm(&format!("Delete backup {short_ids} of `{}`?", backups.name))?;
    let call = Call::Remove {
        repository: backups.repository.clone(),
        ids: chosen.iter().map(|backup| backup.id.clone()).collect(),
    };
    let doing = format!("cannot delete the backups of `{}`", backups.name);
    client.stream_call(&call, &doing, drop).await?;
    for backup in chosen {
        show_done(backup.short_id(), "deleted", "", output);
    }
    Ok(())
}

/// Returns the backup jobs of some services, or of all. There is at least one.
fn select<'a>(
    overview: &'a Overview,
    stack: &'a StackName,
    names: &[String],
) -> Outcome<Vec<&'a JobView>> {
    let is_named = |view: &&JobView| names.is_empty() || names.contains(&view.key.service.service);
    let views = Vec::from_iter(
        overview
            .of(stack)
            .filter(|view| view.is_backup())
            .filter(is_named),
    );
    let message = match names
        .iter()
        .find(|name| !views.iter().any(|view| view.key.service.service == **name))
    {
        Some(name) => format!(
            "stack `{stack}` has no service `{}` with `x-backup`",
            name.escape_debug()
        ),
        None if views.is_empty() => format!("stack `{stack}` has no service with `x-backup`"),
        None => return Ok(views),
    };
    Err(Failure::new(message).hint(
        "run `orc up -d` with a file that has `x-backup: {to: TARGET, schedule: \"@hourly\"}`; `orc backup ls --all` lists the backups of stacks that are down or were renamed",
    ))
}

/// Says where the newest backup of a service is, if the service has saved nothing in its current repository since.
fn warn_of_moved_repository(overview: &Overview, view: &JobView, output: &Output) {
    let Some(location) = &view.moved_from else {
        return;
    };
    let mut names = overview.targets.iter().filter_map(|(target, root)| {
        let path = location.strip_prefix(root.trim_end_matches('/'))?;
        Some(RepositoryName::new(target, path.strip_prefix('/')?))
    });
    let advice = names
        .find(|name| name.service().is_some())
        .map(|name| format!("; see `orc backup ls {name} --target {}`", name.target));
    output.warning(&format!(
        "the newest backup of `{}` is in its previous repository, {location}{}",
        view.key.service.service,
        advice.unwrap_or_default()
    ));
}

async fn start(client: &mut Client, key: &JobKey, options: RunOptions, output: &Output) -> Outcome {
    let number = client.start_job(key, options).await?;
    job::finish(client, key, number, output).await
}

/// Saves all services, even if one fails.
async fn save(
    client: &mut Client,
    views: &[&JobView],
    options: &RunOptions,
    output: &Output,
) -> Outcome {
    let mut failures = Vec::new();
    let mut targets = std::collections::BTreeSet::new();
    for view in views {
        // A backup that has begun may lack the newest writes.
        await_idle(client, &view.key).await?;
        match start(client, &view.key, options.clone(), output).await {
            Ok(()) => {
                targets.extend(&view.target);
                warn_if_shrunk(client, &view.key, output).await?;
            }
            Err(failure) => failures.push(failure),
        }
    }
    // The leader saves the cluster state in any case, but only admins may follow that job.
    if !client.can(Role::Admin, None).await {
        targets.clear();
    }
    for key in targets.into_iter().map(|name| JobKey::of_target(name)) {
        failures.extend(save_state(client, &key, output).await.err());
    }
    output.missing(&failures)
}

async fn warn_if_shrunk(client: &mut Client, key: &JobKey, output: &Output) -> Outcome {
    let overview = client.jobs().await?;
    let run = overview
        .job(key)
        .and_then(|view| view.job.last_success.as_ref());
    if run.is_some_and(|run| run.warnings.shrinkage.is_some()) {
        output.warning(&format!(
            "the backup of `{}` may be incomplete; {}",
            key.service.service,
            key.shrunk_advice()
        ));
    }
    Ok(())
}

/// Follows the run that the leader starts after backups.
async fn save_state(client: &mut Client, key: &JobKey, output: &Output) -> Outcome {
    loop {
        let job = client
            .jobs()
            .await?
            .job(key)
            .map(|view| view.job.clone())
            .unwrap_or_default();
        if let Some(run) = job
            .running
            .as_ref()
            .or(job.history.last())
            .filter(|_| !job.is_outdated)
        {
            return job::finish(client, key, run.number, output).await;
        }
        let number = job.running.map_or(job.count + 1, |run| run.number);
        client
            .follow_run(key, number, "", &client::report::Messages::default())
            .await?;
    }
}
