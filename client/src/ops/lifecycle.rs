//! Starts, stops, restarts, scales and removes existing services.

use std::collections::BTreeSet;

use cluster::view::{ServiceView, StackView, TaskView};
use cluster::{DataAction, RunAction, RunState, ServiceKey, StackName, StopOptions};

use crate::Client;
use crate::convergence::Goal;
use crate::engine::dirs::Dirs;
use crate::failure::{Failure, Outcome};
use crate::ops::wait::{self, WaitCondition};
use crate::pick;
use crate::project::Stack;
use crate::report::Report;
use crate::watch::StackWatch;

/// The services of a stack that a command changes.
pub struct Target {
    pub client: Client,
    pub watch: StackWatch,
    pub stack: Stack,
    pub services: Vec<String>,
    /// The first name that the caller gave.
    first_name: Option<String>,
    dry_run: bool,
}

/// Whether a command about a service includes its containers of `orc run`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OneOffs {
    Included,
    Excluded,
}

impl Target {
    /// Finds services or replicas; no name means all. With `dry_run`, operations only report what they would change.
    pub async fn find(
        dirs: &Dirs,
        stack: Stack,
        names: &[String],
        one_offs: OneOffs,
        dry_run: bool,
    ) -> Outcome<Self> {
        let first_name = names.first().cloned();
        let mut client = Client::connect(dirs).await?;
        let mut watch = StackWatch::open(&mut client, &stack.name).await?;
        let names = watch.show_replicas(names);
        let services = match one_offs {
            OneOffs::Included => pick::with_one_offs(&stack, watch.view(), &names)?,
            OneOffs::Excluded => pick::services(&stack, watch.view(), &names)?,
        };
        let services = services.into_iter().map(|(name, _)| name.clone()).collect();
        Ok(Self {
            client,
            watch,
            stack,
            services,
            first_name,
            dry_run,
        })
    }

    /// Returns the current state of the services.
    pub fn views(&self) -> impl Iterator<Item = (&String, &ServiceView)> {
        let all = self
            .watch
            .view()
            .into_iter()
            .flat_map(|view| &view.services);
        all.filter(|(name, _)| self.services.contains(name))
    }

    /// Returns the tasks of the services.
    pub fn tasks(&self) -> impl Iterator<Item = &TaskView> {
        self.views().flat_map(|(_, service)| service.tasks.values())
    }

    /// Returns whether there is nothing to change, and reports it. As in docker compose, that is not an error.
    fn report_if_empty(&self, output: &dyn Report) -> bool {
        if self.services.is_empty() {
            output.note(&format!("stack `{}` has no containers", self.stack.name));
        }
        self.services.is_empty()
    }

    /// Sends the action to the engine, and waits until the manager has applied it.
    pub async fn apply_action(&mut self, action: &RunAction) -> Outcome {
        let mut services = Vec::new();
        let mut replicas = BTreeSet::new();
        for name in &self.services {
            match self.watch.replica(name) {
                Some(replica) => _ = replicas.insert(replica.clone()),
                None => services.push(name.clone()),
            }
        }
        let (client, stack) = (&mut self.client, &self.stack.name);
        let mut version = 0;
        if !services.is_empty() {
            version = client.set_run(stack, &services, action).await?;
        }
        if !replicas.is_empty() {
            version = client.set_replica_run(stack, &replicas, action).await?;
        }
        self.watch.wait_for_version(version).await
    }

    /// Reports the containers that the command would change, for a dry run.
    pub fn plan(
        &self,
        verb: &str,
        is_selected: impl Fn(&TaskView) -> bool,
        output: &dyn Report,
    ) -> Outcome {
        let tasks = self.tasks().filter(|task| is_selected(task));
        let mut selected =
            Vec::from_iter(tasks.map(|task| (&task.task.service.service, task.task.slot)));
        selected.sort_unstable();
        if selected.is_empty() {
            output.line("nothing to do");
        }
        selected.iter().for_each(|(name, slot)| {
            output.line(&format!("{verb}  {}", pick::replica_name(name, *slot)))
        });
        Ok(())
    }

