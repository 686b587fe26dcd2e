//! Performs the jobs of a sync. The state refuses the result of a job that is outdated.

use std::sync::{Arc, PoisonError};

use client::Client;
use client::failure::{Failure, Outcome};
use client::report::Report;
use cluster::compose_spec::{Diagnostic, Loaded, Target};
use cluster::{ChangeKind, Refusal, RolloutStep, Source, SourceAction, StackName, SyncStep};
use tokio::sync::Mutex;
use tonic::Status;

use crate::Follower;
use crate::inputs::Recorder;
use crate::load::{CommitReader, KnownStacks};
use crate::prepare::Prepared;
use crate::snapshot::Snapshot;

/// The commit of a source that was read last, with its stacks.
#[derive(Default)]
pub(crate) struct Cache {
    snapshot: Option<Snapshot>,
    stacks: KnownStacks,
}

/// Its lock also keeps the reads of a source in order.
pub(crate) type SharedCache = Arc<Mutex<Cache>>;

/// Empties all caches when it is dropped. A manager that no longer leads must not keep local copies.
pub(crate) struct CacheGuard<'a>(pub(super) &'a Follower);

impl Drop for CacheGuard<'_> {
    fn drop(&mut self) {
        self.0
            .0
            .caches
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clear();
    }
}

