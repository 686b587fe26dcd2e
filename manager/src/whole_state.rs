//! Reads and replaces the whole state of a manager: for joining a cluster, for backups and for recovery.

use cluster::{Candidate, Change, ChangeKind, Import, ManagersAction, NodeId, Position, State};
use tokio::sync::mpsc;
use tonic::Status;

use crate::ask::{ask, query, read};
use crate::backup::Backup;
use crate::blobs::{Blobs, referenced_digests};
use crate::control::failure_status;
use crate::core::Input;
use crate::group::Group;
use crate::run::Event;

/// Access to the whole state. All functions fail if the manager has stopped.
#[derive(Clone)]
pub struct WholeState {
    pub(crate) events: mpsc::Sender<Event>,
    pub(crate) blobs: Blobs,
    pub(crate) group: Option<Group>,
    /// The member number of the manager.
    pub number: u64,
}

impl WholeState {
    /// Returns all stacks with everything that belongs to them.
    pub async fn export(&self) -> Result<Import, Status> {
        read(&self.events, State::export).await
    }

    /// See [`State::protections`].
    pub async fn protections(&self) -> Result<Vec<&'static str>, Status> {
        read(&self.events, State::protections).await
    }

    /// Returns the position of the committed state, which every later leader has.
    pub async fn position(&self) -> Result<Option<Position>, Status> {
        read(&self.events, State::position).await
    }

    /// Returns the state after the whole log.
    pub async fn newest(&self) -> Result<State, Status> {
        let newest = query(&self.events, |main| main.core.newest_state(api::now()));
        newest
            .await?
            .map_err(|error| Status::data_loss(format!("cannot read the log: {error}")))
    }

    /// Returns the state with all blobs that it refers to. Needs no leader.
    pub async fn backup(&self) -> Result<Backup, Status> {
        let state = self.newest().await?;
        let mut blobs = Vec::new();
        for digest in referenced_digests(&state) {
            if let Some(group) = &self.group {
                group.fetch_blob(&digest).await;
            }
            let missing = || Status::data_loss(format!("secret or config {digest} is missing"));
            blobs.push(self.blobs.load(&digest).await?.ok_or_else(missing)?);
        }
        Ok(Backup { state, blobs })
    }

    /// Makes this manager the only one of its cluster. Returns the new epoch.
    pub async fn recover(&self) -> Result<u64, Status> {
        let state = self.newest().await?;
        self.restart_alone(
            state,
            ManagersAction::Recover(NodeId::of_member(self.number)),
        )
        .await
    }

    /// Replaces the state with a backup. This machine becomes its only manager. Returns the new epoch.
    pub async fn restore(&self, mut backup: Backup, machine: Candidate) -> Result<u64, Status> {
        self.begin_series(&mut backup.state);
        for content in backup.blobs {
            self.blobs.store_copy(content).await?;
        }
        self.restart_alone(
            backup.state,
            ManagersAction::Restore(Box::new(machine), self.number),
        )
        .await
    }

    /// Replaces the state with the backup of a single machine. The engine must restart its services afterwards.
    pub async fn restore_machine(&self, Backup { mut state, blobs }: Backup) -> Result<(), Status> {
        for content in blobs {
            self.blobs.store_copy(content).await?;
        }
        self.begin_series(&mut state);
        state.leave_machine(api::now());
        self.replace(state).await
    }

    /// The original may still be running, so retention on this site must leave its backups alone.
    fn begin_series(&self, state: &mut State) {
        if !state.targets.is_empty() {
            state.begin_series(self.number ^ api::now().0);
        }
    }

    async fn replace(&self, state: State) -> Result<(), Status> {
        let restart = Input::RestartAlone(Box::new(state));
        let _ = self.events.send(Event::Core(Box::new(restart))).await;
        // This request changes nothing. Its answer proves that the new state is on the disk.
        let kind = Box::new(ChangeKind::Scale {
            replicas: Default::default(),
        });
        let result = ask(&self.events, |answer| Event::Propose { kind, answer }).await?;
        result.map(drop).map_err(|failure| failure_status(&failure))
    }

    async fn restart_alone(&self, mut state: State, action: ManagersAction) -> Result<u64, Status> {
        let change = Change {
            at: api::now(),
            kind: ChangeKind::Managers(action),
        };
        state
            .apply(change)
            .map_err(|refusal| api::refusal::to_status(&refusal))?;
        let epoch = state.make_epoch_unique(api::now(), NodeId::of_member(self.number));
        self.replace(state).await.map(|()| epoch)
    }
}
