//! The Replication service for other managers, see `api/proto/managers.proto`.

use api::convert::{from_json, to_json};
use api::managers::replication_server::Replication;
use api::managers::{Batch, Blob, Delivered, PartReceived, Proposal, ProposalResult, SnapshotPart};
use api::tls::Peer;
use cluster::{NodeId, Refusal};
use tonic::{Request, Response, Status};

use super::{Group, lock, release};
use crate::core::{Failure, Input, PeerMessage};

type Answer<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl Replication for Group {
    async fn deliver(&self, request: Request<Batch>) -> Answer<Delivered> {
        let (sender, batch) = (sender_of(&request)?, request.into_inner());
        let mismatch = release::mismatch(&batch.release);
        // A sender from an older epoch learns of the new one from the reply.
        if batch.epoch == self.epoch() {
            if let Ok(address) = batch.address.parse() {
                lock(&self.0.stated_addresses).insert(sender, address);
            }
            if mismatch.is_none() {
                self.receive(sender, batch.messages).await;
            }
        }
        let problem = match mismatch {
            Some(mismatch) => Some(mismatch.of_own.text().to_owned()),
            None => self.0.view.borrow().problems.get(&self.node()).cloned(),
        };
        Ok(Response::new(Delivered {
            epoch: self.epoch(),
            address: self.0.config.address.to_string(),
            problem: problem.unwrap_or_default(),
            release: release::own(),
        }))
    }

    async fn put_snapshot(&self, request: Request<SnapshotPart>) -> Answer<PartReceived> {
        let (sender, part) = (sender_of(&request)?, request.into_inner());
        self.check_epoch(part.epoch)?;
        if release::mismatch(&part.release).is_some() {
            return Err(Status::failed_precondition(
                "the manager runs another release",
            ));
        }
        let complete = lock(&self.0.incoming_snapshot).add(part)?;
        self.receive(sender, Vec::from_iter(complete)).await;
        Ok(Response::new(PartReceived {}))
    }

    async fn submit(&self, request: Request<Proposal>) -> Answer<ProposalResult> {
        let proposal = request.into_inner();
        self.check_epoch(proposal.epoch)?;
        let result = match release::mismatch(&proposal.release) {
            None => {
                self.propose(from_json(&proposal.change_json, "the change")?)
                    .await
            }
            Some(_) => Err(Failure::NoQuorum(Refusal::Conflict {
                message: "the leader runs another release of orc than this manager".to_owned(),
                hint: Some("finish the upgrade, or run the command on the leader".to_owned()),
            })),
        };
        let result_json = to_json(&result);
        Ok(Response::new(ProposalResult { result_json }))
    }

    async fn share_blob(&self, request: Request<Blob>) -> Answer<Blob> {
        let mut blob = request.into_inner();
        self.check_epoch(blob.epoch)?;
        match blob.data.take() {
            Some(content) => self.0.blobs.store_copy(content).await?,
            None => blob.data = self.0.blobs.load(&blob.digest).await?,
        }
        Ok(Response::new(blob))
    }
}

impl Group {
    /// Passes messages to the core, except those in the name of another manager.
    async fn receive(&self, sender: NodeId, messages: Vec<PeerMessage>) {
        for message in messages {
            if NodeId::of_member(message.from) == sender {
                self.input(Input::Peer(message)).await;
            }
        }
    }
}

fn sender_of<T>(request: &Request<T>) -> Result<NodeId, Status> {
    let peer = request.extensions().get::<Peer>().map(|peer| peer.node);
    peer.ok_or_else(|| Status::permission_denied("only other managers can do this"))
}
