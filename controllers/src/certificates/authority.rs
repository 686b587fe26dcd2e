//! The connection to a certificate authority.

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
use outbound::{Tls, Trust};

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
        let tls = Tls {
            trust: Trust::SystemAnd(settings.roots.clone().into()),
            identity: None,
        };
        let builder = outbound::http_client(&tls).https_only(true);
        let client = (builder.timeout(REQUEST_TIME).build())
            .map_err(|error| format!("cannot set up TLS: {error}"))?;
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
            Error::Other(cause) => {
                let failure = match cause.downcast_ref() {
                    Some(error) => outbound::Failure::of_request(error),
                    None => outbound::Failure::of(&*cause, "the server"),
                };
                format!("cannot reach the certificate authority: {}", failure.reason).into()
            }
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
