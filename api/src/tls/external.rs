//! A TLS client for servers outside the cluster, such as log collectors.

use std::io;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::provider;

/// Opens connections with TLS 1.2 or 1.3.
pub struct ExternalClient(TlsConnector);

impl ExternalClient {
    /// Creates a client that trusts the PEM certificates in `trusted`, or with `None` every server. `identity` is the
    /// client's PEM certificate chain and key.
    ///
    /// # Errors
    /// The PEM data is invalid, or the key does not belong to the certificate.
    pub fn new(trusted: Option<&[u8]>, identity: Option<(Vec<u8>, Vec<u8>)>) -> io::Result<Self> {
        let certificates = trusted.map(|pem| parse_certificates(pem, "the CA file"));
        let certificates = certificates.transpose()?;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().flatten().cloned());
        let verifier = Verifier {
            certificates,
            roots,
            algorithms: provider().signature_verification_algorithms,
        };
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let config = match identity {
            None => builder.with_no_client_auth(),
            Some((chain, key)) => {
                let chain = parse_certificates(&chain, "the client's certificate file")?;
                // The parser's error may quote the key.
                let key = PrivateKeyDer::from_pem_slice(&key)
                    .map_err(|_| io::Error::other("the key file has no unencrypted PEM key"))?;
                let config = builder.with_client_auth_cert(chain, key);
                config.map_err(io::Error::other)?
            }
        };
        Ok(Self(TlsConnector::from(Arc::new(config))))
    }

    /// Performs the handshake with a server that must have this name or IP address.
    ///
    /// # Errors
    /// The connection fails, or one side does not trust the other.
    pub async fn connect(
        self,
        stream: TcpStream,
        name: String,
    ) -> io::Result<TlsStream<TcpStream>> {
        let name = ServerName::try_from(name).map_err(io::Error::other)?;
        self.0.connect(name, stream).await
    }
}

fn parse_certificates(pem: &[u8], file: &str) -> io::Result<Vec<CertificateDer<'static>>> {
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let certificates = parsed.ok().filter(|all| !all.is_empty());
    certificates.ok_or_else(|| io::Error::other(format!("{file} has no valid PEM certificate")))
}

#[derive(Debug)]
struct Verifier {
    /// `None` if every server is trusted.
    certificates: Option<Vec<CertificateDer<'static>>>,
    roots: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(trusted) = &self.certificates else {
            return Ok(ServerCertVerified::assertion());
        };
        let parsed = ParsedCertificate::try_from(end_entity)?;
        let (roots, all) = (&self.roots, self.algorithms.all);
        match verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, all) {
            // `openssl req -x509` marks a self-signed certificate as a CA, and Docker accepts a server that presents it.
            // The library finds this only after it has checked the certificate's dates.
            Err(error)
                if format!("{error:?}").contains("CaUsedAsEndEntity")
                    && trusted.iter().any(|known| known[..] == end_entity[..]) => {}
            result => result?,
        }
        verify_server_name(&parsed, name).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
