//! `orc cluster backup`, `restore` and `recover`. See `api/proto/managers.proto`.

use api::Identity;
use api::assignments::with_seen;
use api::identity::Issued;
use api::limits::CHUNK_BYTES;
use api::managers::recovery_server::Recovery;
use api::managers::{BackupPart, BackupRequest, RecoverRequest, RecoveryReply, RosterRequest};
use api::membership::NodeOptions;
use api::pki::{NodeKey, key_hash};
use cluster::{Candidate, Cluster, NodeId, Position, Role, State};
use manager::{Backup, Group, MAX_STATE_BYTES, WholeState};
use tonic::{Request, Response, Status, Streaming};

use super::address::{Addresses, only_address};
use super::{MembershipService, Refused, name_of};
use crate::limits::{ELECTION_WAIT, ROUTE_WAIT};
use crate::node_file::{NodeFile, Roster};

type Answer<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl Recovery for MembershipService {
    type BackupStream = tokio_stream::Iter<std::vec::IntoIter<Result<BackupPart, Status>>>;

    async fn backup(&self, _: Request<BackupRequest>) -> Answer<Self::BackupStream> {
        let backup = async { Ok::<_, Refused>(self.as_manager()?.1.backup().await?) };
        let backup = backup
            .await
            .map_err(|refused| refused.status("cannot create a backup"))?;
        let (version, blobs) = (backup.state.index.0, backup.blobs.len() as u64);
        let (key, file) = tokio::task::block_in_place(|| backup.encrypt());
        let mut parts = vec![Ok(BackupPart {
            key,
            version,
            blobs,
            ..BackupPart::default()
        })];
        for data in file.chunks(CHUNK_BYTES).map(<[u8]>::to_vec) {
            parts.push(Ok(BackupPart {
                data,
                ..BackupPart::default()
            }));
        }
        Ok(Response::new(tokio_stream::iter(parts)))
    }

    async fn restore(&self, request: Request<Streaming<BackupPart>>) -> Answer<RecoveryReply> {
        let mut parts = request.into_inner();
        let mut whole = parts.message().await?.unwrap_or_default();
        while let Some(part) = parts.message().await? {
            whole.data.extend(part.data);
            if whole.data.len() > MAX_STATE_BYTES {
                return Err(Status::invalid_argument("it is larger than 2 GiB"));
            }
        }
        let _busy = self.busy.lock().await;
        let failed = |refused: Refused| refused.status("cannot restore a cluster");
        let state = self.check_empty().await.map_err(failed)?;
        let backup = Backup::decrypt(&whole.key, &whole.data);
        let backup = backup.map_err(|error| Status::invalid_argument(error.to_string()))?;
        if backup.state.cluster.is_none() {
            state.restore_machine(backup).await?;
            self.restart.send_replace(true);
            return Ok(Response::new(RecoveryReply::default()));
        }
        let options = NodeOptions {
            name: whole.name,
            advertise: whole.advertise,
            data_address: whole.data_address,
            ..ports_in(&backup.state)
        };
        self.restore_cluster(state, backup, &options)
            .await
            .map(Response::new)
            .map_err(failed)
    }

    async fn recover(&self, request: Request<RecoverRequest>) -> Answer<RecoveryReply> {
        let _busy = self.busy.lock().await;
        let doing = match &self.file {
            Some(file) => format!("cannot recover cluster {}", file.cluster()),
            None => "cannot recover a cluster".to_owned(),
        };
        let recovered = self.recover_cluster(request.get_ref().dry_run).await;
        recovered
            .map(Response::new)
            .map_err(|refused| refused.status(&doing))
    }
}

impl MembershipService {
    fn as_manager(&self) -> Result<(&NodeFile, &WholeState, &Group), Refused> {
        match (&self.file, &self.state, &self.group) {
            (Some(file), Some(state), Some(group)) => Ok((file, state, group)),
            (Some(file), ..) => Err(Refused::new(
                format!("{} is a worker", file.name),
                "run the command on a manager",
            )),
            (None, ..) => Err("this machine does not belong to a cluster"
                .to_owned()
                .into()),
        }
    }

    async fn recover_cluster(&self, dry_run: bool) -> Result<RecoveryReply, Refused> {
        let (file, state, group) = self.as_manager()?;
        // The managers may have failed a moment ago, or may be electing a leader.
        let is_lost = group
            .wait_for(|view| view.reachable_leader().is_none() && view.check_quorum().is_err());
        // Only a new epoch makes the nodes accept a state that is older than theirs.
        let (newest, position) = (state.newest().await?, state.position().await?);
        let was_reset = newest.has_node_ahead() || group.view().is_behind_another(self.node);
        if !was_reset {
            let _ = tokio::time::timeout(group.election_timeout() + ELECTION_WAIT, is_lost).await;
        }
        let view = group.view();
        if !was_reset
            && let Some(leader) = view.reachable_leader()
            && !has_lost(group, leader, position).await
        {
            let reason = format!("{} leads it", view.names([leader]));
            return Err(Refused::new(reason, "see `orc cluster status`"));
        }
        if let Some(address) = view.recovered_at {
            let hint = format!("run `orc join {address}`");
            return Err(Refused::new("it was recovered on another node", &hint));
        }
        if view.lacks_only_upgrades() {
            let reason = "most managers respond, but not all of them run this release".to_owned();
            return Err(Refused::new(reason, "finish the upgrade instead"));
        }
        let epoch = match dry_run {
            true => view.epoch,
            false => state.recover().await?,
        };
        Ok(RecoveryReply {
            changed_at_ms: newest.changed_at.0,
            was_reset,
            ..reply(file, epoch)
        })
    }