impl Follower {
    /// Records what the newest commit of a source defines. `retries` also loads unchanged stacks that had a mistake,
    /// because some mistakes depend on the host.
    pub(crate) async fn read_newest(&self, name: &str, retries: bool) -> Result<(), Status> {
        let mut cache = self.cache_of(name).lock_owned().await;
        let source = self.source(name).await?;
        let Some(snapshot) = self.0.remotes.newest(name, &source.settings) else {
            return Ok(());
        };
        let mut stacks = std::mem::take(&mut cache.stacks);
        stacks.retain(|_, stack| !retries || stack.definition.mistake.is_none());
        let read = move |reader: &CommitReader<'_>| {
            let definitions = reader.read(&mut stacks);
            (
                reader.source.read(reader.commit.clone(), definitions),
                stacks,
            )
        };
        let (action, stacks) = self
            .with_reader(name, source, snapshot.clone(), read)
            .await?;
        *cache = Cache {
            snapshot: Some(snapshot),
            stacks,
        };
        self.0.sources.change(name, action).await?;
        match cache
            .stacks
            .iter()
            .find(|(_, stack)| stack.is_incomplete && !retries)
        {
            Some((stack, _)) => Err(Status::unavailable(format!(
                "cannot read the files of stack `{stack}`"
            ))),
            None => Ok(()),
        }
    }

    pub(crate) async fn perform(&self, name: &str, step: &SyncStep) -> Result<(), Status> {
        let action = match step {
            SyncStep::Apply { stack, inputs } => {
                let failure = self.apply(name, stack, inputs).await.err();
                failure.map(|failure| SourceAction::Reject {
                    stack: stack.clone(),
                    inputs: inputs.clone(),
                    reason: failure.in_one_line(),
                })
            }
            other => other.action(),
        };
        match action {
            Some(action) => self.0.sources.change(name, action).await,
            None => Ok(()),
        }
    }

    /// Applies a stack, as `orc up` does.
    async fn apply(&self, name: &str, stack: &StackName, inputs: &str) -> Outcome {
        let _permit = self.0.applying.acquire().await;
        let prepared = self.take_request(name, stack, inputs).await;
        let mut prepared = prepared.map_err(|status| Failure::new(status.message()))?;
        inputs.clone_into(&mut prepared.request.put.inputs);
        let mut client = self.client().await?;
        prepared
            .request
            .check_ports(&mut client, &LogReport)
            .await?;
        prepared.provide(&mut client).await?;
        client.apply(&prepared.request.put, false).await.map(drop)
    }

    /// Returns the request that reading the commit has created, or else loads the stack again.
    async fn take_request(
        &self,
        name: &str,
        stack: &StackName,
        inputs: &str,
    ) -> Result<Box<Prepared>, Status> {
        let mut cache = self.cache_of(name).lock_owned().await;
        let snapshot = cache.snapshot.clone();
        let known = cache
            .stacks
            .get_mut(stack)
            .filter(|known| known.definition.inputs == inputs);
        let (known, snapshot) = known
            .zip(snapshot)
            .ok_or_else(|| Status::aborted("the source has changed during the sync"))?;
        if let Some(prepared) = known.prepared.take() {
            return Ok(prepared);
        }
        let (stack, entry) = (stack.clone(), known.entry.clone());
        let load = move |reader: &CommitReader<'_>| {
            reader.prepare(&Recorder::new(&reader.files), Some(&stack), &entry)
        };
        let loaded = self
            .with_reader(name, self.source(name).await?, snapshot, load)
            .await?;
        loaded.map_err(Status::invalid_argument)
    }

    /// Ends a failed rollout with the last output of its container. If this takes too long, the scheduler ends it.
    pub(crate) async fn explain(&self, stack: &StackName, revision: u64) -> Result<(), Status> {
        let output = async {
            let mut client = self.client().await.ok()?;
            let view = client.stack(&stack.0).await.ok()??;
            client::history::last_words(&client, &view).await
        };
        let (stack, step) = (
            stack.clone(),
            RolloutStep::End {
                output: output.await,
            },
        );
        self.0
            .sources
            .submit(ChangeKind::FailRollout {
                stack,
                revision,
                step,
            })
            .await
    }

    /// Opens a commit, and reads it on a thread that may block.
    pub(crate) async fn with_reader<T: Send + 'static>(
        &self,
        name: &str,
        source: Source,
        snapshot: Snapshot,
        read: impl FnOnce(&CommitReader<'_>) -> T + Send + 'static,
    ) -> Result<T, Status> {
        let _permit = self.0.reading.acquire().await;
        let name = name.to_owned();
        let target = if self.0.dirs.is_node() {
            Target::Cluster
        } else {
            Target::Node
        };
        let work = tokio::task::spawn_blocking(move || {
            let files = snapshot.open()?;
            Ok(read(&CommitReader {
                name: &name,
                source: &source,
                commit: &snapshot.commit,
                files,
                target,
            }))
        });
        let result = work
            .await
            .unwrap_or_else(|error| Err(std::io::Error::from(error)));
        result.map_err(|error| Status::internal(format!("cannot read the commit: {error}")))
    }

    pub(crate) async fn source(&self, name: &str) -> Result<Source, Status> {
        let (object, name) = (format!("source `{name}`"), name.to_owned());
        let source = self
            .0
            .sources
            .read(move |state| state.sources.get(&name).cloned())
            .await?;
        source.ok_or_else(|| api::refusal::to_status(&Refusal::NotFound { object }))
    }

    async fn client(&self) -> Outcome<Client> {
        let client = Client::running(&self.0.dirs).await?;
        client.ok_or_else(|| Failure::new("the engine is stopping"))
    }

    fn cache_of(&self, name: &str) -> SharedCache {
        let mut caches = self.0.caches.lock().unwrap_or_else(PoisonError::into_inner);
        caches.entry(name.to_owned()).or_default().clone()
    }

    /// Frees the memory and the commit of a source that was removed or renamed.
    pub(crate) fn forget(&self, name: &str) {
        self.0
            .caches
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .remove(name);
    }
}

/// Writes messages to the engine's log.
pub(crate) struct LogReport;

impl Report for LogReport {
    fn note(&self, text: &str) {
        tracing::info!("{text}");
    }

    fn warning(&self, text: &str) {
        tracing::warn!("{text}");
    }

    fn diagnostics(&self, diagnostics: &[Diagnostic], _: &Loaded) {
        for diagnostic in diagnostics {
            tracing::warn!("{}", diagnostic.message);
        }
    }
}
