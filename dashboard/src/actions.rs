//! Performs the actions of a page, with the same operations as the commands.

use std::sync::Arc;

use axum::Extension;
use axum::http::StatusCode;
use client::Client;
use client::convergence::Goal;
use client::failure::{Failure, Outcome};
use client::history;
use client::ops::lifecycle::{self, OneOffs, Target};
use client::ops::restore;
use client::project::Stack;
use client::project::stack_request::StackRequest;
use client::report::Messages;
use client::requests::membership::find_node;
use client::status::nodes::Nodes;
use cluster::jobs::{JobKey, RESTORE, Verdict};
use cluster::{
    Availability, MembershipAction, Retry, RevisionOrigin, ServiceKey, StackName, StopOptions,
};

use crate::limits::ACTION_WAIT;
use crate::{Fields, Ui};

/// Answers with a sentence for the user.
pub(crate) async fn perform(
    Extension(ui): Extension<Arc<Ui>>,
    form: String,
) -> (StatusCode, String) {
    let running = tokio::spawn(async move { run(&ui, &Fields::parse(&form)).await });
    match tokio::time::timeout(ACTION_WAIT, running).await {
        Ok(Ok(Ok(text))) => (StatusCode::OK, text),
        Ok(Ok(Err(failure))) => (StatusCode::CONFLICT, failure.in_one_line()),
        Ok(Err(error)) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
        Err(_) => (
            StatusCode::ACCEPTED,
            "The action is still running. The page shows its progress.".to_owned(),
        ),
    }
}

async fn run(ui: &Ui, form: &Fields) -> Outcome<String> {
    let mut client = ui.client()?;
    let (name, output) = (form.get("name"), Messages::default());
    let stack = Stack {
        name: form.get("stack").to_owned(),
        ..Stack::default()
    };
    match form.get("action") {
        action @ ("start" | "stop" | "restart") => {
            let names = [name.to_owned()];
            change_services(ui, stack, &names, action, &output)
                .await
                .map(|done| format!("{name} has {done}."))
        }
        action @ ("start-stack" | "stop-stack") => change_services(ui, stack, &[], action, &output)
            .await
            .map(|done| format!("The stack has {done}.")),
        "run" => run_job(&mut client, name).await,
        "restore" => restore_backup(&mut client, &StackName(stack.name), name, &output).await,
        "record" => match Nodes::all(&mut client).await?.record(true).await.pop() {
            Some(failure) => Err(failure),
            None => {
                ui.model.send_modify(|model| model.usage.unrecorded.clear());
                Ok("Recording has started.".to_owned())
            }
        },
        "scale" => {
            let replicas = form
                .get("replicas")
                .parse()
                .map_err(|_| Failure::new("the number of replicas is not valid"))?;
            match lifecycle::scale(
                &mut client,
                &stack,
                &[(name.to_owned(), replicas)],
                false,
                &output,
            )
            .await?
            {
                true => Ok(format!("{name} is scaled to {replicas}.")),
                false => Err(Failure::new(format!("service `{name}` does not exist"))),
            }
        }
        "rollback" => roll_back(&mut client, &stack.name, name, &output)
            .await
            .map(|()| format!("Rolling back to {name}.")),
        "sync" => {
            let retry = Retry {
                stack: Some(StackName(stack.name)),
                ..Retry::default()
            };
            let mut sources = ui.site.sources().await?;
            let view = sources.sync(name, Some(&retry)).await?.next().await?;
            Ok(format!(
                "{name} is at {}.",
                view.commit
                    .as_ref()
                    .map_or("no commit", |commit| cluster::short_commit(&commit.id))
            ))
        }
        action @ ("drain" | "activate") => change_node(&mut client, action, name).await,
        _ => Err(Failure::new("the action is unknown")),
    }
}

/// Returns the participle of the action. No name means all services.
async fn change_services(
    ui: &Ui,
    stack: Stack,
    names: &[String],
    action: &str,
    output: &Messages,
) -> Outcome<&'static str> {
    let mut target = Target::find(&ui.site, stack, names, OneOffs::Excluded, false).await?;
    match action.trim_end_matches("-stack") {
        "start" => target
            .start(Goal::Running, None, output)
            .await
            .map(|()| "started"),
        "stop" => target
            .stop(StopOptions::default(), output)
            .await
            .map(|()| "stopped"),
        _ => target
            .restart(StopOptions::default(), false, output)
            .await
            .map(|()| "restarted"),
    }
}

async fn run_job(client: &mut Client, name: &str) -> Outcome<String> {
    let mut keys = client.jobs().await?.jobs.into_iter().map(|view| view.key);
    let key = keys.find(|key| key.to_string() == name);
    let key = key.ok_or_else(|| Failure::new(format!("job `{name}` does not exist")))?;
    let number = client.start_job(&key, Default::default()).await?;
    Ok(format!("Run {number} of {name} has started."))
}

/// `name` has the form `SERVICE/BACKUP_ID`.
async fn restore_backup(
    client: &mut Client,
    stack: &StackName,
    name: &str,
    output: &Messages,
) -> Outcome<String> {
    let (service, id) = name.rsplit_once('/').unwrap_or((name, ""));
    let key = ServiceKey::new(stack, service);
    let mut snapshots = restore::list(client, &key).await?.into_iter();
    let snapshot = snapshots.find(|snapshot| snapshot.id == id);
    let snapshot = snapshot.ok_or_else(|| Failure::new("this backup no longer exists"))?;
    let number = restore::start(client, &key, snapshot, None).await?;
    let run = client
        .follow_run(&JobKey::new(&key, RESTORE), number, service, output)
        .await?;
    if run.verdict() != Some(Verdict::Succeeded) {
        return Err(Failure::new(format!(
            "the restore did not succeed: {}",
            run.detail
        )));
    }
    restore::await_health(client, &key, output).await?;
    Ok(format!("`{service}`: {}", run.detail))
}

async fn roll_back(client: &mut Client, stack: &str, revision: &str, output: &Messages) -> Outcome {
    let found = client
        .history(stack)
        .await?
        .ok_or_else(|| Failure::new(format!("stack `{stack}` has no history")))?;
    let note = client.site().note(RevisionOrigin::Rollback, None);
    let put = history::restore(
        &found,
        history::find(&found, stack, revision)?,
        client.stack(stack).await?.as_ref(),
        stack,
        note,
    );
    let request = StackRequest::restoring(put);
    request.check_ports(client, output).await?;
    client.apply(&request.put, false).await.map(drop)
}

async fn change_node(client: &mut Client, action: &str, name: &str) -> Outcome<String> {
    let node = find_node(&client.cluster().await?, name)?.node.id;
    let (labels, resources) = Default::default();
    let (change, result) = match action {
        "drain" => (
            MembershipAction::Drain { node, all: false },
            "is drained; tasks without local data move to other nodes",
        ),
        _ => (
            MembershipAction::SetNode {
                node,
                labels,
                resources,
                availability: Some(Availability::Active),
            },
            "accepts new tasks again",
        ),
    };
    client
        .set_membership(&change, &format!("cannot {action} node {name}"))
        .await?;
    Ok(format!("{name} {result}."))
}
