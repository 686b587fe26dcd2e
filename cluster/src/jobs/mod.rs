//! Jobs: the work that the leader starts by a schedule or for a user. Backups, restores and their tests are jobs, too.
//!
//! The specs declare them. The state has a record for each, with the due times that are used up and the last runs.

mod copy;
mod coverage;
mod data;
mod data_revision;
mod destinations;
mod dump_paths;
mod lineage;
mod notes;
mod obstacles;
mod orders;
mod project;
mod recovery;
mod rollback;
pub(crate) mod rules;
mod run;
mod site;
mod source;
mod spared;
#[cfg(test)]
mod tests;
mod times;
mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use compose_spec::{Backup, Schedule, UpdateRule};
use serde::{Deserialize, Serialize};

pub(crate) use self::copy::SUFFIX as COPY_SUFFIX;
pub use self::coverage::{Coverage, DumpScope};
pub use self::data::{Destination, Location, Saved, Snapshot};
pub use self::notes::{Mark, data_id};
pub use self::orders::{
    Call, Fetch, Initialization, Order, OrderResult, Repository, Save, SavedFile, Step,
};
pub use self::project::ProjectFiles;
pub use self::recovery::Recovery;
pub use self::rollback::{Rollback, RollbackPlan, RollbackStatus, RollbackStep};
pub use self::run::{
    BackupWarnings, Cause, RestorePhase, RestoreProgress, Run, RunOptions, Verdict,
};
pub use self::site::{RepositoryName, RestoredSite};
pub use self::source::NoBackup;
pub use self::spared::WithoutProject;
pub use self::times::UsedTimes;
pub use self::view::{JobView, Overview};
use crate::updates::{Replacement, TaggedImage};
use crate::{ServiceKey, ServiceSpec, StackName, State, TaskId, Timestamp};

/// The job of `x-backup` that saves the data.
pub const BACKUP: &str = "backup";
/// The job that brings it back.
pub const RESTORE: &str = "restore";
/// The job that tests the backups of a stack.
pub const VERIFY: &str = "verify";
/// The job of `x-update`.
pub const UPDATE: &str = "update";
/// The progress of a run of [`VERIFY`] while a user can work in its copy.
pub const COPY_IS_OPEN: &str = "the copy is running";
/// The progress of a run of [`RESTORE`] that has begun during a backup.
pub const AWAITS_BACKUP: &str = "waiting for a backup to end";
/// The result of a backup that is skipped.
pub const NO_DATA: &str = "the service has no data yet";
/// The job of a target that saves the state and the built images.
const STATE: &str = "state";
/// The job of a target that checks its repositories.
const CHECK: &str = "check";

/// A job. Prints as `stack/service/name`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct JobKey {
    /// The service. The job of a target has the target's name here, in [`StackName::standalone`].
    pub service: ServiceKey,
    /// The name in `x-jobs`, or one of the constants of this module.
    pub name: String,
}

/// The record of a job. It exists as long as its declaration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Job {
    /// The declared schedule.
    pub schedule: Option<Schedule>,
    /// Whether the leader has used up the times from before that schedule.
    pub has_begun: bool,
    /// The times that start no further run.
    pub used: UsedTimes,
    /// The number of the last run.
    pub count: u64,
    /// The run that has not ended.
    pub running: Option<Run>,
    /// The last runs that have ended, the oldest first.
    pub history: Vec<Run>,
    /// The last run that has succeeded, however old.
    pub last_success: Option<Run>,
    /// Whether a service has a newer backup than the state that this job has saved.
    pub is_outdated: bool,
    /// The update that waits for this backup.
    pub update: Option<WaitingUpdate>,
    /// The [`State::repository_location`] of the last backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub saved_to: Option<String>,
    /// The volumes and paths in that backup, as listings name them. Release 0.5 did not record them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub saved_places: Option<Vec<String>>,
}

/// An update that waits for a backup with `before_update`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaitingUpdate {
    /// The revision that has written the data.
    pub revision: u64,
    /// The services whose new containers must not start.
    pub services: BTreeSet<String>,
    /// Whether the backup has failed. The next one ends the wait, if it succeeds.
    pub has_failed: bool,
}

/// The place that backups go to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    /// A directory, or an address in the syntax of restic.
    pub location: String,
    /// The blob with its [`Repository`].
    pub digest: String,
}

