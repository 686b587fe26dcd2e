//! Leads one run to its end, and sends its orders to nodes.

use std::time::Duration;

use api::node::WorkOrder;
use cluster::jobs::{Action, JobKey, Order, Run, Step, Verdict, Work};
use cluster::{NodeId, State, Task, TaskId};
use tokio::time::{Instant, timeout, timeout_at};
use tonic::{Code, Status};

use crate::limits::{RETRY_PAUSE, SHORT_ORDER, START_WAIT};
use crate::{Jobs, now};

/// The end of a run that has not succeeded.
pub(crate) struct Ending(pub(crate) Verdict, pub(crate) String);

/// The result of a run, in words.
pub(crate) type Done<T = String> = Result<T, Ending>;

impl From<String> for Ending {
    fn from(reason: String) -> Self {
        Self(Verdict::Failed, reason)
    }
}

impl From<Status> for Ending {
    fn from(status: Status) -> Self {
        status.message().to_owned().into()
    }
}

impl From<backup::Error> for Ending {
    fn from(error: backup::Error) -> Self {
        error.to_string().into()
    }
}

/// A run that has not ended.
pub(crate) struct Runner {
    pub(crate) jobs: Jobs,
    pub(crate) key: JobKey,
    /// The record when this leader first saw it.
    pub(crate) run: Run,
    deadline: Instant,
    /// The nodes that have got an order.
    busy: Vec<NodeId>,
}

impl Jobs {
    /// Sends an order once, and returns its result. Fails if the node does not answer to the end.
    async fn send(
        &self,
        node: NodeId,
        order: &Order,
        show: impl Fn(String),
    ) -> Result<Done, Status> {
        let mut client = self.client().await?.on(node);
        let request = client.request(WorkOrder {
            order_json: api::convert::to_json(order),
        });
        let mut progress = client.node.work(request).await?.into_inner();
        while let Some(message) = progress.message().await? {
            if !message.end_json.is_empty() {
                return Ok(
                    match api::convert::from_json(&message.end_json, "the result")? {
                        (Verdict::Succeeded, text) => Ok(text),
                        (verdict, text) => Err(Ending(verdict, text)),
                    },
                );
            }
            show(message.text);
        }
        Err(Status::aborted("its node has cancelled it"))
    }

    /// Sends a brief order once.
    pub(crate) async fn ask(&self, node: NodeId, job: &JobKey, run: &str, step: Step) -> Done {
        let timeout_ms = SHORT_ORDER.as_millis() as u64;
        let order = Order {
            job: job.clone(),
            run: run.to_owned(),
            timeout_ms,
            step,
        };
        let answer = timeout(SHORT_ORDER, self.send(node, &order, drop)).await;
        answer.map_err(|_| "it does not answer".to_owned())??
    }
}

impl Runner {
    pub(crate) fn new(jobs: &Jobs, key: &JobKey, run: &Run) -> Self {
        Self {
            jobs: jobs.clone(),
            key: key.clone(),
            run: run.clone(),
            deadline: Instant::now(),
            busy: Vec::new(),
        }
    }

