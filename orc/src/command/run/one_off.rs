//! The container of an `orc run`.

use client::api::control::Accepted;
use client::api::node::ExecStart;
use client::cluster::view::TaskView;
use client::cluster::{Phase, RunAction, StopOptions, TaskId};
use tonic::Streaming;

use crate::global::Global;
use crate::terminal::{self, Terminal};
use client::Client;
use client::exec_session::{Kind, Session};
use client::failure::{Failure, Outcome};
use client::one_off::RunOverrides;
use client::status::watch::StackWatch;

/// The container of the command.
pub(super) struct OneOff {
    pub(super) client: Client,
    pub(super) watch: StackWatch,
    pub(super) stack: String,
    /// The name of its service in the stack.
    pub(super) name: String,
}

impl OneOff {
    /// Chooses the name of a container for a service.
    pub(super) fn new(
        client: Client,
        watch: StackWatch,
        stack: String,
        service: &str,
    ) -> Outcome<Self> {
        let name = format!("{service}-run-{}", super::random_suffix()?);
        Ok(Self {
            client,
            watch,
            stack,
            name,
        })
    }

    pub(super) fn task(&self) -> Option<&TaskView> {
        self.watch
            .view()?
            .services
            .get(&self.name)?
            .tasks
            .values()
            .next()
    }

    /// Waits until the container runs or has exited, and returns its name.
    pub(super) async fn wait_started(&mut self) -> Outcome<String> {
        let mut container = self.name.clone();
        loop {
            let there = self
                .watch
                .view()
                .is_some_and(|view| view.services.contains_key(&self.name));
            if let Some(task) = self.task() {
                container.clone_from(&task.container_name);
                if let Some(exit) = task.task.final_exit().filter(|exit| exit.error.is_some()) {
                    return Err(cannot_run(
                        &container,
                        exit.error.clone().unwrap_or_default(),
                    ));
                }
                if task.task.is_running() || task.task.final_exit().is_some() {
                    return Ok(container);
                }
            } else if !there {
                // The container has exited, and was removed because of `--rm`.
                return Ok(container);
            }
            if let Some(failure) = self.problem() {
                let remove = RunAction::Remove(StopOptions::default());
                self.client
                    .set_run(&self.stack, std::slice::from_ref(&self.name), &remove)
                    .await?;
                return Err(failure);
            }
            self.watch.changed().await?;
        }
    }

    /// Attaches to the container, starts it, and returns its exit code.
    pub(super) async fn run_attached(&mut self, overrides: &RunOverrides) -> Outcome<i32> {
        // If this program dies before it starts the container, the engine removes the container.
        let _hold: Streaming<Accepted> = self.client.hold_one_off(&self.stack, &self.name).await?;
        let task = self.wait_created().await?;
        let size = terminal::size().filter(|_| overrides.tty);
        let start = ExecStart {
            task: task.to_string(),
            tty: overrides.tty,
            size,
            stdin: overrides.stdin,
            before_start: true,
            ..ExecStart::default()
        };
        let client = match self.task() {
            Some(task) => self.client.at(task).await?,
            None => self.client.clone(),
        };
        let session = Session::open(&client, Kind::Attach, start).await?;
        self.client
            .set_run(
                &self.stack,
                std::slice::from_ref(&self.name),
                &RunAction::Start,
            )
            .await?;
        tokio::select! {
            code = session.run_to_exit(&Terminal) => code,
            failure = self.wait_failed() => Err(failure),
        }
    }

    /// Waits until the container is created.
    async fn wait_created(&mut self) -> Outcome<TaskId> {
        loop {
            if let Some(failure) = self.problem() {
                return Err(failure);
            }
            match self.task() {
                Some(task) if task.task.status.phase == Phase::Prepared => return Ok(task.task.id),
                _ => self.watch.changed().await?,
            }
        }
    }

    /// Waits until the container has failed to start.
    async fn wait_failed(&mut self) -> Failure {
        loop {
            if let Some(failure) = self.problem() {
                return failure;
            }
            if let Err(failure) = self.watch.changed().await {
                return failure;
            }
        }
    }

    fn problem(&self) -> Option<Failure> {
        let mut waits = self
            .watch
            .view()?
            .services
            .get(&self.name)?
            .pending
            .values();
        if let Some(wait) = waits.find(|wait| wait.permanent || wait.needs_node) {
            return Some(cannot_run(&self.name, wait.reason.clone()));
        }
        let task = self
            .task()
            .filter(|task| !task.task.is_running() && task.task.final_exit().is_none())?;
        let problem = task.task.problem()?;
        Some(cannot_run(&task.container_name, problem.message.clone()))
    }

    /// Tells the engine that this program no longer holds the container. After a crash, only the new engine can remove it.
    pub(super) async fn release(&mut self, global: &Global) {
        if let Ok(mut client) = global.connect().await {
            // If this fails, `orc down` removes the container.
            let _ = client.hold_one_off(&self.stack, &self.name).await;
        }
    }

    /// Waits until the container is removed.
    pub(super) async fn wait_removed(&mut self) -> Outcome {
        while self
            .watch
            .view()
            .is_some_and(|view| view.services.contains_key(&self.name))
        {
            self.watch.changed().await?;
        }
        Ok(())
    }
}

fn cannot_run(container: &str, reason: String) -> Failure {
    Failure::new(format!("cannot run `{container}`")).because(&std::io::Error::other(reason))
}