/// A change of jobs. Those with a number concern the running run, and are refused for any other.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// Uses up the last due time of a new schedule, which lies before its declaration.
    Begin(JobKey, Schedule, Timestamp),
    /// Begins a run. A due time is refused if it is used up.
    Start(JobKey, Cause),
    /// Chooses the container of a run, once.
    Place(JobKey, u64, TaskId),
    /// Stops the services that use the data of a restore.
    Hold(JobKey, u64),
    /// Records that the restored data is in its place, and that the replaced data is in these volumes.
    Switch(JobKey, u64, Vec<crate::VolumeName>),
    /// Starts the copy of a stack on these backups, by service. With `true`, only the services that load a dump start.
    Copy(JobKey, u64, BTreeMap<String, Snapshot>, bool),
    /// Ends a run.
    Finish(JobKey, u64, Verdict, String),
    /// Stops services for a rollback with data. Like that, it also works on a followed stack.
    Stop(Vec<ServiceKey>),
    /// Adds, replaces or removes a target.
    Target(String, Option<Target>),
    /// Begins a run for a user.
    StartWith { job: JobKey, options: RunOptions },
    /// Records what a backup has noticed.
    Warn {
        job: JobKey,
        number: u64,
        warnings: BackupWarnings,
    },
    /// Lets an update go ahead without the backup that it waits for.
    SkipBackup { job: JobKey },
    /// Asks the leader to stop a run.
    Cancel { job: JobKey, number: u64 },
    /// Starts the services of a restore on the restored data.
    Resume { job: JobKey, number: u64 },
    /// Stops them again, because the restore has failed.
    Abort {
        job: JobKey,
        number: u64,
        reason: String,
    },
    /// Records that the previous data is back, and that the restored data is in these volumes.
    Revert {
        job: JobKey,
        number: u64,
        rejected: Vec<crate::VolumeName>,
    },
    /// Records what the tags of a service point to, by name.
    RecordTags {
        job: JobKey,
        number: u64,
        tags: BTreeMap<String, TaggedImage>,
    },
    /// Deploys the images that a run has pulled for the stack's newest revision.
    DeployUpdate {
        job: JobKey,
        number: u64,
        revision: u64,
        replacements: Vec<Replacement>,
        /// See [`crate::ApplyStack::images`].
        images: crate::KnownImages,
    },
}

/// The work of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Work {
    /// Runs an entry of `x-jobs`.
    Command(compose_spec::Job),
    /// Saves the data of the service.
    Backup(Backup),
    /// Brings it back.
    Restore(Backup),
    /// Tests the backups of the stack.
    Verify(Backup),
    /// Looks for newer images of the service, and may deploy them.
    Update(UpdateRule),
    /// Saves the state in a target.
    State,
    /// Checks the repositories in a target.
    Check,
}

impl Work {
    pub(crate) fn schedule(&self) -> Option<Schedule> {
        match self {
            Self::Command(job) => job.schedule.clone(),
            Self::Backup(rule) => Some(rule.schedule.clone()),
            Self::Update(rule) => Some(rule.schedule.clone()),
            Self::Restore(_) => None,
            Self::Verify(rule) => rule.verify.clone(),
            // Backups of services start it, too.
            Self::State => Some(Schedule::utc("17 3 * * *")),
            Self::Check => Some(Schedule::utc("47 4 * * *")),
        }
    }

    /// Returns the time limit of a run.
    #[must_use]
    pub fn timeout_ms(&self) -> u64 {
        match self {
            Self::Command(job) => job.timeout_ms,
            Self::Backup(rule) | Self::Restore(rule) | Self::Verify(rule) => rule.timeout_ms,
            Self::Update(_) => crate::limits::UPDATE_RUN_MS,
            Self::State => crate::limits::STATE_BACKUP_MS,
            Self::Check => crate::limits::TARGET_CHECK_MS,
        }
    }
}

impl JobKey {
    /// Creates the key of a service's job.
    #[must_use]
    pub fn new(service: &ServiceKey, name: &str) -> Self {
        let (service, name) = (service.clone(), name.to_owned());
        Self { service, name }
    }

    /// Returns the job that saves the state in a target.
    #[must_use]
    pub fn of_target(target: &str) -> Self {
        Self::new(&ServiceKey::new(&StackName::standalone(), target), STATE)
    }

    /// Returns the job that checks the repositories in a target.
    #[must_use]
    pub fn check_of_target(target: &str) -> Self {
        Self::new(&Self::of_target(target).service, CHECK)
    }

    /// Returns the name that commands take within the stack: `web/report`.
    #[must_use]
    pub fn short(&self) -> String {
        format!("{}/{}", self.service.service, self.name)
    }

    /// Returns the advice for a backup job whose backups have shrunk.
    #[must_use]
    pub fn shrunk_advice(&self) -> String {
        let ServiceKey { stack, service } = &self.service;
        format!("if the new size is right, run `orc -p {stack} backup run --accept-size {service}`")
    }

    /// Returns the advice for a backup job that an update waits for, and that has failed.
    #[must_use]
    pub fn waiting_update_advice(&self) -> String {
        let ServiceKey { stack, service } = &self.service;
        format!(
            "`orc -p {stack} backup run {service}` tries again, and `orc -p {stack} backup skip {service}` goes ahead without it"
        )
    }

    /// Returns the one-off of a run.
    #[must_use]
    pub fn container(&self, number: u64) -> ServiceKey {
        let name = format!("{}-{}-run-{number}", self.service.service, self.name);
        ServiceKey::new(&self.service.stack, &name)
    }
}

