//! The Admission service for machines that want to join the cluster. It exchanges the secret of a token for a
//! certificate.

use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use api::identity::Issued;
use api::membership::admission_server::Admission;
use api::membership::{AdmitReply, AdmitRequest};
use api::now_ms;
use api::{convert, pki, refusal, token};
use cluster::{Candidate, ChangeKind, ClusterVersion, MembershipAction, NodeId, Role};
use tokio::sync::mpsc;
use tonic::{Code, Request, Response, Status};

use crate::ask::{read, submit};
use crate::attempts::Attempts;
use crate::clocks::compare_clocks;
use crate::limits::{MAX_ADMISSIONS, MAX_ADMISSIONS_OF_ADDRESS};
use crate::run::Event;

/// See `proto/membership.proto`.
pub struct AdmissionService {
    events: mpsc::Sender<Event>,
    /// The manager's own node.
    node: NodeId,
    attempts: Mutex<Attempts>,
}

impl AdmissionService {
    pub(crate) fn new(events: mpsc::Sender<Event>, node: NodeId) -> Self {
        Self {
            events,
            node,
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
            &format!(
                "too many machines tried to join; the limit per second is {MAX_ADMISSIONS_OF_ADDRESS} from one IP address, and {MAX_ADMISSIONS} in total"
            ),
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
    let cluster = read(events, |state| state.cluster.clone()).await?;
    Issued::new(
        &cluster.ok_or_else(refusal::not_a_member)?,
        public_key,
        node,
        role,
    )
    .map(|issued| issued.certificate.0)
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
            (
                name,
                data.map_or(0, |address| address.port()),
                state.cluster_version,
            )
        });
        let ((manager, data_port, version), node) = (manager.await?, candidate.node);
        check_program(&candidate.name, &request.program, version)?;
        let warning = compare_clocks((&candidate.name, request.sent_at_ms), (&manager, now_ms()))?;
        let overlap = {
            let (name, machine) = (candidate.name.clone(), candidate.description.clone());
            read(&self.events, move |state| {
                overlapping_route(state, &name, &machine)
            })
            .await?
        };
        let brings_services =
            (candidate.import.stacks.values()).any(|own| !own.services.is_empty());
        let action = MembershipAction::Admit(Box::new(candidate));
        submit(&self.events, ChangeKind::Membership(action)).await?;
        let admitted = read(&self.events, move |state| {
            let (cluster, node) = state.cluster.as_ref().zip(state.nodes.get(&node))?;
            Some((cluster.id.clone(), node.clone()))
        });
        let removed = || Status::aborted("the node was removed while it joined");
        let (cluster, admitted) = admitted.await?.ok_or_else(removed)?;
        let warnings = warning
            .into_iter()
            .chain(overlap)
            .chain(limits_of(&admitted, brings_services));
        let warning = Vec::from_iter(warnings).join("; ");
        Ok(Response::new(AdmitReply {
            // A new manager starts as a worker, and changes its role like a node that was promoted.
            certificate: issue_certificate(&self.events, &request.public_key, node, Role::Worker)
                .await?,
            role: admitted.member.role.to_string(),
            cluster,
            manager,
            warning,
            data_port: data_port.into(),
        }))
    }
}

/// Returns warnings about what waits for a manager's word.
fn limits_of(node: &cluster::Node, brings_services: bool) -> Vec<String> {
    let (name, labels) = (node.name(), node.unconfirmed_labels());
    let flags = labels
        .iter()
        .map(|(name, value)| format!(" --label {name}={value}"));
    let flags = String::from_iter(flags);
    let labels = (!flags.is_empty()).then(|| {
        format!("the labels of {name} are ignored for placement until you run `orc node set {name}{flags}` on a manager")
    });
    let services = (brings_services && node.member.role == Role::Worker).then(|| {
        format!("the stacks of {name} run and are reachable only on that node, until you deploy them with `orc up` on a manager")
    });
    labels.into_iter().chain(services).collect()
}

/// Returns a warning if a network of the cluster lies in a route of a new node.
fn overlapping_route(
    state: &cluster::State,
    name: &str,
    machine: &cluster::NodeDescription,
) -> Option<String> {
    let mut bridges = state
        .networks
        .iter()
        .filter(|(_, value)| !value.spec.is_lan());
    bridges.find_map(|(network, value)| {
        let mut routes = machine.routes.iter();
        let (route, subnet) = routes.find_map(|route| Some((route, value.overlap(*route)?)))?;
        Some(format!(
            "network `{network}` ({subnet}) overlaps the route {route} of {name}, whose hosts may be out of reach there; `orc down` and `orc up` choose another subnet"
        ))
    })
}

/// Refuses a node whose program is older than the cluster's version, which is at least the previous release.
pub(crate) fn check_program(
    name: &str,
    program: &str,
    version: ClusterVersion,
) -> Result<(), Status> {
    if ClusterVersion::parse(program) >= Some(version) {
        return Ok(());
    }
    Err(refusal::status(
        Code::FailedPrecondition,
        &format!("the cluster needs orc {version} or later, and {name} runs orc {program}"),
        Some(&format!("upgrade orc on {name}")),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_programs_older_than_the_cluster_are_refused() {
        for (program, is_admitted) in [
            ("0.9.0", true),
            ("0.10.1-rc.1", true),
            ("1.0.0", true),
            ("0.8.7", false),
            ("", false),
        ] {
            assert_eq!(
                check_program("n2", program, ClusterVersion(0, 9)).is_ok(),
                is_admitted,
                "{program}"
            );
        }
    }
}
