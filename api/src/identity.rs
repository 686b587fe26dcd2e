//! The identity of a node: its certificate and key, and the authority that other nodes' certificates must come from.

use std::fmt;
use std::sync::Arc;

use cluster::{CertificateStatus, Cluster, Generation, NodeId, Role, Timestamp};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::pki::{self, Authority, PkiError};
use crate::tls::Peer;

/// The identity of a node in a cluster. The byte vectors are DER.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The node.
    pub node: NodeId,
    /// Its role.
    pub role: Role,
    /// The cluster's name for users.
    pub cluster: String,
    /// The node's certificate.
    #[serde(with = "crate::hex")]
    pub certificate: Vec<u8>,
    /// The node's private key.
    #[serde(with = "crate::hex")]
    pub key: Vec<u8>,
    /// The certificate of the cluster's authority.
    #[serde(with = "crate::hex")]
    pub authority: Vec<u8>,
    /// The relation to replaced authorities.
    #[serde(default, skip_serializing_if = "cluster::is_default")]
    pub trust: Trust,
}

/// The certificates that connect nodes before and after the replacement of an authority.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trust {
    /// The settings that the node's certificate was issued with.
    pub generation: Generation,
    /// The replaced authority, during a rotation. Its certificates are still accepted.
    pub former_authority: Option<Der>,
    /// Certificates of the current authority, signed by replaced ones, for nodes that trust only those.
    pub endorsements: Vec<Der>,
}

/// A certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Der(#[serde(with = "crate::hex")] pub Vec<u8>);

/// The parts of an [`Identity`] that a manager provides.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Issued {
    /// The node's certificate.
    pub certificate: Der,
    /// The certificate of the cluster's authority.
    pub authority: Der,
    /// The relation to replaced authorities.
    pub trust: Trust,
}

impl Issued {
    /// Creates the certificate of a node with the settings of its cluster.
    ///
    /// # Errors
    /// The public key is not a P-256 key, or an authority is damaged.
    pub fn new(
        cluster: &Cluster,
        public_key: &[u8],
        node: NodeId,
        role: Role,
    ) -> Result<Self, PkiError> {
        let (authority, settings) = (
            Authority::try_from(&cluster.authority)?,
            &cluster.managers.certificates,
        );
        let mut trust = Trust {
            generation: cluster.managers.generation(),
            ..Trust::default()
        };
        for (_, former) in &settings.former {
            let former = Authority::try_from(former)?;
            trust.endorsements.push(Der(former.endorse(&authority)?));
            trust.former_authority = settings.is_rotating.then_some(Der(former.certificate));
        }
        let certificate =
            authority.issue_in(&cluster.id, settings.life_ms, public_key, node, role)?;
        Ok(Self {
            certificate: Der(certificate),
            authority: Der(authority.certificate),
            trust,
        })
    }
}

impl Identity {
    /// Replaces the certificates. The key stays.
    pub fn renew(&mut self, issued: Issued) {
        (self.certificate, self.authority, self.trust) =
            (issued.certificate.0, issued.authority.0, issued.trust);
    }

    /// Returns the dates, the generation and the role of the certificate. A damaged one counts as expired.
    #[must_use]
    pub fn status(&self) -> CertificateStatus {
        let (issued_at, expires_at) = pki::life_of(&self.certificate).unwrap_or_default();
        CertificateStatus {
            generation: self.trust.generation,
            issued_at,
            expires_at,
            is_manager: self.role == Role::Manager,
        }
    }

    /// Returns whether the certificate is past half of its life, is not valid yet, or names another role.
    #[must_use]
    pub fn needs_renewal(&self, now: Timestamp) -> bool {
        let status = self.status();
        now >= status.renew_at()
            || status.issued_at.ms_since(now) > pki::BACKDATED_MS
            || Peer::of(&self.certificate.as_slice().into())
                .is_none_or(|peer| peer.role != self.role)
    }

    /// Returns the authorities whose certificates the node accepts.
    pub(crate) fn trusted(&self) -> impl Iterator<Item = &Vec<u8>> {
        let former = self.trust.former_authority.iter().map(|former| &former.0);
        std::iter::once(&self.authority).chain(former)
    }
}

/// The identity of a running node. Clones share it, so that all new connections use a renewed certificate.
#[derive(Clone, Debug)]
pub struct SharedIdentity(watch::Sender<Arc<Identity>>);

impl SharedIdentity {
    /// Returns the current identity.
    #[must_use]
    pub fn get(&self) -> Arc<Identity> {
        self.0.borrow().clone()
    }

    /// Replaces the identity.
    pub fn set(&self, identity: Identity) {
        self.0.send_replace(Arc::new(identity));
    }

    /// Returns a receiver that follows the identity.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<Arc<Identity>> {
        self.0.subscribe()
    }
}

impl From<Arc<Identity>> for SharedIdentity {
    fn from(identity: Arc<Identity>) -> Self {
        Self(watch::Sender::new(identity))
    }
}

impl fmt::Debug for Identity {
    /// Leaves out the private key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity")
            .field("node", &self.node)
            .field("role", &self.role)
            .field("cluster", &self.cluster)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identities_survive_storage_and_hide_their_key() {
        let identity = Identity {
            trust: Trust::default(),
            node: NodeId(7),
            role: Role::Worker,
            cluster: "7c1f".into(),
            certificate: vec![1],
            key: vec![0xab, 0xcd],
            authority: vec![3],
        };
        let text = serde_json::to_string(&identity).unwrap();
        assert!(text.contains(r#""key":"abcd""#), "{text}");
        assert_eq!(serde_json::from_str::<Identity>(&text).unwrap(), identity);
        assert!(!format!("{identity:?}").contains("key"));
    }
}