    /// Refuses a machine that is in use. The state of an interrupted restore does not count.
    async fn check_empty(&self) -> Result<&WholeState, Refused> {
        self.check_single()?;
        let own = self
            .state
            .as_ref()
            .ok_or_else(|| "the manager is not running".to_owned())?;
        let state = own.newest().await?;
        let stacks = state.stacks.keys().filter(|name| !name.is_standalone());
        let services = state.services().map(|(key, _)| key);
        let containers = services.filter(|key| key.stack.is_standalone());
        let found: Vec<String> = (stacks.map(|name| format!("stack `{name}`")))
            .chain(containers.map(|key| key.describe()))
            .chain(state.volumes.keys().map(|name| format!("volume `{name}`")))
            .chain(state.sources.keys().map(|name| format!("source `{name}`")))
            .chain(state.files.keys().map(|key| format!("`{key}`")))
            .chain(
                state
                    .trust
                    .keys()
                    .map(|prefix| format!("keys for `{prefix}`")),
            )
            .collect();
        if found.is_empty() || state.managers().is_some_and(|managers| managers.epoch > 1) {
            return Ok(own);
        }
        let reason = format!("this machine has {}", found.join(", "));
        Err(Refused::new(
            reason,
            "use an empty machine, or remove them first",
        ))
    }

    async fn restore_cluster(
        &self,
        state: &WholeState,
        backup: Backup,
        options: &NodeOptions,
    ) -> Result<RecoveryReply, Refused> {
        let mut machine = self.describe_machine();
        let name = name_of(options, &machine)?;
        let device = agent::overlay_device(&self.engine_id);
        let addresses = Addresses::choose(options, &device, || only_address(&machine.addresses))?;
        (machine.control, machine.data) = (Some(addresses.control), Some(addresses.data));
        let cluster = backup.state.cluster.as_ref();
        let cluster = cluster.ok_or_else(|| "the backup has no cluster".to_owned())?;
        let (identity, key) = self.manager_identity(cluster)?;
        let mut file = addresses.node_file(identity, name.clone());
        let candidate = Candidate {
            secret_hash: String::new(),
            node: self.node,
            name,
            key,
            labels: Default::default(),
            resources: Default::default(),
            description: machine,
            import: Box::default(),
        };
        let epoch = state.restore(backup, candidate).await?;
        file.roster = Roster::of_only_manager(state.number, epoch);
        self.become_node(&file)?;
        Ok(reply(&file, epoch))
    }

    /// Creates the identity of a cluster's first manager. Also returns the hash of its public key.
    pub(super) fn manager_identity(&self, cluster: &Cluster) -> Result<(Identity, String), String> {
        let key = NodeKey::generate().map_err(|error| error.to_string())?;
        let public_key = key.public_key();
        let issued = Issued::new(cluster, &public_key, self.node, Role::Manager)
            .map_err(|error| error.to_string())?;
        let identity = Identity {
            node: self.node,
            role: Role::Manager,
            cluster: cluster.id.clone(),
            certificate: issued.certificate.0,
            key: key.key,
            authority: issued.authority.0,
            trust: issued.trust,
        };
        Ok((identity, key_hash(&public_key)))
    }
}

/// Asks the leader whether it lacks the state at a position. If its disk was reset to a time before this manager's
/// promotion, it sends no Raft message that would show the difference.
async fn has_lost(group: &Group, leader: NodeId, position: Option<Position>) -> bool {
    if leader == group.node() {
        return false;
    }
    let mut client = api::roster_client(group.channel(leader));
    let answer = client.locate(with_seen(RosterRequest {}, position));
    let answer = tokio::time::timeout(ROUTE_WAIT, answer).await;
    matches!(answer, Ok(Err(status)) if api::refusal::is_older_state(&status))
}

/// Returns options with the ports of a former manager.
fn ports_in(state: &State) -> NodeOptions {
    let manager = state
        .nodes
        .values()
        .find(|node| node.member.role == Role::Manager);
    let machine = manager
        .map(|node| node.description.clone())
        .unwrap_or_default();
    let [port, data_port] =
        [machine.control, machine.data].map(|address| address.map_or(0, |a| a.port().into()));
    NodeOptions {
        port,
        data_port,
        ..NodeOptions::default()
    }
}

fn reply(file: &NodeFile, epoch: u64) -> RecoveryReply {
    RecoveryReply {
        cluster: file.cluster().to_owned(),
        name: file.name.clone(),
        address: file.control.to_string(),
        epoch,
        changed_at_ms: 0,
        was_reset: false,
    }
}
