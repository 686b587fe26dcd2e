//! `orc join`: this machine becomes a node of an existing cluster, and keeps its stacks.

use std::net::SocketAddr;

use api::Identity;
use api::convert::to_json;
use api::membership::{AdmitReply, AdmitRequest, JoinRequest, MembershipReply, NodeOptions};
use api::pki::{NodeKey, key_hash};
use api::tls::{self, FirstContact, FirstContactError};
use api::token::JoinToken;
use cluster::{Candidate, Import, Role, StackName};
use tonic::transport::Channel;
use tonic::{Code, Response};

use super::address::{Addresses, PORT, towards};
use super::{MembershipService, Refused, import, name_of, pending_key};

impl MembershipService {
    pub(super) async fn join_cluster(
        &self,
        request: JoinRequest,
    ) -> Result<Response<MembershipReply>, Refused> {
        if request.token.is_empty() {
            return self.rejoin(request).await;
        }
        self.check_single()?;
        let token: JoinToken = request.token.trim().parse().map_err(|error| {
            Refused::new(
                format!("{error}"),
                "copy the whole token, or run `orc cluster token worker` on the manager again",
            )
        })?;
        if !request.drops_protections {
            self.check_protections().await?;
        }
        let managers = resolve(&request.addresses).await?;
        let (address, contact) = contact(&managers, &token).await?;

        let options = request.node.unwrap_or_default();
        let mut addresses =
            Addresses::choose(&options, &agent::overlay_device(&self.engine_id), || {
                towards(address)
            })?;
        let key = pending_key::load_or_create(&self.data)?;
        let candidate = self
            .candidate(&token, &key, options, &addresses, &request.recreate)
            .await?;
        let admitted = self.ask_for_admission(&token, &key, &candidate, contact.channel);
        let admitted = admitted.await?;
        // A network device sends packets to the port that it receives them on, so all nodes use the same one.
        if let Ok(port @ 1..) = u16::try_from(admitted.data_port) {
            addresses.data.set_port(port);
        }
        let identity = Identity {
            node: self.node,
            role: Role::Worker,
            cluster: admitted.cluster,
            certificate: admitted.certificate,
            key: key.key,
            authority: contact.authority,
            // The first renewal completes it, if the cluster has changed its settings.
            trust: Default::default(),
        };
        let mut file = addresses.node_file(identity, candidate.name);
        file.managers = vec![address];
        if token.role == cluster::Role::Worker {
            file.labels = candidate.labels;
        }
        // The stacks may have changed in the meantime.
        let stacks = self.stacks(&request.recreate).await?;
        import::save(&self.data, &stacks)?;
        self.become_node(&file)?;
        pending_key::forget(&self.data);
        let warnings = Some(admitted.warning).filter(|warning| !warning.is_empty());
        let mut reply = super::reply_with_addresses(&file, warnings.into_iter().collect());
        reply.get_mut().role = admitted.role;
        Ok(reply)
    }

    async fn check_protections(&self) -> Result<(), Refused> {
        let Some(state) = &self.state else {
            return Ok(());
        };
        match state.protections().await?.as_slice() {
            [] => Ok(()),
            lost => Err(Refused::new(
                format!("this machine would lose {}", lost.join(" and ")),
                "export the log, and add what you still need to the cluster; then run `orc join` with `--drop-protections`",
            )),
        }
    }

    /// Describes this machine for the manager.
    async fn candidate(
        &self,
        token: &JoinToken,
        key: &NodeKey,
        options: NodeOptions,
        addresses: &Addresses,
        recreate: &[String],
    ) -> Result<Candidate, Refused> {
        let mut machine = self.describe_machine();
        (machine.control, machine.data) = (Some(addresses.control), Some(addresses.data));
        Ok(Candidate {
            secret_hash: token.secret_hash(),
            node: self.node,
            name: name_of(&options, &machine)?,
            key: key_hash(&key.public_key()),
            labels: options.labels.into_iter().collect(),
            resources: options.resources.into_iter().collect(),
            description: machine,
            import: self.stacks(recreate).await?,
        })
    }

    /// Exchanges the token's secret for a certificate.
    async fn ask_for_admission(
        &self,
        token: &JoinToken,
        key: &NodeKey,
        candidate: &Candidate,
        manager: Channel,
    ) -> Result<AdmitReply, Refused> {
        let request = AdmitRequest {
            secret: token.secret.to_vec(),
            public_key: key.public_key(),
            candidate_json: to_json(candidate),
            sent_at_ms: client::now_ms(),
            program: env!("CARGO_PKG_VERSION").to_owned(),
        };
        let admitted = api::admission_client(manager).admit(request).await;
        if admitted
            .as_ref()
            .is_err_and(|status| status.code() == Code::FailedPrecondition)
        {
            pending_key::forget(&self.data);
        }
        Ok(admitted?.into_inner())
    }

    /// Returns the stacks of this machine. Those in `recreate` get new containers in the cluster.
    async fn stacks(&self, recreate: &[String]) -> Result<Box<Import>, Refused> {
        let Some(state) = &self.state else {
            return Ok(Box::default());
        };
        let mut import = state.export().await?;
        for name in recreate {
            let name = StackName(name.clone());
            if !import.stacks.contains_key(&name) {
                return Err(Refused::from(format!("this machine has no stack `{name}`")));
            }
            import.recreate(&name);
        }
        Ok(Box::new(import))
    }
}

/// Resolves host names. The default port is 4790.
pub(super) async fn resolve(addresses: &[String]) -> Result<Vec<SocketAddr>, Refused> {
    let mut found = Vec::new();
    for text in addresses.iter().flat_map(|text| text.split(',')) {
        let text = text.trim();
        let with_port = match (text.parse::<std::net::IpAddr>(), text.rsplit_once(':')) {
            (Ok(ip), _) => SocketAddr::new(ip, PORT).to_string(),
            (Err(_), Some((_, port))) if port.parse::<u16>().is_ok() => text.to_owned(),
            _ => format!("{text}:{PORT}"),
        };
        let resolved = tokio::net::lookup_host(&with_port).await;
        found.extend(resolved.map_err(|error| format!("cannot resolve `{text}`: {error}"))?);
    }
    match found.is_empty() {
        true => Err("no address was given".to_owned().into()),
        false => Ok(found),
    }
}

/// Connects to the first manager that answers and belongs to the token's cluster. Sends nothing secret.
async fn contact(
    managers: &[SocketAddr],
    token: &JoinToken,
) -> Result<(SocketAddr, FirstContact), Refused> {
    let mut last = Refused::from("no manager responds".to_owned());
    for address in managers {
        match tls::first_contact(*address, &token.authority_hash).await {
            Ok(contact) => return Ok((*address, contact)),
            Err(error) => {
                last = Refused {
                    reason: error.to_string(),
                    hint: hint(&error),
                }
            }
        }
    }
    Err(last)
}

/// Returns what the user can do about a failed first contact.
fn hint(error: &FirstContactError) -> Option<String> {
    let hint = match error {
        FirstContactError::Refused { port } | FirstContactError::Silent { port } => {
            return Some(format!(
                "check the address, and open TCP port {port} between the hosts"
            ));
        }
        FirstContactError::OtherCluster { .. } => {
            "get a token from a manager of that cluster; `orc cluster ca rotate` revokes all earlier tokens"
        }
        FirstContactError::Worker => "use the address of the manager",
        FirstContactError::NotOrc { .. } | FirstContactError::Other(_) => return None,
    };
    Some(hint.to_owned())
}
