//! Plans and performs the actions of a page, with the same operations as the commands.
//!
//! A plan is what the command prints with `--dry-run`. The page shows it, and sends its digest with the confirmation. An
//! action whose plan has changed since is refused.

use std::sync::{Arc, OnceLock};

use axum::Extension;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use client::Client;
use client::convergence::Goal;
use client::failure::{Failure, Outcome};
use client::ops::lifecycle::{self, OneOffs, Target};
use client::ops::rollback::{self, Rollback};
use client::ops::{availability, maintenance, restore, trash};
use client::project::Stack;
use client::report::{Message, Messages, Report};
use client::requests::membership::find_node;
use client::status::nodes::Nodes;
use cluster::jobs::{JobKey, RESTORE, Snapshot, Verdict};
use cluster::routes::Maintenance;
use cluster::{Availability, Retry, ServiceKey, StackName, StopOptions, VolumeName};
use serde_json::{Value, json};

use crate::limits::ACTION_WAIT;
use crate::{Fields, Ui};

/// What an operation has reported.
#[derive(Default)]
struct Transcript {
    steps: Vec<String>,
    notes: Vec<String>,
    warnings: Vec<String>,
}

impl Transcript {
    fn of(messages: &Messages) -> Self {
        let mut transcript = Self::default();
        for message in messages.take() {
            match message {
                Message::Line(text) => transcript.steps.push(text),
                Message::Note(text) => transcript.notes.push(text),
                Message::Warning(text) => transcript.warnings.push(text),
                Message::Diagnostics(..) => {}
            }
        }
        transcript
    }

    fn digest(&self) -> String {
        let texts = [&self.steps, &self.notes, &self.warnings].map(|texts| texts.join("\n"));
        format!("{:x}", cluster::stable_hash(texts.concat().bytes()))
    }
}

/// Answers with the plan of an action.
pub(crate) async fn plan(Extension(ui): Extension<Arc<Ui>>, form: String) -> Response {
    let plan = plan_of(&ui, &Fields::parse(&form), &OnceLock::new()).await;
    answer(plan.map(|plan| {
        json!({"digest": plan.digest(), "steps": plan.steps, "notes": plan.notes, "warnings": plan.warnings})
    }))
}

/// Answers with a sentence for the user, and with the warnings that the plan did not have.
pub(crate) async fn perform(Extension(ui): Extension<Arc<Ui>>, form: String) -> Response {
    // The action continues if the page is closed.
    let running = tokio::spawn(async move {
        let (form, output) = (Fields::parse(&form), Messages::default());
        let backup = OnceLock::new();
        let plan = plan_of(&ui, &form, &backup).await?;
        if form.get("plan") != plan.digest() {
            return Err(Failure::new(
                "the plan has changed meanwhile; review it again",
            ));
        }
        let text = Action::new(&ui, &form, false, &output)?
            .run(&backup)
            .await?;
        let mut warnings = Transcript::of(&output).warnings;
        warnings.retain(|warning| !plan.warnings.contains(warning));
        Ok(json!({"text": text, "warnings": warnings}))
    });
    match tokio::time::timeout(ACTION_WAIT, running).await {
        Ok(Ok(result)) => answer(result),
        Ok(Err(error)) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
        Err(_) => {
            let text = "The action is still running. The page shows its progress.";
            answer(Ok(json!({"text": text, "warnings": []})))
        }
    }
}

fn answer(result: Outcome<Value>) -> Response {
    match result {
        Ok(value) => ([("content-type", "application/json")], value.to_string()).into_response(),
        Err(failure) => (StatusCode::CONFLICT, failure.in_one_line()).into_response(),
    }
}

async fn plan_of(ui: &Ui, form: &Fields, backup: &OnceLock<Snapshot>) -> Outcome<Transcript> {
    let output = Messages::default();
    Action::new(ui, form, true, &output)?.run(backup).await?;
    Ok(Transcript::of(&output))
}

/// One request of a page. Each method returns a sentence about its result, which a dry run does not use.
struct Action<'a> {
    ui: &'a Ui,
    client: Client,
    form: &'a Fields,
    stack: Stack,
    /// The service, revision, job or other object.
    name: &'a str,
    dry_run: bool,
    output: &'a Messages,
}

impl<'a> Action<'a> {
    fn new(ui: &'a Ui, form: &'a Fields, dry_run: bool, output: &'a Messages) -> Outcome<Self> {
        Ok(Self {
            ui,
            client: ui.client()?,
            form,
            stack: Stack {
                name: form.get("stack").to_owned(),
                ..Stack::default()
            },
            name: form.get("name"),
            dry_run,
            output,
        })
    }

