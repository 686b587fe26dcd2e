//! gRPC over TLS 1.3 between the nodes of a cluster. Both ends have certificates of the cluster's authority, except for
//! nodes that want to join.
//!
//! Both ends use HTTP/2 keep-alive, or a broken connection would go unnoticed.
//!
//! The role in a node's certificate determines which gRPC services the node may call.

mod client;
mod first_contact;
mod server;

use std::sync::Arc;
use std::time::Duration;

use cluster::{NodeId, Role};
use rustls::RootCertStore;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use webpki::EndEntityCert;

pub use self::client::{Expected, connect, connect_as_stranger, connect_with_keep_alive};
pub use self::first_contact::{
    FirstContact, FirstContactError, first_contact, first_contact_within,
};
pub use self::server::{Members, Routers, ServeError, serve_members};
use crate::Identity;
use crate::pki::{key_hash, node_name, parse_name, role_name};

/// How long both ends wait for a sign of life before they send a ping, and then for its answer. Heartbeats come more
/// often even in the largest cluster, so they make pings unnecessary.
const KEEP_ALIVE: Duration = Duration::from_secs(if cfg!(test) { 1 } else { 6 });
/// The protocol that both ends agree on.
const HTTP2: &[u8] = b"h2";

/// The node at the other end of a connection, according to its certificate. It is an extension of every request that
/// a node sends over TLS. Requests over the Unix socket and inside the process have none, and are trusted.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Peer {
    /// The node.
    pub node: NodeId,
    /// Its role.
    pub role: Role,
    /// The cluster's name for users.
    pub cluster: String,
    /// The SHA-256 hash of its public key, in hexadecimal digits.
    pub key: String,
}

impl Peer {
    /// Reads the names in a verified certificate. Returns `None` if they do not identify a node.
    pub(crate) fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        let certificate = EndEntityCert::try_from(certificate).ok()?;
        let names: Vec<_> = certificate.valid_dns_names().collect();
        let [node, role] = names[..] else {
            return None;
        };
        let (number, cluster) = parse_name(node)?;
        let peer = Self {
            node: NodeId(u64::from_str_radix(number, 16).ok()?),
            role: [Role::Manager, Role::Worker]
                .into_iter()
                .find(|known| role_name(*known, cluster) == role)?,
            cluster: cluster.to_owned(),
            key: key_hash(&certificate.subject_public_key_info()),
        };
        (node_name(peer.node, cluster) == node).then_some(peer)
    }
}

/// The end of a message about a node for which [`is_refused_by_clock`] holds.
///
/// Do not reword it: clients of other releases compare this text.
pub const WRONG_CLOCK: &str =
    "takes valid certificates for outdated or premature, so its clock is far off";

/// Returns whether the other end of a connection has refused the dates of this node's certificate.
#[must_use]
pub fn is_refused_by_clock(error: &(dyn std::error::Error + 'static)) -> bool {
    // HTTP/2 keeps only the text of an error of its connection.
    let alert = rustls::Error::AlertReceived(rustls::AlertDescription::CertificateExpired);
    let mut causes = std::iter::successors(Some(error), |error| error.source());
    causes.any(|cause| cause.to_string().contains(&alert.to_string()))
}

/// Returns the implementation of the cryptography. The process has no default one, because two crates could compete
/// for it.
#[expect(
    deprecated,
    reason = "the other provider, AWS-LC, is a large C library"
)]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// Returns the certificates that a node presents, and its key. The authority's certificate is among them, so that new
/// nodes can compare it with their token.
fn credentials(identity: &Identity) -> (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>) {
    let endorsements = identity.trust.endorsements.iter().map(|der| &der.0);
    let chain = [&identity.certificate, &identity.authority]
        .into_iter()
        .chain(endorsements);
    let key = PrivatePkcs8KeyDer::from(identity.key.clone());
    (
        chain.cloned().map(CertificateDer::from).collect(),
        key.into(),
    )
}

fn authorities(identity: &Identity) -> std::io::Result<RootCertStore> {
    let mut authorities = RootCertStore::empty();
    for authority in identity.trusted() {
        authorities
            .add(authority.as_slice().into())
            .map_err(std::io::Error::other)?;
    }
    Ok(authorities)
}

#[cfg(test)]
mod tests;
