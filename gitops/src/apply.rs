//! Applies one stack of a source, as `orc up` does.

use std::path::Path;

use client::failure::{Failure, Outcome};
use client::ops::up::{MovedTags, Up};
use client::report::Messages;
use cluster::{FailedBuild, SourceAction, StackName, State, SyncStep};
use tonic::Status;

use crate::limits::PREVIEW_BUILD_TIMEOUT;
use crate::names::directory_of;
use crate::prepare::{EarlierNames, Prepared};
use crate::{Follower, lock};

impl Follower {
    pub(crate) async fn perform(&self, name: &str, step: &SyncStep) -> Result<(), Status> {
        let action = match step {
            SyncStep::Apply { stack, inputs } => {
                let mut build = None;
                let Err(failure) = self.apply(name, stack, inputs, &mut build).await else {
                    return Ok(());
                };
                let (stack, inputs, reason) =
                    (stack.clone(), inputs.clone(), failure.in_one_line());
                Some(match build {
                    Some(build) => SourceAction::RejectBuild {
                        stack,
                        inputs,
                        reason,
                        build,
                    },
                    None => SourceAction::Reject {
                        stack,
                        inputs,
                        reason,
                    },
                })
            }
            other => other.action(),
        };
        match action {
            Some(action) => self.0.sources.change(name, action).await,
            None => Ok(()),
        }
    }

    /// Applies a stack, as `orc up` does. Sets `failed_build` if a build is the reason for a failure.
    async fn apply(
        &self,
        name: &str,
        stack: &StackName,
        inputs: &str,
        failed_build: &mut Option<FailedBuild>,
    ) -> Outcome {
        let mut earlier = EarlierNames::new();
        while let Some(found) = self
            .try_to_apply((name, stack, inputs), earlier, failed_build)
            .await?
        {
            earlier = found;
        }
        Ok(())
    }

    /// Applies a stack, unless its builds turn out to have earlier names. It must then be loaded again with those, so that
    /// an identical image replaces no container.
    async fn try_to_apply(
        &self,
        (name, stack, inputs): (&str, &StackName, &str),
        earlier: EarlierNames,
        failed_build: &mut Option<FailedBuild>,
    ) -> Outcome<Option<EarlierNames>> {
        let is_first = earlier.is_empty();
        let applied = stack.clone();
        let is_preview = self.0.sources.read(move |state| state.is_preview(&applied));
        let is_preview = is_preview.await.unwrap_or_default();
        let permit = self.limits(is_preview).applying.acquire().await;
        let prepared = self.take_request(name, stack, inputs, earlier).await;
        let mut prepared = prepared.map_err(|status| Failure::new(status.message()))?;
        inputs.clone_into(&mut prepared.request.put.inputs);
        let (up, warnings) = self.check(&prepared).await;
        lock(&self.0.warnings).insert((name.to_owned(), stack.clone()), warnings);
        let mut up = up?;
        let result = async {
            self.restrict(name, &mut prepared, &mut up.client).await?;
            if !is_preview || prepared.built_images().next().is_none() {
                return self.finish(up, &mut prepared, is_first).await;
            }
            // Previews without a build must not wait for those with one.
            drop(permit);
            let _permit = self.0.preview_builds.acquire().await;
            let finish = tokio::time::timeout(
                PREVIEW_BUILD_TIMEOUT,
                self.finish(up, &mut prepared, is_first),
            );
            let minutes = PREVIEW_BUILD_TIMEOUT.as_secs() / 60;
            let late = |_| {
                Failure::new(format!(
                    "the build timed out after {minutes} minutes, which is the limit for previews"
                ))
            };
            finish.await.map_err(late)?
        };
        let result = result.await;
        if result.is_err()
            && let Ok(mut client) = self.client().await
        {
            *failed_build = prepared.failed_build(&mut client).await;
        }
        result.map_err(|failure| Failure::new(prepared.hidden.mask(&failure.in_one_line())))
    }

    async fn finish(
        &self,
        mut up: Up,
        prepared: &mut Prepared,
        is_first: bool,
    ) -> Outcome<Option<EarlierNames>> {
        // The state of the stack shows the result of these steps.
        let hidden = Messages::default();
        let stack = prepared.request.put.spec.name.clone();
        let homes = self
            .0
            .sources
            .read(move |state| state.homes.get(&stack).cloned());
        let homes = homes
            .await
            .map_err(|status| Failure::new(status.message()))?;
        prepared
            .release_unchanged(&homes.unwrap_or_default(), &up.client)
            .await?;
        prepared.provide(&mut up.client).await?;
        if is_first {
            let earlier = prepared.earlier_names(&mut up.client).await?;
            if !earlier.is_empty() {
                return Ok(Some(earlier));
            }
        }
        up.resolve_images(&mut prepared.request.put, MovedTags::Ignore, &hidden)
            .await?;
        prepared.apply_update(&mut up.client).await;
        prepared.upload(&mut up.client).await?;
        up.apply(&prepared.request, &hidden).await.map(|()| None)
    }

    /// Runs the checks of `orc up`. Returns all warnings about the stack, also after a failure.
    pub(crate) async fn check(&self, prepared: &Prepared) -> (Outcome<Up>, Vec<String>) {
        let mut messages = Messages::default();
        let up = async {
            let mut up = Up::check(self.client().await?, &prepared.request, &messages).await?;
            let put = &prepared.request.put;
            let (stack, files) = (put.spec.name.clone(), put.config_files.clone());
            let facts = self.0.sources.read(move |state| {
                (
                    is_taken_over(state, &stack, &files),
                    state.is_preview(&stack),
                )
            });
            let (is_taken_over, is_preview) = facts
                .await
                .map_err(|status| Failure::new(status.message()))?;
            // A preview has only test data.
            if !is_preview && let Err(failure) = up.check_left_data(put).await {
                // The other checks have described a start on the new storage, which will not happen.
                messages = Messages::default();
                return Err(failure);
            }
            if is_taken_over {
                up.check_variables(&prepared.request).await?;
            }
            Ok(up)
        };
        let up = up
            .await
            .map_err(|failure: Failure| Failure::new(prepared.hidden.mask(&failure.in_one_line())));
        let warnings = messages
            .into_texts()
            .into_iter()
            .map(|text| prepared.hidden.mask(&text));
        (
            up,
            prepared.warnings.iter().cloned().chain(warnings).collect(),
        )
    }
}

/// Returns whether a stack comes from `orc up`, from another source or from another directory. Its variables then come from
/// other places than before.
fn is_taken_over(state: &State, stack: &StackName, files: &[String]) -> bool {
    // A preview that returns has the same rule as before.
    if state.is_preview(stack) {
        return false;
    }
    let is_ours = state
        .owner_of(stack)
        .is_some_and(|(.., stack)| stack.applied.is_some() && stack.removal.is_none());
    state.histories.get(stack).is_some_and(|history| {
        let [old, new] = [&history.config_files, files]
            .map(|files| files.first().map(|file| directory_of(file)));
        // After `up --override`, the files are those of the user's disk.
        !is_ours || old.is_some_and(Path::is_relative) && old != new
    })
}
