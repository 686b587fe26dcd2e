//! The runs of `x-update`: check the tags, pull what is due, deploy it, and follow that release to its end.

use cluster::jobs::Action;
use cluster::updates::{Hold, Replacement, UpdateRun};
use cluster::{ApplyStack, History};

use super::run::{Flow, Halt, Runner, ignore_failure, skipped, unexpected};
use super::{Effect, Reply, Stage};

impl<'a> Runner<'a> {
    pub(super) fn update(&mut self) -> Flow<String> {
        let (job, number) = (self.job.clone(), self.run.number);
        let deployment = self.run.update.as_deref();
        if let Some(deployment) = deployment.filter(|it| !it.replacements.is_empty()) {
            let summary = self.follow_update(deployment)?;
            self.move_tags()?;
            return Ok(summary);
        }
        let service = job.service.clone();
        let tags = match self.perform(Stage::Main, Effect::CheckTags { service })? {
            Reply::Checked { tags } => tags,
            other => return Err(unexpected(&other)),
        };
        let record = Action::RecordTags { job, number, tags };
        self.perform(Stage::RecordTags, Effect::submit(record))?;
        self.act_on_tags()
    }

    /// Deploys the updates that are due, or else describes the others.
    fn act_on_tags(&mut self) -> Flow<String> {
        let time = self.run.nominal_time();
        if let Some(request) = self.state.due_update(&self.job.service, time) {
            self.deploy_update(request)?;
            return Err(Halt::Pending);
        }
        let mut pending = self.state.pending_updates(&self.job.service.stack, time);
        pending.retain(|update| update.affects(&self.job.service.service));
        let texts = pending.iter().map(|update| match update.hold {
            Some(Hold::TooNew(_) | Hold::Rejected) => update.describe(),
            _ => {
                let stack = &self.job.service.stack;
                let command = self.state.update_command(stack, &update.replacements);
                format!("{}; to deploy it, run `{command}`", update.describe())
            }
        });
        let mut texts = Vec::from_iter(texts);
        let history = self.history()?;
        let mut images = history.deployed_images();
        images.retain(|image| image.service == self.job.service.service);
        for image in &images {
            if !history.updates.tags.contains_key(&image.name) {
                texts.push(format!(
                    "no registry was asked for `{}`, which was built, loaded or tagged here",
                    image.name
                ));
            }
        }
        if images.is_empty() {
            texts.push("it runs no image with a tag to check".to_owned());
        }
        let summary = texts.join(". ");
        if !self.state.is_deploying(&self.job.service.stack) {
            self.move_tags()?;
        }
        Ok(match summary.is_empty() {
            true => "its images are up to date".to_owned(),
            false => summary,
        })
    }

    fn history(&self) -> Flow<&'a History> {
        let history = self.state.histories.get(&self.job.service.stack);
        history.ok_or_else(|| skipped("the stack was removed"))
    }

    /// Deploys one update of a stack at a time, so that a failure has one cause.
    fn deploy_update(&mut self, request: ApplyStack) -> Flow<Reply> {
        let stack = &self.job.service.stack;
        if self.state.is_deploying(stack) || self.state.running_update(stack).is_some() {
            self.memory.waiting_for = Some("waiting for another deployment".to_owned());
            return Err(Halt::Pending);
        }
        let revision = self.history()?.newest().map_or(0, |newest| newest.number);
        let replacements = request.update.iter().flat_map(|it| &it.replacements);
        let replacements = Vec::from_iter(replacements.cloned());
        // The stages begin again if the stack or a tag changes meanwhile.
        let update = cluster::stable_hash(format!("{revision} {replacements:?}").bytes());
        self.pull(update, &replacements)?;
        let request = Box::new(request);
        let images =
            match self.perform(Stage::CheckMoves { update }, Effect::CheckMoves { request })? {
                Reply::Described { images } => images,
                other => return Err(unexpected(&other)),
            };
        let deploy = Action::DeployUpdate {
            job: self.job.clone(),
            number: self.run.number,
            revision,
            replacements,
            images,
        };
        self.perform(Stage::Deploy { update }, Effect::propose(deploy))
    }

    fn pull(&mut self, update: u64, replacements: &[Replacement]) -> Flow<Reply> {
        let images = Replacement::describe(replacements);
        self.memory.waiting_for = Some(format!("pulling the newer {images}"));
        let pull = Effect::PullImages {
            stack: self.job.service.stack.clone(),
            replacements: replacements.to_vec(),
        };
        self.perform(Stage::Pull { update }, pull)
    }

    fn follow_update(&mut self, deployment: &UpdateRun) -> Flow<String> {
        // The former leader may have been the only node with the images.
        if self.memory.is_inherited {
            ignore_failure(self.pull(0, &deployment.replacements))?;
        }
        let stack = &self.job.service.stack;
        let history = self.history()?;
        if self.state.is_deploying(stack) {
            let newest = history
                .newest()
                .filter(|it| it.number > deployment.revision);
            self.memory.waiting_for = Some(match newest {
                None => "waiting for the sync".to_owned(),
                Some(newest) if history.is_watched(newest) => {
                    format!("watching r{}", newest.number)
                }
                Some(newest) => format!("rolling out r{}", newest.number),
            });
            return Err(Halt::Pending);
        }
        let outcome = deployment.outcome(stack, history);
        Ok(outcome.ok_or_else(|| skipped("another deployment has taken its place"))??)
    }

    /// Makes the tags on the leader point to the deployed images, so that the next `orc up` does not return to older ones.
    /// After a failure, the next run tries again.
    fn move_tags(&mut self) -> Flow<()> {
        let history = self.history()?;
        let current = history.deployed_images().into_iter().filter_map(|old| {
            let new = history.updates.tags.get(&old.name)?.clone();
            (old.service == self.job.service.service && old.is(&new))
                .then_some(Replacement { old, new })
        });
        let effect = Effect::MoveTags {
            stack: self.job.service.stack.clone(),
            current: current.collect(),
        };
        ignore_failure(self.perform(Stage::MoveTags, effect))
    }
}
