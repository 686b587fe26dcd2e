//! The Roster service: it tells each node where the managers are, and whether the node must run one.

use std::collections::BTreeMap;

use api::assignments::seen_in;
use api::convert::{from_json, to_json};
use api::managers::{
    CertificateRecorded, CertificateReport, CertifyReply, CertifyRequest, ManagerAddress,
    RosterReply, RosterRequest, roster_server,
};
use api::tls::Peer;
use api::{pki, refusal};
use cluster::{
    CertificatesAction, ChangeKind, ClusterVersion, Generation, ManagersAction, NodeId, Role,
    State, Version,
};
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::{Group, set};
use crate::admission::issue_certificate;
use crate::ask::read;
use crate::control::failure_status;

type Answer<T> = Result<Response<T>, Status>;

/// The managers in the state.
#[derive(Default)]
pub(super) struct Roster {
    pub(super) epoch: u64,
    /// A version of the state that has this roster.
    version: Version,
    numbers: BTreeMap<NodeId, u64>,
    addresses: Vec<ManagerAddress>,
    heartbeat_seconds: u32,
    pub(super) node_timeout: cluster::NodeTimeout,
    pub(super) election_ms: u64,
    settings: (ClusterVersion, Generation),
}

impl Roster {
    /// Copies the managers from the state. Returns whether they have changed.
    pub(super) fn update(&mut self, state: &State) -> bool {
        let Some(managers) = state
            .managers()
            .filter(|_| set(&mut self.version, state.index))
        else {
            return false;
        };
        let addresses = managers.numbers.keys().filter_map(|id| {
            let node = state.nodes.get(id)?;
            let (name, address) = (
                node.name().to_owned(),
                node.description.control?.to_string(),
            );
            Some(ManagerAddress { name, address })
        });
        let seconds = crate::core::period_ms(state).div_ceil(1_000);
        set(&mut self.epoch, managers.epoch)
            | set(
                &mut self.heartbeat_seconds,
                seconds.try_into().unwrap_or(u32::MAX),
            )
            | set(
                &mut self.settings,
                (state.cluster_version, managers.generation()),
            )
            | set(&mut self.node_timeout, state.node_timeout())
            | set(&mut self.election_ms, managers.election_ms)
            | set(&mut self.numbers, managers.numbers.clone())
            | set(&mut self.addresses, addresses.collect())
    }

    fn reply_to(&self, node: NodeId) -> RosterReply {
        RosterReply {
            epoch: self.epoch,
            version: self.version.0,
            managers: self.addresses.clone(),
            number: self.numbers.get(&node).copied(),
            heartbeat_seconds: self.heartbeat_seconds,
            node_timeout_ms: self.node_timeout.0,
            settings_json: to_json(&self.settings),
        }
    }
}

impl Group {
    /// Returns the node that a request comes from, if it still belongs to the cluster.
    async fn caller<T>(&self, request: &Request<T>) -> Result<NodeId, Status> {
        match request.extensions().get::<Peer>().cloned() {
            Some(Peer { node, key, .. }) => self.check_key(node, key).await.map(|()| node),
            None => Ok(self.node()),
        }
    }

    async fn check_key(&self, node: NodeId, key: String) -> Result<(), Status> {
        let is_known = read(&self.0.events, move |state| state.is_key_of(node, &key)).await?;
        is_known.then_some(()).ok_or_else(refusal::not_a_member)
    }

    /// Refuses a manager whose state has changes that this one lacks.
    async fn check_position<T>(&self, request: &Request<T>) -> Result<(), Status> {
        let seen = seen_in(request.metadata().as_ref());
        match read(&self.0.events, move |state| state.has_lost(seen)).await? {
            true => Err(refusal::older_state()),
            false => Ok(()),
        }
    }

    async fn send_rosters(self, node: NodeId, replies: mpsc::Sender<Box<RosterReply>>) {
        let mut roster = self.0.roster.subscribe();
        let send = async {
            loop {
                let reply = roster.borrow_and_update().reply_to(node);
                replies.send(Box::new(reply)).await.ok()?;
                roster.changed().await.ok()?;
            }
        };
        let _: Option<()> = tokio::select! {
            sent = send => sent,
            () = replies.closed() => None,
            () = self.0.events.closed() => None,
            () = self.clone().leader_changes(Some(self.node())) => None,
        };
    }
}

#[tonic::async_trait]
impl roster_server::Roster for Group {
    type WatchStream = tonic::codegen::BoxStream<RosterReply>;

    async fn watch(&self, request: Request<RosterRequest>) -> Answer<Self::WatchStream> {
        let node = self.caller(&request).await?;
        // The replies are boxed, because a channel keeps room for 32 of them.
        let (replies, stream) = mpsc::channel(1);
        host_ops::task::spawn(self.clone().send_rosters(node, replies));
        let stream = ReceiverStream::new(stream).map(|reply| Ok(*reply));
        Ok(Response::new(Box::pin(stream)))
    }

    async fn locate(&self, request: Request<RosterRequest>) -> Answer<RosterReply> {
        let node = self.caller(&request).await?;
        // Another manager may merely be behind.
        if self.is_leader() {
            self.check_position(&request).await?;
        }
        Ok(Response::new(self.0.roster.borrow().reply_to(node)))
    }

    async fn report_certificate(
        &self,
        request: Request<CertificateReport>,
    ) -> Answer<CertificateRecorded> {
        let node = self.caller(&request).await?;
        let status = from_json(&request.get_ref().status_json, "the certificate")?;
        let known = read(&self.0.events, move |state| {
            state.nodes.get(&node)?.member.certificate
        });
        if known.await? != Some(status) {
            let action = ManagersAction::Certificates(CertificatesAction::Report(node, status));
            let recorded = self.propose(Some(ChangeKind::Managers(action))).await;
            recorded.map_err(|failure| failure_status(&failure))?;
        }
        Ok(Response::new(CertificateRecorded {}))
    }

    async fn certify(&self, request: Request<CertifyRequest>) -> Answer<CertifyReply> {
        let node = self.caller(&request).await?;
        // With its new certificate, a manager deletes its state.
        self.check_position(&request).await?;
        let CertifyRequest {
            public_key,
            lost_number,
        } = request.into_inner();
        if let Some(number) = lost_number.filter(|number| NodeId::of_member(*number) == node) {
            let renumbered = self
                .apply(ChangeKind::Managers(ManagersAction::Renumber(number)))
                .await;
            renumbered.map_err(|failure| failure_status(&failure))?;
        }
        self.check_key(node, pki::key_hash(&public_key)).await?;
        let roster = self.0.roster.borrow().reply_to(node);
        let role = roster.number.map_or(Role::Worker, |_| Role::Manager);
        Ok(Response::new(CertifyReply {
            certificate: issue_certificate(&self.0.events, &public_key, node, role).await?,
            roster: Some(roster),
        }))
    }
}