    /// Waits for a goal, at most `timeout` seconds. `doing` is the message of a failure.
    pub async fn wait_for(
        &mut self,
        goal: Goal,
        timeout: Option<u64>,
        output: &dyn Report,
        doing: &str,
    ) -> Outcome {
        let timeout = timeout.map(std::time::Duration::from_secs);
        let condition = WaitCondition {
            timeout,
            ..WaitCondition::new(self.services.clone(), goal)
        };
        wait::until_converged(&mut self.watch, &condition, output, doing).await
    }

    /// Starts the services and their dependencies, without which they could not start. `timeout` is in seconds.
    pub async fn start(
        &mut self,
        goal: Goal,
        timeout: Option<u64>,
        output: &dyn Report,
    ) -> Outcome {
        let Some(view) = self.watch.view().filter(|_| !self.services.is_empty()) else {
            let message = match &self.first_name {
                Some(name) => format!("service `{name}` has no containers"),
                None => format!("stack `{}` has no containers", self.stack.name),
            };
            return Err(Failure::new(message).hint("run `orc up -d` to create them"));
        };
        self.services = Vec::from_iter(pick::with_dependencies(view, &self.services));
        if self.dry_run {
            return self.plan("start", |task| !task.task.is_alive(), output);
        }
        self.apply_action(&RunAction::Start).await?;
        self.wait_for(goal, timeout, output, "cannot start all services")
            .await
    }

    /// Stops the services.
    pub async fn stop(&mut self, how: StopOptions, output: &dyn Report) -> Outcome {
        if self.report_if_empty(output) {
            return Ok(());
        }
        if self.dry_run {
            return self.plan("stop", |task| task.task.is_alive(), output);
        }
        self.apply_action(&RunAction::Stop(how)).await?;
        self.wait_for(Goal::Stopped, None, output, "cannot stop all services")
            .await
    }

    /// Restarts the services. Without `no_deps`, this includes their dependents with `restart: true`.
    pub async fn restart(
        &mut self,
        how: StopOptions,
        no_deps: bool,
        output: &dyn Report,
    ) -> Outcome {
        if self.report_if_empty(output) {
            return Ok(());
        }
        if self.dry_run {
            return self.plan("restart", |_| true, output);
        }
        let action = match no_deps {
            true => RunAction::RestartNoDeps(how),
            false => RunAction::Restart(how),
        };
        self.apply_action(&action).await?;
        if let Some(view) = self.watch.view().filter(|_| !no_deps) {
            self.services = pick::with_restarting_dependents(view, &self.services);
        }
        self.wait_for(Goal::Running, None, output, "cannot restart all services")
            .await
    }

    /// Removes the containers of stopped services, if `confirm` accepts their names. `stops` stops all services first.
    pub async fn remove_stopped(
        &mut self,
        stops: bool,
        confirm: impl FnOnce(&[String]) -> Outcome<bool>,
        output: &dyn Report,
    ) -> Outcome {
        if self.dry_run {
            return self.plan("remove", |task| stops || !task.task.is_alive(), output);
        }
        self.client.refuse_followed(&self.stack.name).await?;
        if stops && !self.services.is_empty() {
            self.stop(StopOptions::default(), output).await?;
        }
        self.retain(|service| {
            !service.tasks.is_empty() && service.tasks.values().all(|t| !t.task.is_alive())
        });
        if self.services.is_empty() {
            output.note("no stopped containers");
        } else if !confirm(&self.services)? {
            return Err(Failure::Exit(1));
        }
        self.remove_containers(output).await
    }

    /// Stops the services and removes their containers.
    pub async fn remove(&mut self, how: StopOptions, output: &dyn Report) -> Outcome {
        if self.dry_run {
            return self.plan("remove", |_| true, output);
        }
        self.client.refuse_followed(&self.stack.name).await?;
        self.stop(how, output).await?;
        // Containers of `orc run --rm` were removed when they exited.
        self.retain(|_| true);
        self.remove_containers(output).await
    }

