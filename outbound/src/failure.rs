//! Names the cause of a failed connection, in the same words for every client.

use std::error::Error;
use std::io;

use rustls::{AlertDescription, CertificateError, InvalidMessage};

use crate::proxy::Proxies;
use crate::verifier::lacks_issuer;

/// Why a connection or a request has failed.
#[derive(Debug)]
pub struct Failure {
    pub cause: Cause,
    /// A message for users. It contains neither the URL nor a password.
    pub reason: String,
}

/// The kind of a [`Failure`], which decides about retries and hints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// No connection was established, so the server has received nothing.
    Unreachable,
    /// The connection broke or fell silent. The server may have received the request.
    Interrupted,
    /// The server speaks no TLS, or no trusted authority has issued its certificate.
    Insecure,
    /// The request is invalid, or the handshake has failed for another reason, such as an expired certificate.
    Invalid,
}

impl Failure {
    /// Explains the error of a request with [`crate::http_client`].
    #[must_use]
    pub fn of_request(error: &reqwest::Error) -> Self {
        let url = error.url();
        let host = url.and_then(reqwest::Url::host_str).unwrap_or("the server");
        if let Some(failure) = of_tls(error, host) {
            return failure;
        }
        let proxies = Proxies::from_env();
        let proxy = url.and_then(|url| proxies.for_url(url));
        let (cause, reason) = match proxy {
            _ if error.is_builder() || error.is_redirect() => (Cause::Invalid, root(error, host)),
            _ if !error.is_connect() => (Cause::Interrupted, root(error, host)),
            None => (Cause::Unreachable, root(error, host)),
            Some(proxy) => {
                // The authority may begin with a login.
                let address = proxy.authority().rsplit('@').next().unwrap_or_default();
                let reason = root(error, proxy.host_str().unwrap_or(address));
                let reason = format!(
                    "cannot connect through the proxy `{address}`: {reason}; check the proxy, or add `{host}` to `NO_PROXY`"
                );
                (Cause::Unreachable, reason)
            }
        };
        Self { cause, reason }
    }

    /// Explains an error of a connection to `host`.
    #[must_use]
    pub fn of(error: &(dyn Error + 'static), host: &str) -> Self {
        of_tls(error, host).unwrap_or_else(|| Self {
            cause: Cause::Interrupted,
            reason: root(error, host),
        })
    }
}

/// Returns an error and its sources. `source` alone would skip the error inside an [`io::Error`].
fn chain<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| {
        match error.downcast_ref().and_then(io::Error::get_ref) {
            Some(inner) => Some(inner as &(dyn Error + 'static)),
            None => error.source(),
        }
    })
}

/// Returns the text of the last source, without the wrappers that libraries add.
fn root(error: &(dyn Error + 'static), host: &str) -> String {
    let host = quoted(host);
    let text = chain(error).last().unwrap_or(error).to_string();
    match text.as_str() {
        text if text.starts_with("failed to lookup address") => {
            format!("cannot resolve {host}; check the name and your network connection")
        }
        "tls handshake eof" => "the connection closed during the TLS handshake".to_owned(),
        "tunnel error: unsuccessful" => "it refused to open a tunnel".to_owned(),
        "operation timed out" | "deadline has elapsed" => "it does not respond".to_owned(),
        // The error number repeats the text.
        text => text.split(" (os error").next().unwrap_or(text).to_owned(),
    }
}

/// Puts a hostname in backticks. A caller that does not know the name passes words such as "the server".
fn quoted(host: &str) -> String {
    match host.contains(' ') {
        true => host.to_owned(),
        false => format!("`{host}`"),
    }
}

fn of_tls(error: &(dyn Error + 'static), host: &str) -> Option<Failure> {
    let host = quoted(host);
    let (cause, reason) = match chain(error).find_map(|error| error.downcast_ref())? {
        rustls::Error::InvalidCertificate(error) => {
            let (cause, problem) = of_certificate(error);
            (cause, format!("the certificate of {host} {problem}"))
        }
        rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            (Cause::Insecure, format!("{host} did not answer with TLS"))
        }
        rustls::Error::AlertReceived(AlertDescription::CertificateRequired) => (
            Cause::Invalid,
            format!("{host} requires a client certificate"),
        ),
        rustls::Error::AlertReceived(
            AlertDescription::BadCertificate
            | AlertDescription::UnknownCA
            | AlertDescription::CertificateExpired,
        ) => (
            Cause::Invalid,
            format!("{host} rejected the client certificate, or requires one"),
        ),
        // A damaged record, or a server in trouble, does not show that the settings are wrong.
        rustls::Error::DecryptError
        | rustls::Error::AlertReceived(
            AlertDescription::InternalError | AlertDescription::BadRecordMac,
        ) => return None,
        other => (Cause::Invalid, format!("TLS with {host} failed: {other}")),
    };
    Some(Failure { cause, reason })
}

/// Returns the rest of a sentence about the certificate.
fn of_certificate(error: &CertificateError) -> (Cause, String) {
    use CertificateError::{
        ExpiredContext, NotValidForName, NotValidForNameContext, NotValidYetContext,
    };
    let (cause, problem) = match error {
        CertificateError::Other(_) if lacks_issuer(error) => (
            Cause::Insecure,
            "is from an unknown certificate authority, or is itself marked as one; add the server's own certificate to the system's trust store",
        ),
        CertificateError::UnknownIssuer => (
            Cause::Insecure,
            "is from an unknown certificate authority; install the package `ca-certificates`, or add the CA certificate to the system's trust store",
        ),
        ExpiredContext { .. } => (
            Cause::Invalid,
            "has expired; renew it, or check this machine's clock",
        ),
        NotValidYetContext { .. } => (
            Cause::Invalid,
            "is not valid yet; check this machine's clock",
        ),
        NotValidForName | NotValidForNameContext { .. } => (
            Cause::Invalid,
            "does not list that name among its subject alternative names",
        ),
        other => return (Cause::Invalid, format!("is not valid: {other}")),
    };
    (cause, problem.to_owned())
}
