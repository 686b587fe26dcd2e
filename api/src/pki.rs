//! Keys and certificates of the nodes of a cluster. All byte vectors are DER.
//!
//! The DNS names of a certificate say which node it belongs to, and the node's role. `orc` never looks them up.

use std::fmt;
use std::time::Duration;

use cluster::limits::CERTIFICATE_LIFE_MS;
use cluster::{NodeId, Role, Timestamp};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType,
    SignatureAlgorithm, date_time_ymd,
};
use sha2::{Digest, Sha256};

use crate::hex;

/// Certificates are valid from one day ago, because the clocks of two machines differ.
pub(crate) const BACKDATED_MS: u64 = 24 * 60 * 60 * 1_000;
/// The end of all DNS names in certificates. `internal` is reserved for private use.
const DOMAIN: &str = "orc.internal";
/// The name of every authority. Certificates refer to it, so it must stay the same.
const AUTHORITY_NAME: &str = "orc cluster";
/// The start of every P-256 public key as DER. The two coordinates follow.
const P256_PREFIX: [u8; 27] = [
    0x30, 0x59, 0x30, 0x13, 0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01, 0x06, 0x08, 0x2a,
    0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07, 0x03, 0x42, 0x00, 0x04,
];
/// The length of a P-256 public key as DER.
const P256_LENGTH: usize = P256_PREFIX.len() + 64;

/// The reason why a key or certificate cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum PkiError {
    /// The key of a node has another type, or is damaged.
    #[error("the public key is not a P-256 key")]
    PublicKey,
    /// A stored text is damaged.
    #[error("the certificate authority is damaged: expected hexadecimal digits")]
    Damaged,
    /// The certificate cannot be created.
    #[error("cannot create a certificate")]
    Create(#[from] rcgen::Error),
}

/// The certificate authority of a cluster.
#[derive(Clone, PartialEq, Eq)]
pub struct Authority {
    /// The certificate.
    pub certificate: Vec<u8>,
    /// The private key.
    pub key: Vec<u8>,
}

impl Authority {
    /// Creates an authority with a random key.
    ///
    /// # Errors
    /// The system cannot provide random numbers.
    pub fn create() -> Result<Self, PkiError> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        Ok(Self {
            certificate: authority_params().self_signed(&key)?.der().to_vec(),
            key: key.serialize_der(),
        })
    }

    /// Returns the name for users of a cluster that starts with this authority.
    #[must_use]
    pub fn id(&self) -> String {
        cluster_id(&self.certificate)
    }

    /// Creates the certificate of a node, in a cluster with its first authority and the default settings.
    ///
    /// # Errors
    /// The public key is not a P-256 key, or the authority's own key is damaged.
    pub fn issue(&self, public_key: &[u8], node: NodeId, role: Role) -> Result<Vec<u8>, PkiError> {
        self.issue_in(&self.id(), CERTIFICATE_LIFE_MS, public_key, node, role)
    }

    pub(crate) fn issue_in(
        &self,
        cluster: &str,
        life_ms: u64,
        public_key: &[u8],
        node: NodeId,
        role: Role,
    ) -> Result<Vec<u8>, PkiError> {
        let names = [node_name(node, cluster), role_name(role, cluster)];
        let mut params = CertificateParams::default();
        params.distinguished_name = distinguished_name(&names[0]);
        for name in names {
            let name = SanType::DnsName(name.try_into()?);
            params.subject_alt_names.push(name);
        }
        let now = date_time_ymd(1970, 1, 1) + Duration::from_millis(crate::now_ms());
        params.not_before = now - Duration::from_millis(BACKDATED_MS);
        params.not_after = now + Duration::from_millis(life_ms);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        params.use_authority_key_identifier_extension = true;
        self.sign(&params, &PublicKey::new(public_key)?)
    }

    /// Creates a certificate with which a node that trusts this authority accepts those of its successor.
    pub(crate) fn endorse(&self, successor: &Self) -> Result<Vec<u8>, PkiError> {
        self.sign(
            &authority_params(),
            &KeyPair::try_from(successor.key.as_slice())?,
        )
    }

    fn sign(
        &self,
        params: &CertificateParams,
        key: &impl PublicKeyData,
    ) -> Result<Vec<u8>, PkiError> {
        let issuer = Issuer::new(authority_params(), KeyPair::try_from(self.key.as_slice())?);
        Ok(params.signed_by(key, &issuer)?.der().to_vec())
    }
}

/// Returns when the certificate of a node was issued, and when it expires.
pub(crate) fn life_of(certificate: &[u8]) -> Option<(Timestamp, Timestamp)> {
    let (begin, end) = crate::x509::validity(certificate)?;
    Some((begin.plus_ms(BACKDATED_MS), end))
}

impl fmt::Debug for Authority {
    /// Leaves out the private key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority")
            .field("id", &self.id())
            .finish_non_exhaustive()
    }
}

impl From<&Authority> for cluster::Authority {
    fn from(authority: &Authority) -> Self {
        Self {
            certificate: hex::encode(&authority.certificate),
            key: hex::encode(&authority.key),
        }
    }
}

