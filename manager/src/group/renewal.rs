//! Renews the certificates of members. It needs no leader, because managers with expired certificates cannot elect one.

use api::convert::{from_json, to_json};
use api::identity::Issued;
use api::managers::renewal_server::Renewal;
use api::managers::{RenewReply, RenewRequest};
use api::{Router, pki, refusal};
use cluster::{Cluster, Generation, NodeId, Role, State};
use tonic::{Request, Response, Status};

use super::Group;
use crate::ask::{query, read};
use crate::limits::MAX_RENEWAL_BYTES;

impl Group {
    /// Returns the service that renews certificates, for hosts without a valid one.
    #[must_use]
    pub fn renewal_service(&self) -> Router {
        Router::new()
            .with(api::renewal_server(self.clone()).max_decoding_message_size(MAX_RENEWAL_BYTES))
    }

    /// Renews the certificate of this manager.
    ///
    /// # Errors
    /// Its state is older than the requested generation.
    pub async fn renew_own(&self, request: RenewRequest) -> Result<Issued, Status> {
        let own = self.0.config.identity.get().trust.generation;
        let has_own =
            move |state: &State| state.managers().is_some_and(|all| all.generation() == own);
        let issued = query(&self.0.events, move |main| {
            let core = &main.core;
            // After a restart, the last entries wait for a leader. The old certificate proves that the entries of its
            // generation are committed.
            let newest = (!has_own(core.state()))
                .then(|| core.newest_state(api::now()).ok())
                .flatten();
            let newest = newest.filter(has_own);
            let cluster = check(newest.as_ref().unwrap_or(core.state()), &request);
            (cluster, request)
        });
        let (cluster, request) = issued.await?;
        issue(&cluster?, &request)
    }
}

#[tonic::async_trait]
impl Renewal for Group {
    async fn renew(&self, request: Request<RenewRequest>) -> Result<Response<RenewReply>, Status> {
        let request = request.into_inner();
        let (cluster, request) =
            read(&self.0.events, |state| (check(state, &request), request)).await?;
        let issued_json = to_json(&issue(&cluster?, &request)?);
        Ok(Response::new(RenewReply { issued_json }))
    }
}

/// Returns the cluster, if the key is that of a member and the state is new enough.
fn check(state: &State, request: &RenewRequest) -> Result<Cluster, Status> {
    let wanted: Generation = from_json(&request.generation_json, "the generation")?;
    let cluster = state
        .cluster
        .as_ref()
        .filter(|cluster| cluster.managers.generation() >= wanted);
    let cluster =
        cluster.ok_or_else(|| Status::unavailable("the manager has no newer certificate"))?;
    let is_member = state.is_key_of(NodeId(request.node), &pki::key_hash(&request.public_key));
    is_member
        .then(|| cluster.clone())
        .ok_or_else(refusal::not_a_member)
}

fn issue(cluster: &Cluster, request: &RenewRequest) -> Result<Issued, Status> {
    let node = NodeId(request.node);
    let role = match request.is_manager && cluster.managers.numbers.contains_key(&node) {
        true => Role::Manager,
        false => Role::Worker,
    };
    Issued::new(cluster, &request.public_key, node, role)
        .map_err(|error| Status::internal(error.to_string()))
}
