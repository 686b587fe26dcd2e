//! Terminates TLS with the certificate for the name that the client asks for, and opens TLS connections to backends.

use std::net::IpAddr;
use std::sync::{Arc, LazyLock};
use std::{fmt, io};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::ring::{Ticketer, default_provider};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, DigitallySignedStruct, ServerConfig, SignatureScheme};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::client::TlsStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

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

/// Starts TLS on a connection to a backend.
pub(crate) async fn connect(
    stream: TcpStream,
    address: IpAddr,
) -> io::Result<TlsStream<TcpStream>> {
    static CONNECTOR: LazyLock<TlsConnector> = LazyLock::new(|| {
        let config = ClientConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()
            .expect("the provider has the default versions")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(AnyCertificate));
        Arc::new(config.with_no_client_auth()).into()
    });
    CONNECTOR.connect(address.into(), stream).await
}

/// Accepts each backend. Services that insist on HTTPS create their own certificates, often in formats too old to
/// parse, and the address from the engine already identifies the container.
#[derive(Debug)]
struct AnyCertificate;

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let algorithms = default_provider().signature_verification_algorithms;
        algorithms.supported_schemes()
    }
}
