//! The explanation of one replica, stage by stage.

use cluster::TaskId;
use cluster::load::LoadView;
use cluster::problems::{Kind, Problem};
use cluster::view::StackView;
use serde::Serialize;

/// The stages of one replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    /// The replica, such as `web-1`, or the service if none is requested.
    pub name: String,
    /// From cause to effect.
    pub stages: Vec<Stage>,
    /// The task whose log may contain the reason.
    pub log: Option<TaskId>,
}

/// One stage on the way to a running container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Stage {
    /// `requested`, `scaled`, `balanced`, `data`, `placed`, `dependencies`, `image`, `started`, `exited`, `crashes`, `completed`, `health`, `ports`, `paused`, `stopping` or
    /// `next`.
    pub stage: &'static str,
    pub state: StageState,
    /// The details, for users.
    pub text: String,
}

/// Whether a stage is complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum StageState {
    Ok,
    Waiting,
    Failed,
}
impl Explanation {
    /// Returns the state of the first stage that is not complete.
    pub fn state(&self) -> StageState {
        self.blocker().map_or(StageState::Ok, |stage| stage.state)
    }

    /// Returns whether the replica is as requested.
    pub fn is_ok(&self) -> bool {
        self.state() == StageState::Ok
    }

    /// Returns the state of the replica in a few words: `is running`.
    pub fn summary(&self) -> &'static str {
        let last = self.stages.last().map_or("", |stage| stage.stage);
        let Some(blocker) = self.blocker() else {
            return match last {
                "completed" => "has completed",
                "next" => "is waiting for its next run",
                _ => "is running",
            };
        };
        match (blocker.stage, blocker.state) {
            ("requested", _) => "is not requested to run",
            ("docker", _) => "needs more access to Docker's API",
            ("logs", _) => "cannot forward all of its logs",
            ("placed", _) => "is waiting for a node",
            ("dependencies", _) => "is waiting for its dependencies",
            ("update", _) => "is waiting to be replaced",
            ("image", StageState::Failed) => "cannot be prepared",
            ("image", _) => "is being prepared",
            ("started", StageState::Failed) => "cannot start",
            ("started", _) => "has not started yet",
            ("crashes", _) => "keeps crashing",
            ("exited", _) if blocker.text.starts_with(super::container::EARLIER_EXIT) => {
                "has crashed recently"
            }
            ("exited", _) => "has exited",
            ("health", StageState::Failed) => "is unhealthy",
            ("health", _) => "is not healthy yet",
            ("ports", _) => "cannot be reached",
            ("paused", _) => "is paused",
            ("stopping", _) => "is stopping",
            _ => "is not running",
        }
    }

    /// Adds the leader's reasons for the service's number of replicas, and for this one's share of connections.
    pub fn add_load(&mut self, view: &StackView, load: &LoadView) {
        let Some(task) = self.log else { return };
        let service = view
            .services
            .values()
            .find_map(|service| service.tasks.get(&task));
        let texts = [
            (
                "scaled",
                service.and_then(|view| load.scaling.get(&view.task.service)),
            ),
            ("balanced", load.shares.get(&task)),
        ];
        let stages = texts
            .into_iter()
            .filter_map(|(name, text)| Some(super::stage(name, StageState::Ok, text?)));
        self.stages.splice(1..1, stages);
    }

    /// Marks a replica that keeps crashing or becoming unhealthy, although it works at the moment.
    pub fn add_crash_loop(&mut self, problems: &[Problem]) {
        let Some(task) = self.log.filter(|_| self.state() != StageState::Failed) else {
            return;
        };
        let mut of_task = problems
            .iter()
            .filter(|problem| problem.tasks.contains(&task));
        let repeated = of_task.find_map(|problem| match problem.kind {
            Kind::CrashLoop => Some(("crashes", problem)),
            Kind::ServiceUnhealthy => Some(("health", problem)),
            _ => None,
        });
        if let Some((name, problem)) = repeated {
            let position = self
                .stages
                .iter()
                .take_while(|stage| stage.state == StageState::Ok)
                .count();
            self.stages.insert(
                position,
                super::stage(name, StageState::Failed, &problem.message),
            );
        }
    }

    /// Returns the name of the replica's service.
    pub fn service<'a>(&'a self, stack: &StackView) -> &'a str {
        match self.name.rsplit_once('-') {
            Some((service, _)) if self.stages.len() > 1 && stack.services.contains_key(service) => {
                service
            }
            _ => &self.name,
        }
    }

    /// Adds the user's choices to a replica that waits for a lost node.
    pub fn add_ways(&mut self, ways: &[String]) {
        let blocker = self
            .stages
            .iter_mut()
            .find(|stage| stage.state != StageState::Ok);
        if let Some(blocker) = blocker.filter(|_| !ways.is_empty())
            && let Some(text) = cluster::without_volume_advice(&blocker.text)
        {
            blocker.text = text;
            let stages = ways
                .iter()
                .map(|way| super::stage("next", StageState::Waiting, way));
            self.stages.extend(stages);
        } else if self.is_blocked_at("placed") {
            self.stages.retain(|stage| stage.stage != "image");
            for stage in self.stages.iter_mut().filter(|_| !ways.is_empty()) {
                stage.text = stage
                    .text
                    .replace("; run `orc why` for recovery options", "");
            }
            let stages = ways
                .iter()
                .map(|way| super::stage("next", StageState::Waiting, way));
            self.stages.extend(stages);
        }
    }

    /// Returns the first stage that is not complete.
    pub fn blocker(&self) -> Option<&Stage> {
        self.stages
            .iter()
            .find(|stage| stage.state != StageState::Ok)
    }

    pub(super) fn is_blocked_at(&self, name: &str) -> bool {
        self.blocker().is_some_and(|stage| stage.stage == name)
    }
}
