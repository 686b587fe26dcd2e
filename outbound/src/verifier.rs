//! Decides whether a server's certificate is trusted.

use std::sync::OnceLock;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use crate::signatures::ALGORITHMS;
use crate::tls::{Trust, certificates};

#[derive(Debug)]
pub(crate) struct Verifier {
    trust: Trust,
    /// Loaded by the first handshake, so that plain HTTP does not wait for the system's files.
    trusted: OnceLock<Trusted>,
}

#[derive(Debug)]
struct Trusted {
    certificates: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
}

impl Verifier {
    pub(crate) fn new(trust: Trust) -> Self {
        Self {
            trust,
            trusted: OnceLock::new(),
        }
    }

    /// Returns `None` if verification is turned off.
    fn trusted(&self) -> Option<&Trusted> {
        let (pem, trusts_system) = match &self.trust {
            Trust::SystemAnd(pem) => (pem, true),
            Trust::Only(pem) => (pem, false),
            Trust::Anyone => return None,
        };
        Some(self.trusted.get_or_init(|| {
            let mut certificates = certificates(pem);
            if trusts_system {
                certificates.extend(rustls_native_certs::load_native_certs().certs);
            }
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(certificates.iter().cloned());
            Trusted {
                certificates,
                roots,
            }
        }))
    }
}

/// Returns whether an error says only that no trusted authority has issued the certificate to a server.
///
/// `openssl req -x509` marks a self-signed certificate as an authority, which rustls refuses for a server. It reports both
/// errors only after it has checked the certificate's dates.
pub(crate) fn lacks_issuer(error: &CertificateError) -> bool {
    match error {
        CertificateError::UnknownIssuer => true,
        CertificateError::Other(other) => {
            matches!(
                other.0.downcast_ref(),
                Some(webpki::Error::CaUsedAsEndEntity)
            )
        }
        _ => false,
    }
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
        let Some(trusted) = self.trusted() else {
            return Ok(ServerCertVerified::assertion());
        };
        let parsed = ParsedCertificate::try_from(end_entity)?;
        let (roots, all) = (&trusted.roots, ALGORITHMS.all);
        let is_listed = || (trusted.certificates.iter()).any(|known| known[..] == end_entity[..]);
        match verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, all) {
            // As in Docker, a certificate that is itself trusted needs no issuer.
            Err(Error::InvalidCertificate(error)) if lacks_issuer(&error) && is_listed() => {}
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
        match self.trust {
            // The signature of an unverified certificate proves nothing, and that certificate may be too old to parse.
            Trust::Anyone => Ok(HandshakeSignatureValid::assertion()),
            _ => verify_tls12_signature(message, certificate, signature, &ALGORITHMS),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self.trust {
            Trust::Anyone => Ok(HandshakeSignatureValid::assertion()),
            _ => verify_tls13_signature(message, certificate, signature, &ALGORITHMS),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ALGORITHMS.supported_schemes()
    }
}