    /// Listing backups takes seconds, so `backup` carries the chosen one from a plan to its restore.
    async fn run(self, backup: &OnceLock<Snapshot>) -> Outcome<String> {
        let name = self.name;
        match self.form.get("action") {
            verb @ ("start" | "stop" | "restart" | "unpause") => {
                self.change_services(verb, &[name.to_owned()], name).await
            }
            "start-stack" => self.change_services("start", &[], "The stack").await,
            "stop-stack" => self.change_services("stop", &[], "The stack").await,
            "maintenance-on" => {
                let (message, allow) = (self.form.get("message"), self.form.get("allow"));
                let mode = maintenance::settings(message, allow, None)?;
                self.set_maintenance(Some(mode)).await
            }
            "maintenance-off" => self.set_maintenance(None).await,
            "scale" => self.scale().await,
            "rollback" => self.roll_back().await,
            "run" => self.run_job().await,
            "restore" => self.restore_backup(backup).await,
            "undelete" => self.restore_trash().await,
            "sync" => self.sync().await,
            "drain" => self.drain().await,
            "activate" => self.activate().await,
            "record" => self.record().await,
            _ => Err(Failure::new("the action is unknown")),
        }
    }

    /// No name means all services.
    async fn change_services(self, verb: &str, names: &[String], subject: &str) -> Outcome<String> {
        let (site, output) = (&self.ui.site, self.output);
        let mut target =
            Target::find(site, self.stack, names, OneOffs::Excluded, self.dry_run).await?;
        let before = target.watch.view().cloned();
        let done = match verb {
            "stop" => {
                target.stop(StopOptions::default(), output).await?;
                return Ok(format!("{subject} has stopped."));
            }
            "unpause" => {
                return match target.set_paused(false, output).await?.pop() {
                    Some(failure) => Err(failure),
                    None => Ok(format!("{subject} has resumed.")),
                };
            }
            "start" => {
                target.start(Goal::Running, None, output).await?;
                "started"
            }
            _ => {
                (target.restart(StopOptions::default(), false, output)).await?;
                "restarted"
            }
        };
        if !self.dry_run
            && let Some(reason) = target.early_failure(before.as_ref()).await
        {
            return Err(Failure::new(format!("{subject} was {done}, but {reason}")));
        }
        Ok(format!("{subject} has {done}."))
    }

    async fn set_maintenance(mut self, wanted: Option<Maintenance>) -> Outcome<String> {
        let (client, stack) = (&mut self.client, &self.stack.name);
        let verb = if wanted.is_some() { "started" } else { "ended" };
        match self.dry_run {
            true => maintenance::plan(client, stack, wanted.as_ref(), self.output).await?,
            false => maintenance::set(client, stack, wanted, self.output).await?,
        }
        Ok(format!("Maintenance has {verb}."))
    }

    async fn scale(mut self) -> Outcome<String> {
        let (name, count) = (self.name, self.form.get("replicas").parse());
        let count = count.map_err(|_| Failure::new("the number of replicas is not valid"))?;
        let (client, replicas) = (&mut self.client, [(name.to_owned(), count)]);
        let exists = match self.dry_run {
            true => {
                lifecycle::plan_scale(client, &self.stack, &replicas, false, self.output).await?
            }
            false => lifecycle::scale(client, &self.stack, &replicas, false, self.output).await?,
        };
        match exists {
            true => Ok(format!("{name} is scaled to {count}.")),
            false => Err(Failure::new(format!("service `{name}` does not exist"))),
        }
    }

    async fn roll_back(mut self) -> Outcome<String> {
        let (client, stack) = (&mut self.client, &self.stack.name);
        let history = client.history(stack).await?;
        let history =
            history.ok_or_else(|| Failure::new(format!("stack `{stack}` has no history")))?;
        let options = rollback::Options {
            revision: Some(self.name),
            message: None,
            timeout: None,
            with_data: false,
            waits: true,
            dry_run: self.dry_run,
        };
        let rollback = Rollback::plan(client, stack, history, &options, self.output).await?;
        if self.dry_run {
            rollback.preview(client, self.output).await?;
            return Ok(String::new());
        }
        let target = rollback.target.clone();
        let new = rollback.run(client, |_| Ok(()), self.output).await?;
        Ok(rollback::result_text(new.as_ref(), &target, false))
    }

