//! The Admission service for machines that want to join the cluster. It exchanges the secret of a token for a
//! certificate.

use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use api::membership::admission_server::Admission;
use api::membership::{AdmitReply, AdmitRequest};
use api::now_ms;
use api::{convert, pki, refusal, token};
use cluster::{Candidate, ChangeKind, MembershipAction, NodeId, Role};
use tokio::sync::mpsc;
use tonic::{Code, Request, Response, Status};

use crate::ask::{ask, read};
use crate::attempts::Attempts;
use crate::clocks::compare_clocks;
use crate::control::failure_status;
use crate::run::Event;

/// See `proto/membership.proto`.
pub struct AdmissionService {
    events: mpsc::Sender<Event>,
    /// The manager's own node.
    node: NodeId,
    program: String,
    attempts: Mutex<Attempts>,
}

impl AdmissionService {
    pub(crate) fn new(events: mpsc::Sender<Event>, node: NodeId, program: String) -> Self {
        Self {
            events,
            node,
            program,
            attempts: Mutex::default(),
        }
    }

    /// Refuses clients that try too often. Otherwise they could guess secrets, or keep the manager busy.
    fn count_attempt(&self, address: Option<IpAddr>) -> Result<(), Status> {
        // The list is usable even if another thread panicked while it held the lock.
        let mut attempts = self.attempts.lock().unwrap_or_else(PoisonError::into_inner);
        if attempts.admit(address, Instant::now()) {
            return Ok(());
        }
        Err(refusal::status(
            Code::ResourceExhausted,
            "too many machines tried to join within a second",
            Some("try again"),
        ))
    }
}

/// Creates the certificate of a node.
pub(crate) async fn issue_certificate(
    events: &mpsc::Sender<Event>,
    public_key: &[u8],
    node: NodeId,
    role: Role,
) -> Result<Vec<u8>, Status> {
    let authority = read(events, |state| {
        Some(state.cluster.as_ref()?.authority.clone())
    });
    let authority = authority.await?.ok_or_else(refusal::not_a_member)?;
    pki::Authority::try_from(&authority)
        .and_then(|authority| authority.issue(public_key, node, role))
        .map_err(|error| Status::internal(error.to_string()))
}

#[tonic::async_trait]
impl Admission for AdmissionService {
    async fn admit(&self, request: Request<AdmitRequest>) -> Result<Response<AdmitReply>, Status> {
        self.count_attempt(request.remote_addr().map(|address| address.ip()))?;
        let request = request.into_inner();
        let candidate: Candidate = convert::from_json(&request.candidate_json, "the node")?;
        if !pki::is_public_key(&request.public_key) {
            return Err(Status::invalid_argument(
                "the node's key is not a P-256 key",
            ));
        }
        let candidate = Candidate {
            secret_hash: token::secret_hash(&request.secret),
            key: pki::key_hash(&request.public_key),
            ..candidate
        };
        let own = self.node;
        let manager = read(&self.events, move |state| {
            let node = state.nodes.get(&own);
            let name = node.map_or("the manager", |node| node.name()).to_owned();
            let data = node.and_then(|node| node.description.data);
            (name, data.map_or(0, |address| address.port()))
        });
        let ((manager, data_port), node) = (manager.await?, candidate.node);
        check_program(
            (&candidate.name, &request.program),
            (&manager, &self.program),
        )?;
        let warning = compare_clocks((&candidate.name, request.sent_at_ms), (&manager, now_ms()))?;
        let action = MembershipAction::Admit(Box::new(candidate));
        let kind = Box::new(ChangeKind::Membership(action));
        ask(&self.events, |answer| Event::Request { kind, answer })
            .await?
            .map_err(|failure| failure_status(&failure))?;
        let admitted = read(&self.events, move |state| {
            Some((
                state.cluster.as_ref()?.id.clone(),
                state.nodes.get(&node)?.member.role,
            ))
        });
        let removed = || Status::aborted("the node was removed while it joined");
        let (cluster, role) = admitted.await?.ok_or_else(removed)?;
        Ok(Response::new(AdmitReply {
            // A new manager starts as a worker, and changes its role like a node that was promoted.
            certificate: issue_certificate(&self.events, &request.public_key, node, Role::Worker)
                .await?,
            role: role.to_string(),
            cluster,
            manager,
            warning: warning.unwrap_or_default(),
            data_port: data_port.into(),
        }))
    }
}

/// Refuses a node with another version of `orc`. Both are pairs of a node's name and its version.
fn check_program(node: (&str, &str), manager: (&str, &str)) -> Result<(), Status> {
    if node.1 == manager.1 {
        return Ok(());
    }
    let numbers = |version: &str| -> Vec<u64> {
        let parts = version.split(['.', '-', '+']);
        parts.map(|part| part.parse().unwrap_or_default()).collect()
    };
    let is_node_older = numbers(node.1) < numbers(manager.1);
    let outdated = if is_node_older { node.0 } else { manager.0 };
    Err(refusal::status(
        Code::FailedPrecondition,
        &format!(
            "{} runs orc {}, and {} runs orc {}",
            manager.0, manager.1, node.0, node.1
        ),
        Some(&format!("update `orc` on {outdated}")),
    ))
}

#[cfg(test)]
mod tests {
    use api::refusal::Details;

    use super::*;

    #[test]
    fn the_older_program_must_be_updated() {
        assert!(check_program(("n2", "0.1.0"), ("n1", "0.1.0")).is_ok());
        for (node, manager, outdated) in [
            ("0.1.0", "0.2.0", "n2"),
            ("0.10.0", "0.9.0", "n1"),
            ("1.0.0", "0.9.0", "n1"),
        ] {
            let refused = check_program(("n2", node), ("n1", manager)).unwrap_err();
            assert_eq!(
                refused.message(),
                format!("n1 runs orc {manager}, and n2 runs orc {node}")
            );
            let hint = Details::of(&refused).hint;
            assert_eq!(hint, Some(format!("update `orc` on {outdated}")));
        }
    }
}
