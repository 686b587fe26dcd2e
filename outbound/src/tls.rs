//! The TLS settings for one server.

use std::io;
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::verifier::Verifier;

/// Returns the implementation of the cryptography.
#[expect(
    deprecated,
    reason = "the other provider, AWS-LC, is a large C library"
)]
pub fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// Whom a client trusts, and how it identifies itself. The default trusts the system's certificates.
#[derive(Clone, Debug, Default)]
pub struct Tls {
    pub trust: Trust,
    pub identity: Option<Identity>,
}

/// The certificates that a server's certificate must be among, or be issued by.
#[derive(Clone, Debug)]
pub enum Trust {
    /// The certificates of the system, and the ones in this PEM text.
    SystemAnd(Vec<u8>),
    /// Only the certificates in this PEM text.
    Only(Vec<u8>),
    /// The user has turned verification off.
    Anyone,
}

impl Default for Trust {
    fn default() -> Self {
        Self::SystemAnd(Vec::new())
    }
}

/// A client certificate with its key.
#[derive(Clone, Debug)]
pub struct Identity(Arc<CertifiedKey>);

impl Identity {
    /// Parses a certificate chain and its key.
    ///
    /// # Errors
    /// One of them is not valid, or they do not belong together.
    pub fn from_pem(chain: &[u8], key: &[u8]) -> io::Result<Self> {
        let chain = certificates(chain);
        // `openssl x509 -req` may create certificates of version 1, which rustls parses only in this way.
        let parsed = chain.first().map(webpki::anchor_from_trusted_cert);
        let parsed = parsed.and_then(Result::ok).ok_or_else(|| {
            io::Error::other("the client certificate is not a valid PEM certificate")
        })?;
        // The parser's error may quote the key.
        let key = PrivateKeyDer::from_pem_slice(key).map_err(|_| {
            io::Error::other("the client key is not a PEM key without a passphrase")
        })?;
        let key = provider().key_provider.load_private_key(key);
        let key = key.map_err(|_| io::Error::other("the client key has an unsupported type"))?;
        // The certificate's field lacks the header that the key's encoding begins with.
        let is_match = (key.public_key())
            .is_none_or(|public| public.ends_with(&parsed.subject_public_key_info));
        if !is_match {
            let reason = "the client key does not belong to the client certificate";
            return Err(io::Error::other(reason));
        }
        Ok(Self(Arc::new(CertifiedKey::new(chain, key))))
    }
}

impl Tls {
    /// Performs the handshake with a server that must have this name or IP address.
    ///
    /// # Errors
    /// The connection fails, or one side does not trust the other. [`crate::Failure::of`] explains the error.
    pub async fn connect<T: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: T,
        name: &str,
    ) -> io::Result<TlsStream<T>> {
        let name = ServerName::try_from(name.to_owned()).map_err(io::Error::other)?;
        let connector = TlsConnector::from(Arc::new(self.config()));
        connector.connect(name, stream).await
    }

    pub(crate) fn config(&self) -> ClientConfig {
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect("the provider has the default versions")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(Verifier::new(self.trust.clone())));
        match self.identity.clone() {
            Some(Identity(key)) => {
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key)))
            }
            None => builder.with_no_client_auth(),
        }
    }
}

/// Returns the certificates in a PEM text. Like Docker, it skips everything else.
pub(crate) fn certificates(pem: &[u8]) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(pem).flatten().collect()
}