impl TryFrom<&cluster::Authority> for Authority {
    type Error = PkiError;

    fn try_from(authority: &cluster::Authority) -> Result<Self, PkiError> {
        let decode = |text: &str| hex::decode(text).ok_or(PkiError::Damaged);
        Ok(Self {
            certificate: decode(&authority.certificate)?,
            key: decode(&authority.key)?,
        })
    }
}

/// The key of a node. It is the node's identity, and never leaves the node.
#[derive(Clone)]
pub struct NodeKey {
    /// The private key.
    pub key: Vec<u8>,
    public_key: Vec<u8>,
}

impl NodeKey {
    /// Creates a random key.
    ///
    /// # Errors
    /// The system cannot provide random numbers.
    pub fn generate() -> Result<Self, PkiError> {
        Ok(Self::of(&KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?))
    }

    /// Reads a stored private key.
    ///
    /// # Errors
    /// The key is damaged.
    pub fn from_der(key: &[u8]) -> Result<Self, PkiError> {
        Ok(Self::of(&KeyPair::try_from(key)?))
    }

    fn of(pair: &KeyPair) -> Self {
        Self {
            key: pair.serialize_der(),
            public_key: pair.subject_public_key_info(),
        }
    }

    /// Returns the public key.
    #[must_use]
    pub fn public_key(&self) -> Vec<u8> {
        self.public_key.clone()
    }
}

impl fmt::Debug for NodeKey {
    /// Leaves out the private key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeKey")
            .field("public_key", &hex::encode(&self.public_key))
            .finish_non_exhaustive()
    }
}

/// Returns whether a certificate can be issued for a public key.
#[must_use]
pub fn is_public_key(der: &[u8]) -> bool {
    PublicKey::new(der).is_ok()
}

/// Returns the SHA-256 hash of a public key in hexadecimal digits.
#[must_use]
pub fn key_hash(public_key: &[u8]) -> String {
    hex::encode(&Sha256::digest(public_key))
}

/// Returns the name of the cluster to which the certificate of an authority belongs.
#[must_use]
pub fn cluster_id(authority_certificate: &[u8]) -> String {
    hex::encode(&Sha256::digest(authority_certificate)[..2])
}

/// Returns the DNS name for a node in its certificate.
pub(crate) fn node_name(node: NodeId, cluster: &str) -> String {
    format!("{node}.{cluster}.{DOMAIN}")
}

/// Returns the DNS name for a role in the certificates of all nodes with this role.
pub(crate) fn role_name(role: Role, cluster: &str) -> String {
    format!("{role}.{cluster}.{DOMAIN}")
}

/// Returns the first label of a DNS name and the cluster's id, or `None` if the name does not belong to a cluster.
pub(crate) fn parse_name(name: &str) -> Option<(&str, &str)> {
    let name = name.strip_suffix(DOMAIN)?.strip_suffix('.')?;
    name.split_once('.')
}

fn authority_params() -> CertificateParams {
    // The certificate has no relevant end date: a cluster exists until its last node leaves.
    let mut params = CertificateParams::default();
    params.distinguished_name = distinguished_name(AUTHORITY_NAME);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params
}

fn distinguished_name(name: &str) -> DistinguishedName {
    let mut names = DistinguishedName::new();
    names.push(DnType::CommonName, name);
    names
}

/// The public key of another machine.
struct PublicKey<'a>(&'a [u8]);

impl<'a> PublicKey<'a> {
    fn new(der: &'a [u8]) -> Result<Self, PkiError> {
        let is_valid = der.starts_with(&P256_PREFIX) && der.len() == P256_LENGTH;
        // The point starts with the last byte of the prefix, which says that it is not compressed.
        let point = der.get(P256_PREFIX.len() - 1..).filter(|_| is_valid);
        point.map(Self).ok_or(PkiError::PublicKey)
    }
}

impl PublicKeyData for PublicKey<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_authority_survives_storage_and_hides_its_key() {
        let authority = Authority::create().unwrap();
        let stored = cluster::Authority::from(&authority);
        assert_eq!(Authority::try_from(&stored).unwrap(), authority);
        assert_eq!(authority.id().len(), 4);
        assert!(!format!("{authority:?}").contains(&stored.key));
        let damaged = cluster::Authority {
            key: "x".into(),
            ..stored
        };
        assert!(Authority::try_from(&damaged).is_err());
    }

    #[test]
    fn certificates_are_issued_only_for_valid_keys() {
        let authority = Authority::create().unwrap();
        let key = NodeKey::generate().unwrap();
        assert_eq!(
            NodeKey::from_der(&key.key).unwrap().public_key(),
            key.public_key()
        );
        let issue = |public_key: &[u8]| authority.issue(public_key, NodeId(1), Role::Worker);
        assert!(issue(&key.public_key()).is_ok());
        for invalid in [&[][..], &key.public_key()[1..], &key.key, &[0; P256_LENGTH]] {
            assert!(matches!(issue(invalid), Err(PkiError::PublicKey)));
        }
    }
}
