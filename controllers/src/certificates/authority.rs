//! The connection to an authority. It uses the HTTP client of the rest of orc, with the host's proxy settings and authorities.

use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::SystemTime;

use bytes::Bytes;
use cluster::routes::AcmeSettings;
use http::header::RETRY_AFTER;
use http_body_util::{BodyExt, Limited};
use instant_acme::{
    Account, AccountBuilder, BodyWrapper, BytesResponse, Error, HttpClient, Problem,
};

use super::core::{self, Failure};
use super::limits::{ANSWER_BYTES, REQUEST_TIME};

/// The connection for one attempt.
#[derive(Clone)]
pub(crate) struct Authority {
    client: reqwest::Client,
    /// The milliseconds in the last `Retry-After`. The errors of `instant_acme` do not carry it.
    retry_after: Arc<Mutex<Option<u64>>>,
}

impl Authority {
    pub(crate) fn new(settings: &AcmeSettings) -> Result<Self, Failure> {
        // An error means that the program has chosen a provider already.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let build = || {
            let roots = reqwest::Certificate::from_pem_bundle(settings.roots.as_bytes())?;
            let builder = reqwest::Client::builder()
                .tls_certs_merge(roots)
                .https_only(true);
            builder
                .timeout(REQUEST_TIME)
                .redirect(reqwest::redirect::Policy::none())
                .build()
        };
        let client = build().map_err(|error| format!("cannot set up TLS: {}", causes(&error)))?;
        Ok(Self {
            client,
            retry_after: Arc::default(),
        })
    }

    pub(crate) fn account(&self) -> AccountBuilder {
        Account::builder_with_http(Box::new(self.clone()))
    }

    pub(crate) fn explain(&self, error: Error) -> Failure {
        match error {
            Error::Api(problem) => self.refusal(&problem),
            Error::Other(cause) => format!(
                "cannot reach the certificate authority: {}",
                causes(&*cause)
            )
            .into(),
            Error::Unsupported(feature) => {
                format!("the certificate authority does not support {feature}").into()
            }
            other => {
                format!("the certificate authority has not finished the order: {other}").into()
            }
        }
    }

    pub(crate) fn refusal(&self, problem: &Problem) -> Failure {
        let kind = problem
            .r#type
            .as_deref()
            .and_then(|kind| kind.rsplit(':').next());
        let retry_after = *self
            .retry_after
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        core::refusal(
            kind.unwrap_or_default(),
            problem.detail.as_deref().unwrap_or_default(),
            retry_after,
        )
    }
}

impl HttpClient for Authority {
    fn request(
        &self,
        request: http::Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let own = self.clone();
        Box::pin(async move {
            let failed = |error: reqwest::Error| Error::Other(error.into());
            let request = request
                .map(reqwest::Body::wrap)
                .try_into()
                .map_err(failed)?;
            let (parts, body) =
                http::Response::from(own.client.execute(request).await.map_err(failed)?)
                    .into_parts();
            let header = parts
                .headers
                .get(RETRY_AFTER)
                .and_then(|value| value.to_str().ok());
            *own.retry_after
                .lock()
                .unwrap_or_else(PoisonError::into_inner) = header.and_then(milliseconds);
            let body = Limited::new(body, ANSWER_BYTES)
                .collect()
                .await
                .map_err(Error::Other)?;
            Ok(BytesResponse {
                parts,
                body: Box::new(body.to_bytes()),
            })
        })
    }
}

/// Parses `Retry-After`, which has seconds or a date.
fn milliseconds(text: &str) -> Option<u64> {
    let until = || {
        httpdate::parse_http_date(text)
            .ok()?
            .duration_since(SystemTime::now())
            .ok()
    };
    let seconds = text
        .trim()
        .parse()
        .ok()
        .or_else(|| until().map(|left| left.as_secs()));
    seconds.map(|seconds: u64| seconds.saturating_mul(1_000))
}

/// Returns an error with its last cause, which names the actual problem.
fn causes(error: &(dyn std::error::Error + 'static)) -> String {
    match std::iter::successors(error.source(), |cause| cause.source()).last() {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    }
}
