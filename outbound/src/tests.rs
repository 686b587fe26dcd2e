//! Tests which certificates a real handshake accepts, and what each refusal is called.

use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, date_time_ymd};
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use crate::{Cause, Failure, Identity, Tls, Trust, http_client};

const HOST: &str = "hub.test";

/// A certificate in PEM format, and the key with which a server presents it.
struct Server {
    pem: String,
    key: KeyPair,
}

fn params(name: &str, is_ca: bool) -> CertificateParams {
    let mut params = CertificateParams::new([name.to_owned()]).unwrap();
    (params.distinguished_name).push(rcgen::DnType::CommonName, name);
    if is_ca {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    }
    params
}

fn authority() -> CertifiedIssuer<'static, KeyPair> {
    CertifiedIssuer::self_signed(params("ca.test", true), KeyPair::generate().unwrap()).unwrap()
}

fn server(params: &CertificateParams, issuer: Option<&CertifiedIssuer<'_, KeyPair>>) -> Server {
    let key = KeyPair::generate().unwrap();
    let certificate = match issuer {
        Some(issuer) => params.signed_by(&key, issuer),
        None => params.self_signed(&key),
    };
    let pem = certificate.unwrap().pem();
    Server { pem, key }
}

/// Returns the result of a handshake, which must be the same with both versions of TLS.
async fn handshake(server: &Server, trust: Trust) -> Result<(), (Cause, String)> {
    let key = PrivateKeyDer::try_from(server.key.serialize_der()).unwrap();
    let key = crate::provider().key_provider.load_private_key(key);
    let chain = crate::tls::certificates(server.pem.as_bytes());
    let resolver = Arc::new(SingleCertAndKey::from(CertifiedKey::new(
        chain,
        key.unwrap(),
    )));
    let identity = None;
    let tls = Tls { trust, identity };
    let mut results = Vec::new();
    for version in [&TLS12, &TLS13] {
        let config = ServerConfig::builder_with_provider(crate::provider())
            .with_protocol_versions(&[version])
            .unwrap()
            .with_no_client_auth()
            .with_cert_resolver(resolver.clone());
        let (near, far) = tokio::io::duplex(1 << 16);
        let accepting = TlsAcceptor::from(Arc::new(config)).accept(far);
        let (result, _) = tokio::join!(tls.connect(near, HOST), accepting);
        let failure = result.map(drop).map_err(|error| Failure::of(&error, HOST));
        results.push(failure.map_err(|failure| (failure.cause, failure.reason)));
    }
    assert_eq!(results[0], results[1]);
    results.remove(0)
}

fn trusting(pem: &str) -> Trust {
    Trust::SystemAnd(pem.into())
}

#[tokio::test]
async fn a_certificate_is_trusted_through_its_authority_or_by_itself() {
    let ca = authority();
    let issued = server(&params(HOST, false), Some(&ca));
    let plain = server(&params(HOST, false), None);
    let marked_as_ca = server(&params(HOST, true), None);
    assert_eq!(handshake(&issued, trusting(&ca.pem())).await, Ok(()));
    for server in [issued, plain, marked_as_ca] {
        assert_eq!(handshake(&server, trusting(&server.pem)).await, Ok(()));
        assert_eq!(handshake(&server, Trust::Anyone).await, Ok(()));
        let (cause, reason) = handshake(&server, Trust::default()).await.unwrap_err();
        assert_eq!(cause, Cause::Insecure);
        assert!(reason.contains("unknown certificate authority"), "{reason}");
    }
}

#[tokio::test]
async fn a_trusted_certificate_still_needs_valid_dates_the_name_and_its_key() {
    let ca = authority();
    for (is_ca, issuer) in [(false, Some(&ca)), (false, None), (true, None)] {
        let (mut expired, mut early) = (params(HOST, is_ca), params(HOST, is_ca));
        expired.not_after = date_time_ymd(2001, 1, 1);
        early.not_before = date_time_ymd(3001, 1, 1);
        let stolen = Server {
            key: KeyPair::generate().unwrap(),
            ..server(&params(HOST, is_ca), issuer)
        };
        for (server, expect) in [
            (server(&expired, issuer), "has expired"),
            (server(&early, issuer), "is not valid yet"),
            (
                server(&params("a.test", is_ca), issuer),
                "not list that name",
            ),
            (stolen, "BadSignature"),
        ] {
            for pem in issuer.map(CertifiedIssuer::pem).iter().chain([&server.pem]) {
                let (cause, reason) = handshake(&server, trusting(pem)).await.unwrap_err();
                assert_eq!(cause, Cause::Invalid, "{reason}");
                assert!(reason.contains(expect), "{reason}");
            }
        }
    }
}

#[tokio::test]
async fn a_certificate_that_only_resembles_a_trusted_one_is_refused() {
    let forged = server(&params(HOST, false), Some(&authority()));
    let result = handshake(&forged, trusting(&authority().pem())).await;
    assert!(result.unwrap_err().1.contains("BadSignature"));

    let [real, forged] = [(); 2].map(|()| server(&params(HOST, true), None));
    let result = handshake(&forged, Trust::Only(real.pem.into())).await;
    assert_eq!(result.unwrap_err().0, Cause::Insecure);
}

#[test]
fn a_client_certificate_needs_its_own_key() {
    let [client, other] = [(); 2].map(|()| server(&params(HOST, false), None));
    let (key, other_key) = (client.key.serialize_pem(), other.key.serialize_pem());
    let parse = |chain: &str, key: &str| {
        let identity = Identity::from_pem(chain.as_bytes(), key.as_bytes());
        identity.map(drop).map_err(|error| error.to_string())
    };
    assert_eq!(parse(&client.pem, &key), Ok(()));
    for (chain, key, expect) in [
        (&client.pem, &other_key, "does not belong"),
        (&client.pem, &client.pem, "not a PEM key"),
        (&key, &key, "not a valid PEM certificate"),
    ] {
        assert!(parse(chain, key).unwrap_err().contains(expect), "{expect}");
    }
}

#[tokio::test]
async fn only_an_answer_without_tls_makes_a_server_insecure() {
    let plain = "HTTP/1.1 400 Bad Request\r\n\r\n";
    for (scheme, answer, cause, reason) in [
        ("https", plain, Cause::Insecure, "did not answer with TLS"),
        ("https", "", Cause::Unreachable, "during the TLS handshake"),
        ("http", "HTTP/1.1 20", Cause::Interrupted, ""),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("{scheme}://{}/secret", listener.local_addr().unwrap());
        let serving = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.write_all(answer.as_bytes()).await.unwrap();
            stream.shutdown().await.unwrap();
            stream
        };
        let client = http_client(&Tls::default()).build().unwrap();
        let (result, _stream) = tokio::join!(client.get(url).send(), serving);
        let failure = Failure::of_request(&result.unwrap_err());
        assert_eq!(failure.cause, cause, "{failure:?}");
        assert!(failure.reason.contains(reason), "{failure:?}");
        assert!(!failure.reason.contains("secret"), "{failure:?}");
    }
}
