//! Jobs as users see them.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Cause, Job, JobKey, Run, Verdict, Work};
use crate::{NodeId, StackName, State, Timestamp, age};

/// All jobs and targets. It holds no command and no key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Overview {
    /// The jobs, by key.
    pub jobs: Vec<JobView>,
    /// The location of each target.
    pub targets: BTreeMap<String, String>,
    /// See [`State::series`].
    pub series: String,
    /// The names of the nodes; empty on a single machine.
    pub nodes: BTreeMap<NodeId, String>,
    /// What is left of the restore that has created this site.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovery: Option<super::Recovery>,
    /// The last rollback with data of each stack.
    pub rollbacks: BTreeMap<StackName, super::RollbackStatus>,
}

/// A job with its record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobView {
    /// The job.
    pub key: JobKey,
    /// Its record.
    pub job: Job,
    /// The next due time.
    pub next: Option<Timestamp>,
    /// The target, if the job belongs to backups.
    pub target: Option<String>,
    /// The node with the data of such a job's service, or else the only node.
    pub home: Option<NodeId>,
    /// Whether `orc job run` would begin a run now.
    pub can_start: bool,
    /// Why the engine would refuse that command.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<String>,
    /// The volumes and paths that a backup covers, as listings name them.
    pub saves: Vec<String>,
    /// Those of them that were added after its last good backup.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub not_yet_saved: Vec<String>,
    /// Whether this is a restore that waits for a backup of its service to end.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub awaits_backup: bool,
    /// The repository of a backup job.
    pub repository: Option<super::RepositoryName>,
    /// Where the last backup is, if the job now writes somewhere else.
    pub moved_from: Option<String>,
}

impl Job {
    /// Returns the first due time after `now` that is not used up.
    #[must_use]
    pub fn next(&self, now: Timestamp) -> Option<Timestamp> {
        let schedule = self.schedule.as_ref()?;
        let mut next = Timestamp(schedule.next(now.0)?);
        while let Some(end) = self.used.until(next) {
            next = Timestamp(schedule.next(end.0)?);
        }
        Some(next)
    }

    /// Returns the last run that did work, if it went wrong.
    #[must_use]
    pub fn failure(&self) -> Option<&Run> {
        let mut runs = self.history.iter().rev();
        let last = runs.find(|run| run.verdict() != Some(Verdict::Skipped));
        last.filter(|run| run.verdict() != Some(Verdict::Succeeded))
    }

    /// Returns the backup that has noticed a reset of its node's disk, and the ID of the last one before that, unless the
    /// service's job `restore` has succeeded since.
    #[must_use]
    pub fn unresolved_reset(&self, restore: Option<&Job>) -> Option<(&Run, &str)> {
        let mut runs = self.history.iter().rev();
        let (run, id) = runs.find_map(|run| Some((run, run.warnings.forgotten_id.as_deref()?)))?;
        let restored_at = restore.and_then(|job| Some(job.last_success.as_ref()?.began_at));
        (restored_at <= Some(run.began_at)).then_some((run, id))
    }
}

impl JobView {
    /// Returns whether the job saves the data of a service. An entry of `x-jobs` may have the same name.
    #[must_use]
    pub fn is_backup(&self) -> bool {
        self.target.is_some() && self.key.name == super::BACKUP
    }

    /// Returns whether the job's next backup covers a volume or a path, or a part of it.
    #[must_use]
    pub fn saves_place(&self, name: &str) -> bool {
        self.saves.iter().any(|place| is_in(place, name))
    }

    /// Returns the last good backup if it holds all that the job saves of that volume or path.
    #[must_use]
    pub fn last_backup_of(&self, name: &str) -> Option<&Run> {
        let is_lacking = self.not_yet_saved.iter().any(|place| is_in(place, name));
        match self.saves_place(name) && !is_lacking {
            true => self.job.last_success.as_ref(),
            false => None,
        }
    }

    /// Returns whether listings show the job. Restores and tests appear once they have a schedule or a run.
    #[must_use]
    pub fn is_listed(&self) -> bool {
        self.target.is_none() || self.job.schedule.is_some() || self.job.count > 0
    }

    /// Returns the present run or the last one in a few words: `failed 2h ago`.
    #[must_use]
    pub fn last_text(&self, now: Timestamp) -> String {
        let since = |at| age(now.ms_since(at) / 1_000);
        match (
            &self.job.running,
            self.job.history.last().and_then(|run| run.end),
        ) {
            (Some(_), _) if self.awaits_backup => super::AWAITS_BACKUP.to_owned(),
            (Some(run), _) => format!("running for {}", since(run.began_at)),
            (None, Some((verdict, at))) => format!("{verdict} {} ago", since(at)),
            (None, None) => "never".to_owned(),
        }
    }

    /// Returns the schedule, with its time zone unless that is UTC.
    #[must_use]
    pub fn schedule_text(&self) -> String {
        match &self.job.schedule {
            Some(own) if own.timezone == "UTC" => own.pattern.clone(),
            Some(own) => format!("{} {}", own.pattern, own.timezone),
            None => "by hand".to_owned(),
        }
    }