    async fn run_job(mut self) -> Outcome<String> {
        let (name, jobs) = (self.name, self.client.jobs().await?.jobs);
        let view = jobs.iter().find(|view| view.key.to_string() == name);
        let view = view.ok_or_else(|| Failure::new(format!("job `{name}` does not exist")))?;
        if self.dry_run {
            Client::plan_run(view, self.output)?;
            return Ok(String::new());
        }
        let number = self.client.start_job(&view.key, Default::default()).await?;
        Ok(format!("Run {number} of {name} has started."))
    }

    /// The name has the form `SERVICE/BACKUP_ID`.
    async fn restore_backup(mut self, planned: &OnceLock<Snapshot>) -> Outcome<String> {
        let (client, output) = (&mut self.client, self.output);
        let (service, id) = self.name.rsplit_once('/').unwrap_or((self.name, ""));
        let key = ServiceKey::new(&StackName(self.stack.name), service);
        let Some(snapshot) = planned.get().cloned() else {
            let mut snapshots = restore::list(client, &key).await?.into_iter();
            let snapshot = snapshots.find(|snapshot| snapshot.id == id);
            let snapshot = snapshot.ok_or_else(|| Failure::new("this backup no longer exists"))?;
            restore::plan(client, &key, planned.get_or_init(|| snapshot), output).await?;
            return Ok(String::new());
        };
        let number = restore::start(client, &key, snapshot, None).await?;
        let job = JobKey::new(&key, RESTORE);
        let run = client.follow_run(&job, number, service, output).await?;
        if run.verdict() != Some(Verdict::Succeeded) {
            let message = format!("the restore did not succeed: {}", run.detail);
            return Err(Failure::new(message));
        }
        restore::await_health(client, &key, output).await?;
        Ok(format!("`{service}`: {}", run.detail))
    }

    /// The name is the ID of an entry.
    async fn restore_trash(mut self) -> Outcome<String> {
        let (entries, _) = trash::list(&mut self.client).await?;
        let entry = trash::find(&entries, self.name)?[0];
        let volume = &entry.details.destination;
        let chosen = [(entry, VolumeName(volume.clone()))];
        match self.dry_run {
            true => trash::plan_restore(&mut self.client, &chosen, self.output).await?,
            false => trash::restore(&mut self.client, &chosen, self.output).await?,
        }
        Ok(format!("Volume `{volume}` is restored."))
    }

    async fn sync(self) -> Outcome<String> {
        let name = self.name;
        if self.dry_run {
            self.output.note(&format!(
                "`{name}` is checked for new commits now; a commit that was rejected or rolled back is tried again"
            ));
            return Ok(String::new());
        }
        let retry = Retry {
            stack: Some(StackName(self.stack.name)),
            ..Retry::default()
        };
        let mut sources = self.ui.site.sources().await?;
        let view = sources.sync(name, Some(&retry)).await?.next().await?;
        Ok(match &view.commit {
            Some(commit) => format!("{name} is at {}.", cluster::short_commit(&commit.id)),
            None => format!("{name} has no commit."),
        })
    }

    async fn drain(mut self) -> Outcome<String> {
        let cluster = self.client.cluster().await?;
        let node = &find_node(&cluster, self.name)?.node;
        match self.dry_run {
            true => availability::plan_drain(&mut self.client, node, self.output).await?,
            false => _ = availability::drain(&mut self.client, node, false).await?,
        }
        Ok(format!(
            "{} is drained; its replicas are moving.",
            self.name
        ))
    }

    async fn activate(mut self) -> Outcome<String> {
        let cluster = self.client.cluster().await?;
        let node = &find_node(&cluster, self.name)?.node;
        match self.dry_run {
            true => availability::plan_activation(node, self.output),
            false => _ = availability::set(&mut self.client, node, Availability::Active).await?,
        }
        Ok(format!("{} accepts new tasks again.", self.name))
    }

    async fn record(mut self) -> Outcome<String> {
        if self.dry_run {
            self.output.note(
                "each node samples CPU and memory usage every 10 s, and keeps the last hour in memory; `orc engine record off` ends that",
            );
            return Ok(String::new());
        }
        if let Some(failure) = Nodes::all(&mut self.client).await?.record(true).await.pop() {
            return Err(failure);
        }
        (self.ui.model).send_modify(|model| model.usage.unrecorded.clear());
        Ok("Recording has started.".to_owned())
    }
}
