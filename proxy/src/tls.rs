//! Terminates TLS with the certificate for the name that the client asks for.

use std::sync::Arc;
use std::{fmt, io};

use rustls::ServerConfig;
use rustls::crypto::ring::{Ticketer, default_provider};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;

use crate::host;
use crate::routing::Routing;
use crate::table::Certificate;

/// Parses a certificate, and checks that the key belongs to it.
pub(crate) fn parse(certificate: &Certificate) -> Result<Arc<CertifiedKey>, String> {
    // The parser's errors quote their input.
    let chain = CertificateDer::pem_slice_iter(certificate.chain.as_bytes());
    let chain = Result::from_iter(chain).map_err(|_| "the chain is not valid PEM")?;
    let key = PrivateKeyDer::from_pem_slice(certificate.key.as_bytes());
    let key = key.map_err(|_| "the key is not an unencrypted private key in PEM")?;
    match CertifiedKey::from_der(chain, key, &default_provider()) {
        Ok(key) => Ok(Arc::new(key)),
        Err(rustls::Error::InconsistentKeys(_)) => Err("the key does not match the chain".into()),
        Err(rustls::Error::NoCertificatesPresented) => Err("the chain is empty".into()),
        Err(error) => Err(error.to_string()),
    }
}

/// Creates the acceptor for all workers, so that each can resume the sessions of the others.
pub(crate) fn acceptor(routing: watch::Receiver<Arc<Routing>>) -> io::Result<TlsAcceptor> {
    let mut config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(Resolver(routing)));
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    // Tickets need neither memory nor a lock for each client.
    config.ticketer = Ticketer::new().map_err(io::Error::other)?;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    Ok(Arc::new(config).into())
}

/// Refuses an unknown name. A default certificate would reveal a host to anyone who scans addresses.
struct Resolver(watch::Receiver<Arc<Routing>>);

impl ResolvesServerCert for Resolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let (name, _) = host::parse(hello.server_name()?)?;
        self.0.borrow().keys.get(&name)?.clone()
    }
}

impl fmt::Debug for Resolver {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Resolver")
    }
}
