//! The connection of a new node to a manager. It has no certificate yet, and knows only the hash of the cluster's
//! authority. It compares the hash before it sends anything except the start of the TLS
//! handshake.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cluster::Role;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::verify_tls13_signature;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::version::TLS13;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, OtherError, RootCertStore,
    SignatureScheme,
};
use tonic::transport::Channel;

use super::client::{Target, channel};
use super::{HTTP2, Peer, provider};
use crate::limits::CONNECT_TIMEOUT;
use crate::pki::role_name;
use crate::token;

/// A manager that belongs to the expected cluster.
#[derive(Clone, Debug)]
pub struct FirstContact {
    /// The connection to the manager.
    pub channel: Channel,
    /// The certificate of the cluster's authority, DER.
    pub authority: Vec<u8>,
}

/// The reason why a new node cannot talk to a manager.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FirstContactError {
    /// No process listens there, or a firewall refuses connections.
    #[error("port {port} refuses connections")]
    Refused {
        /// The TCP port.
        port: u16,
    },
    /// There is no answer in time.
    #[error("port {port} does not respond")]
    Silent {
        /// The TCP port.
        port: u16,
    },
    /// The manager belongs to another cluster than the token.
    #[error("the token is not for its cluster, {cluster}")]
    OtherCluster {
        /// The manager's cluster.
        cluster: String,
    },
    /// The node is a worker of the expected cluster.
    #[error("it is a worker, and only managers admit nodes")]
    Worker,
    /// The other end is not an engine.
    #[error("port {port} is used by an application other than `orc`")]
    NotOrc {
        /// The TCP port.
        port: u16,
    },
    /// Another error, such as a missing route.
    #[error("{0}")]
    Other(String),
}

/// Connects to a manager, and checks that its cluster's authority has this hash. Sends nothing otherwise.
///
/// # Errors
/// There is no answer within 5 seconds, or the other end is not a manager of the expected cluster.
pub async fn first_contact(
    address: SocketAddr,
    authority_hash: &[u8; 16],
) -> Result<FirstContact, FirstContactError> {
    first_contact_within(address, authority_hash, CONNECT_TIMEOUT).await
}

/// Does the same as [`first_contact`] with another time limit.
///
/// # Errors
/// There is no answer in time, or the other end is not a manager of the expected cluster.
pub async fn first_contact_within(
    address: SocketAddr,
    authority_hash: &[u8; 16],
    limit: Duration,
) -> Result<FirstContact, FirstContactError> {
    let other = |error: io::Error| FirstContactError::Other(error.to_string());

    let config = config(*authority_hash).map_err(|error| other(io::Error::other(error)))?;
    // The verifier takes the name of the cluster from the certificate.
    let target = Target::new(vec![address], config, Role::Manager.to_string()).map_err(other)?;
    let opened = tokio::time::timeout(limit, target.open_at(address)).await;
    let stream = opened
        .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
        .map_err(|error| explain(&error, address.port()))?;
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let authority = find_authority(chain, authority_hash);
    let authority = authority.map(|certificate| certificate.to_vec());
    let not_orc = FirstContactError::NotOrc {
        port: address.port(),
    };
    let authority = authority.ok_or(not_orc)?;
    let same_target = move || io::Result::Ok(target.clone());
    Ok(FirstContact {
        authority,
        channel: channel(Arc::new(same_target), Some(stream), super::KEEP_ALIVE),
    })
}

fn config(authority_hash: [u8; 16]) -> Result<ClientConfig, Error> {
    let verifier = Arc::new(HashVerifier { authority_hash });
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_no_client_auth();
    config.alpn_protocols = vec![HTTP2.to_vec()];
    Ok(config)
}

fn find_authority<'a>(
    chain: &'a [CertificateDer<'a>],
    hash: &[u8; 16],
) -> Option<&'a CertificateDer<'a>> {
    chain
        .iter()
        .find(|certificate| token::authority_hash(certificate) == *hash)
}

/// Translates an error of the connection.
fn explain(error: &io::Error, port: u16) -> FirstContactError {
    let cause = error.get_ref().and_then(|error| error.downcast_ref());
    if let Some(Error::InvalidCertificate(CertificateError::Other(OtherError(cause)))) = cause
        && let Some(cause) = cause.downcast_ref::<FirstContactError>()
    {
        return cause.clone();
    }
    match error.kind() {
        io::ErrorKind::ConnectionRefused => FirstContactError::Refused { port },
        // Routers and the kernel report a missing machine after a few seconds.
        io::ErrorKind::TimedOut | io::ErrorKind::HostUnreachable => {
            FirstContactError::Silent { port }
        }
        _ if cause.is_some() => FirstContactError::NotOrc { port },
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => {
            FirstContactError::NotOrc { port }
        }
        _ => FirstContactError::Other(error.to_string()),
    }
}

/// Accepts managers of the cluster whose authority has this hash.
#[derive(Debug)]
struct HashVerifier {
    authority_hash: [u8; 16],
}

fn refuse(reason: FirstContactError) -> Error {
    CertificateError::Other(OtherError(Arc::new(reason))).into()
}

impl ServerCertVerifier for HashVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Peer { cluster, role, .. } =
            Peer::of(end_entity).ok_or(CertificateError::UnknownIssuer)?;
        let Some(authority) = find_authority(intermediates, &self.authority_hash) else {
            return Err(refuse(FirstContactError::OtherCluster { cluster }));
        };
        let name = ServerName::try_from(role_name(Role::Manager, &cluster));
        let name = name.map_err(|_| CertificateError::NotValidForName)?;
        let mut authorities = RootCertStore::empty();
        authorities.add(authority.clone().into_owned())?;
        let verifier = WebPkiServerVerifier::builder_with_provider(authorities.into(), provider());
        let verifier = verifier
            .build()
            .map_err(|error| Error::General(error.to_string()))?;
        let verify =
            |time| verifier.verify_server_cert(end_entity, &[], &name, ocsp_response, time);
        // This machine's clock may be wrong. The manager compares the clocks, and explains the difference.
        let verified = match verify(now) {
            Err(Error::InvalidCertificate(CertificateError::NotValidYetContext {
                not_before,
                ..
            })) => verify(not_before),
            Err(Error::InvalidCertificate(CertificateError::ExpiredContext {
                not_after, ..
            })) => verify(not_after),
            verified => verified,
        };

        match verified {
            Err(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) if role == Role::Worker => Err(refuse(FirstContactError::Worker)),
            verified => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::General("only TLS 1.3 is used".to_owned()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = provider().signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, &algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider()
            .signature_verification_algorithms
            .supported_schemes()
    }
}