    /// Returns the time until the next run: `in 4m`.
    #[must_use]
    pub fn next_text(&self, now: Timestamp) -> String {
        let text = |at: Timestamp| format!("in {}", age(at.ms_since(now) / 1_000));
        self.next.map(text).unwrap_or_default()
    }
}

fn is_in(place: &str, volume_or_path: &str) -> bool {
    place == volume_or_path || place.split('/').next() == Some(volume_or_path)
}

impl Overview {
    /// Returns the job with the newest backup of a volume or a path, or else one that will save it.
    #[must_use]
    pub fn backup_job_of(&self, name: &str) -> Option<&JobView> {
        let jobs = self.jobs.iter().filter(|view| view.saves_place(name));
        jobs.max_by_key(|view| view.last_backup_of(name).map(|run| run.began_at))
    }

    /// Returns the jobs of a stack, and those of its targets.
    pub fn of<'a>(&'a self, stack: &'a StackName) -> impl Iterator<Item = &'a JobView> {
        let is_own = move |view: &&JobView| view.key.service.stack == *stack;
        let own = self.jobs.iter().filter(is_own);
        let of_targets = self.jobs.iter().filter(move |view| {
            view.key.service.stack.is_standalone()
                && self
                    .jobs
                    .iter()
                    .filter(is_own)
                    .any(|own| own.target == view.target)
        });
        own.chain(of_targets)
    }

    /// Returns a job.
    #[must_use]
    pub fn job(&self, key: &JobKey) -> Option<&JobView> {
        self.jobs.iter().find(|view| view.key == *key)
    }
}

impl State {
    /// Returns the default node for a restore: the one with the service's data, or else the only one.
    #[must_use]
    pub fn restore_node(&self, key: &crate::ServiceKey) -> Option<NodeId> {
        let only = self.nodes.keys().next().filter(|_| self.nodes.len() == 1);
        self.node_with_data(key)
            .filter(|node| self.nodes.contains_key(node))
            .or(only.copied())
    }

    /// Returns where the last backup of a job is, if its location or its directory in the target has changed since.
    pub(crate) fn former_repository<'a>(&self, key: &JobKey, job: &'a Job) -> Option<&'a str> {
        let saved_to = job.saved_to.as_deref()?;
        (self.repository_location(&key.service)? != saved_to).then_some(saved_to)
    }

    /// Returns all jobs and targets.
    #[must_use]
    pub fn jobs_overview(&self, now: Timestamp) -> Overview {
        let home = |key: &crate::ServiceKey| self.restore_node(key);
        let view = |(key, job): (&JobKey, &Job)| {
            let work = self.work_of(key);
            let obstacle =
                (work.as_ref()).and_then(|work| self.obstacle(key, work, &Cause::Command));
            let can_start = work.as_ref().is_some_and(|work| {
                !matches!(work, Work::Restore(_))
                    && home(&key.service).is_none_or(|node| self.is_up(node))
                    && obstacle.is_none()
            });
            let saves = match (&work, self.service(&key.service)) {
                (Some(Work::Backup(_)), Some(service)) => self.saved_places(&key.service, service),
                _ => Vec::new(),
            };
            let mut not_yet_saved = saves.clone();
            not_yet_saved.retain(|place| {
                (job.saved_places.as_ref()).is_some_and(|saved| !saved.contains(place))
            });
            let is_backup = matches!(work, Some(Work::Backup(_)));
            let target = work.and_then(|work| match work {
                Work::Command(_) | Work::Update(_) => None,
                Work::Backup(rule) | Work::Restore(rule) | Work::Verify(rule) => Some(rule.to),
                Work::State | Work::Check => Some(key.service.service.clone()),
            });
            JobView {
                key: key.clone(),
                job: job.clone(),
                next: job.next(now).filter(|_| !self.is_drill()),
                repository: self.repository_name(&key.service).filter(|_| is_backup),
                moved_from: self.former_repository(key, job).map(str::to_owned),
                home: target.as_ref().and_then(|_| home(&key.service)),
                target,
                can_start,
                obstacle,
                saves,
                not_yet_saved,
                awaits_backup: self.restore_awaits_backup(key),
            }
        };
        let targets = self.targets.iter();
        let nodes = self.nodes.values().filter(|_| self.cluster.is_some());
        let rollbacks = self
            .rollbacks
            .iter()
            .map(|(stack, rollback)| (stack.clone(), rollback.status.clone()));
        Overview {
            rollbacks: rollbacks.collect(),
            jobs: self.jobs.iter().map(view).collect(),
            targets: targets
                .map(|(name, own)| (name.clone(), own.location.clone()))
                .collect(),
            series: self.series(),
            recovery: self.remaining_recovery(),
            nodes: nodes
                .map(|node| (node.id, node.name().to_owned()))
                .collect(),
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Skipped => "skipped",
            Self::Unknown => "unknown",
        })
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Due(_) => "schedule",
            Self::Command | Self::Restore(..) => "command",
            Self::Update => "update",
            Self::Backup => "backup",
        })
    }
}