    /// Returns the services, each with a slot if only that replica is meant.
    pub fn slots(&self) -> Vec<(String, Option<u32>)> {
        let slot = |name: &String| {
            self.watch
                .replica(name)
                .map_or((name.clone(), None), |(service, slot)| {
                    (service.clone(), Some(*slot))
                })
        };
        self.services.iter().map(slot).collect()
    }

    /// Deletes the anonymous volumes of removed containers.
    pub async fn remove_anonymous(&mut self, slots: Vec<(String, Option<u32>)>) -> Outcome {
        let (resources, stack) = (
            self.client.resources().await?,
            StackName(self.stack.name.clone()),
        );
        for (service, slot) in slots.into_iter().filter(|_| !self.dry_run) {
            let key = ServiceKey::new(&stack, &service);
            if resources
                .volumes
                .iter()
                .flat_map(|view| &view.volume.tracking.owner)
                .any(|owner| owner.service == key)
            {
                self.client
                    .change_data(DataAction::RemoveAnonymous(key, slot))
                    .await?;
            }
        }
        Ok(())
    }

    /// Keeps the services that exist and pass a test.
    fn retain(&mut self, keeps: impl Fn(&ServiceView) -> bool) {
        let kept = self.views().filter(|(_, service)| keeps(service));
        self.services = kept.map(|(name, _)| name.clone()).collect();
    }

    async fn remove_containers(&mut self, output: &dyn Report) -> Outcome {
        if self.services.is_empty() {
            return Ok(());
        }
        self.apply_action(&RunAction::Remove(StopOptions::default()))
            .await?;
        let mut renderer = output.progress();
        loop {
            let mut left = false;
            for name in &self.services {
                let service = self.watch.view().and_then(|view| view.services.get(name));
                if service.is_some_and(|service| service.run == RunState::Started) {
                    return Err(Failure::new(format!(
                        "service `{name}` was started again by another command"
                    )));
                }
                let service = service.filter(|service| !service.tasks.is_empty());
                left |= service.is_some();
                renderer.update(name, wait::removal_step(name, service));
            }
            if !left {
                renderer.finish();
                return Ok(());
            }
            wait::changed(&mut self.watch, renderer.as_mut()).await?;
        }
    }
}

/// Sets the numbers of replicas, and waits until they run. As in docker compose, this also starts stopped services and
/// their dependencies. Returns false and changes nothing if a service was never created.
pub async fn scale(
    client: &mut Client,
    stack: &Stack,
    replicas: &[(String, u32)],
    no_deps: bool,
    output: &dyn Report,
) -> Outcome<bool> {
    let mut watch = StackWatch::open(client, &stack.name).await?;
    let names: Vec<String> = replicas.iter().map(|(name, _)| name.clone()).collect();
    let existing = pick::services(stack, watch.view(), &names)?.len();
    if existing < names.iter().collect::<BTreeSet<_>>().len() {
        return Ok(false);
    }
    let before = watch.view().cloned();
    if let Some(view) = watch.view().filter(|_| !no_deps) {
        let stopped = stopped_dependencies(view, &names);
        if !stopped.is_empty() {
            client
                .set_run(&stack.name, &stopped, &RunAction::Start)
                .await?;
        }
    }
    let condition = WaitCondition {
        before,
        ..WaitCondition::new(names, Goal::Started)
    };
    let version = client.scale(&stack.name, replicas).await?;
    watch.wait_for_version(version).await?;
    wait::until_converged(&mut watch, &condition, output, "cannot start all replicas").await?;
    Ok(true)
}

/// Returns the dependencies of the services that were stopped on request.
fn stopped_dependencies(view: &StackView, names: &[String]) -> Vec<String> {
    let needed = pick::with_dependencies(view, names);
    let stopped = |name: &String| {
        view.services
            .get(name)
            .is_some_and(|service| matches!(service.run, RunState::Stopped(_)))
    };
    needed
        .into_iter()
        .filter(|name| !names.contains(name) && stopped(name))
        .collect()
}