    /// Does the work, and records its result. `is_inherited` says that an earlier leader has begun it.
    pub(crate) async fn perform(mut self, is_inherited: bool) {
        let key = self.key.clone();
        // Without its declaration, the run has ended already.
        let Ok(Some(work)) = self.read(move |state| state.work_of(&key)).await else {
            return;
        };
        let limit = work.timeout_ms();
        // The clock may have been set since, so an inherited run always gets the time to report its result.
        let spent = now().ms_since(self.run.began_at).min(limit) * u64::from(is_inherited);
        let left = Duration::from_millis(limit - spent);
        self.deadline = Instant::now()
            + if is_inherited {
                left.max(SHORT_ORDER)
            } else {
                left
            };
        let result = timeout_at(self.deadline, Box::pin(self.work(&work, is_inherited))).await;
        let late = |_| {
            Err(format!(
                "it has reached its time limit of {}",
                cluster::age(limit / 1_000)
            )
            .into())
        };
        let (verdict, detail) = match result.unwrap_or_else(late) {
            Ok(text) => (Verdict::Succeeded, text),
            Err(Ending(verdict, text)) => (verdict, text),
        };
        self.tidy_up(&work, verdict).await;
        self.jobs
            .progress
            .send_modify(|all| drop(all.remove(&self.key)));
        let finish = Action::Finish(self.key.clone(), self.run.number, verdict, detail);
        // The leader drops this task once the run has ended in any way.
        while self.jobs.clone().submit(finish.clone()).await.is_err() {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn work(&mut self, work: &Work, is_inherited: bool) -> Done {
        match work {
            Work::Command(job) if job.is_exec => self.exec(&job.command).await,
            Work::Command(_) => self.container().await,
            Work::Backup(rule) => self.save(rule).await,
            Work::Restore(rule) => self.restore(rule).await,
            Work::Verify(_) if is_inherited => Err(Ending(
                Verdict::Skipped,
                "the leader has changed during the test".to_owned(),
            )),
            Work::Verify(_) => self.verify().await,
            Work::State => self.save_site().await,
        }
    }

    /// Saves the output of a container that the end of the run removes, and ends the orders of a run that has failed.
    async fn tidy_up(&self, work: &Work, verdict: Verdict) {
        let mut steps = Vec::from_iter(
            self.busy
                .iter()
                .filter(|_| verdict != Verdict::Succeeded)
                .map(|node| (*node, Step::Cancel)),
        );
        if matches!(work, Work::Command(job) if !job.is_exec) {
            steps.extend(
                self.place()
                    .await
                    .ok()
                    .flatten()
                    .map(|(task, node)| (node, Step::KeepOutput(task))),
            );
        }
        for (node, step) in steps {
            if self
                .read(move |state| state.is_up(node))
                .await
                .is_ok_and(|is_up| is_up)
            {
                // The result of the run stands either way.
                let _ = self.jobs.ask(node, &self.key, &self.run.id(), step).await;
            }
        }
    }

    pub(crate) async fn read<T: Send + 'static>(
        &self,
        part: impl FnOnce(&State) -> T + Send + 'static,
    ) -> Result<T, Status> {
        self.jobs.state.read(part).await
    }

    pub(crate) async fn submit(&self, action: Action) -> Result<(), Status> {
        self.jobs.clone().submit(action).await
    }

    pub(crate) fn show(&self, text: String) {
        self.jobs
            .progress
            .send_modify(|all| drop(all.insert(self.key.clone(), text)));
    }

    /// Waits until `look` has a value. After the limit, its last error is the reason why the run fails.
    pub(crate) async fn wait_for<T: Send + 'static>(
        &self,
        limit: Duration,
        look: impl Fn(&State) -> Result<T, String> + Clone + Send + Sync + 'static,
    ) -> Done<T> {
        let last = look.clone();
        match timeout(limit, self.jobs.wait(move |state| look(state).ok())).await {
            Ok(value) => Ok(value?),
            Err(_) => Ok(self.read(last).await??),
        }
    }

    async fn place(&self) -> Result<Option<(TaskId, NodeId)>, Status> {
        let key = self.key.clone();
        self.read(move |state| state.jobs.get(&key)?.running.as_ref()?.place)
            .await
    }

    /// Returns the container of the run. It is in the state before it gets an order, so no leader chooses a second one.
    pub(crate) async fn choose(
        &self,
        find: for<'a> fn(&'a State, &cluster::ServiceKey) -> Result<&'a Task, String>,
    ) -> Done<(TaskId, NodeId)> {
        if self.run.place.is_none() {
            let service = self.key.service.clone();
            let task = self
                .wait_for(START_WAIT, move |state| {
                    find(state, &service).map(|own| own.id)
                })
                .await?;
            self.submit(Action::Place(self.key.clone(), self.run.number, task))
                .await?;
        }
        Ok(self
            .place()
            .await?
            .ok_or_else(|| "the run has ended".to_owned())?)
    }

    /// Has a node do a step, and waits for its result until that node is down.
    pub(crate) async fn order(&mut self, node: NodeId, step: Step) -> Done {
        self.busy
            .extend((!self.busy.contains(&node)).then_some(node));
        // The leader's own limit comes first, with a better message.
        let left = self.deadline.saturating_duration_since(Instant::now()) + RETRY_PAUSE;
        let order = Order {
            job: self.key.clone(),
            run: self.run.id(),
            timeout_ms: left.as_millis() as u64,
            step,
        };
        let attempts = async {
            loop {
                match self.jobs.send(node, &order, |text| self.show(text)).await {
                    Ok(result) => return result,
                    Err(status)
                        if [Code::Aborted, Code::InvalidArgument].contains(&status.code()) =>
                    {
                        return Err(status.into());
                    }
                    // Its engine may be restarting.
                    Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
                }
            }
        };
        tokio::select! {
            result = attempts => result,
            ending = self.jobs.wait(move |state| lost(state, node)) => Err(ending?),
        }
    }
}

/// Returns the end of a run on a node that is down.
pub(crate) fn lost(state: &State, node: NodeId) -> Option<Ending> {
    let text = || match state.name_of_node(node) {
        Some(name) => format!("its node {name} was lost"),
        None => "its node was lost".to_owned(),
    };
    (!state.is_up(node)).then(|| Ending(Verdict::Unknown, text()))
}