impl fmt::Display for JobKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.service.stack.is_standalone() {
            true => f.write_str(&self.short()),
            false => write!(f, "{}/{}", self.service, self.name),
        }
    }
}

impl ServiceSpec {
    /// Returns whether the spec declares jobs or a backup.
    #[must_use]
    pub fn has_jobs(&self) -> bool {
        self.one_off.is_none() && self.marks.has_jobs
    }

    /// Returns the rule for backups. A worker must not get the keys of a target by bringing a stack.
    #[must_use]
    pub fn backup(&self) -> Option<Backup> {
        let counts = self.has_jobs() && self.brought_by().is_none();
        counts.then(|| self.compose.backup().ok()?)?
    }

    /// Returns the rule that a restore follows.
    #[must_use]
    pub fn restore_rule(&self) -> Option<Backup> {
        let Some(rule) = self
            .marks
            .restore_rule
            .as_ref()
            .filter(|_| self.marks.is_preview && self.one_off.is_none())
        else {
            return self.backup();
        };
        let mut compose = self.compose.clone();
        compose
            .extensions
            .0
            .insert("x-backup".to_owned(), rule.clone());
        compose.backup().ok()?
    }

    /// Returns the job that this one-off is a run of.
    #[must_use]
    pub fn job_of_run(&self, stack: &StackName) -> Option<JobKey> {
        let service = ServiceKey::new(stack, &self.one_off.as_ref()?.service);
        let name = self.marks.run_of_job.as_deref()?;
        Some(JobKey::new(&service, name))
    }

    /// Drops the attributes that describe the replicas of a service as a group, for a one-off.
    pub fn leave_replicas(&mut self) {
        let own = &mut self.compose;
        own.scale = None;
        own.deploy = own.deploy.take().map(|deploy| {
            Box::new(compose_spec::Deploy {
                labels: deploy.labels,
                placement: deploy.placement,
                resources: deploy.resources,
                ..Default::default()
            })
        });
    }
}

impl State {
    /// Returns the jobs that a service or a target declares, by name.
    pub(crate) fn declared_jobs(&self, key: &ServiceKey) -> BTreeMap<String, Work> {
        if key.stack.is_standalone() {
            let mut all = BTreeMap::new();
            if self.targets.contains_key(&key.service) {
                all.insert(STATE.to_owned(), Work::State);
                all.insert(CHECK.to_owned(), Work::Check);
            }
            return all;
        }
        let Some(spec) = self
            .service(key)
            .filter(|service| !service.removing)
            .map(|service| &service.spec)
        else {
            return BTreeMap::new();
        };
        // A spec with an invalid job is refused.
        let jobs = spec
            .has_jobs()
            .then(|| spec.compose.jobs().unwrap_or_default());
        let jobs = jobs.into_iter().flatten();
        let mut all = BTreeMap::from_iter(jobs.map(|(name, job)| (name, Work::Command(job))));
        if let Some(rule) = spec.update_rule().filter(|_| spec.has_tags()) {
            all.insert(UPDATE.to_owned(), Work::Update(rule));
        }
        if let Some(rule) = spec.backup() {
            all.insert(BACKUP.to_owned(), Work::Backup(rule.clone()));
            all.insert(RESTORE.to_owned(), Work::Restore(rule.clone()));
            all.insert(VERIFY.to_owned(), Work::Verify(rule));
        } else {
            all.extend(
                spec.restore_rule()
                    .map(|rule| (RESTORE.to_owned(), Work::Restore(rule))),
            );
        }
        all
    }

    /// Returns the work of a job.
    #[must_use]
    pub fn work_of(&self, key: &JobKey) -> Option<Work> {
        self.declared_jobs(&key.service).remove(&key.name)
    }

    /// Returns the jobs of a stack.
    pub fn jobs_of<'a>(
        &'a self,
        stack: &'a StackName,
    ) -> impl Iterator<Item = (&'a JobKey, &'a Job)> {
        let first = JobKey::new(&ServiceKey::new(stack, ""), "");
        (self.jobs.range(first..)).take_while(move |(key, _)| key.service.stack == *stack)
    }

    /// Returns whether a one-off is the container of a run that has had its task. It gets no second one.
    #[must_use]
    pub fn is_spent_run(&self, key: &ServiceKey, spec: &ServiceSpec) -> bool {
        spec.job_of_run(&key.stack).is_some_and(|job| {
            let run = self.jobs.get(&job).and_then(|own| own.running.as_ref());
            run.is_none_or(|run| run.place.is_some())
        })
    }

    /// Returns the services of a stack with backups, by name, with their rules.
    #[must_use]
    pub fn backups_of(&self, stack: &StackName) -> BTreeMap<String, Backup> {
        let keys = self.jobs_of(stack).filter(|(key, _)| key.name == BACKUP);
        let rule =
            |key: &ServiceKey| Some((key.service.clone(), self.service(key)?.spec.backup()?));
        keys.filter_map(|(key, _)| rule(&key.service)).collect()
    }
}
