//! Requests to a registry, with a limit on everything that it sends back.
//!
//! A registry may send any answer for any time. Answers that are kept in memory are read up to a limit; blobs are read
//! chunk by chunk, and the caller stops at their declared size. The HTTP library limits the headers. Its time limit also runs
//! while it sends, so silence is measured here.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use reqwest::header::{self, HeaderName};
use reqwest::redirect::Policy;
use reqwest::{Certificate, Client, ClientBuilder, Method, RequestBuilder, Response, Url};

use super::certificates::Certificates;
use super::retry::{Failure, Pace, wait_of};
use super::token::Challenges;
use crate::limits;

/// How a request proves who sends it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Auth {
    Anonymous,
    Password {
        user: String,
        password: String,
    },
    Token(String),
    /// Only issues other tokens.
    IdentityToken(String),
}

impl Auth {
    fn apply(&self, request: RequestBuilder) -> RequestBuilder {
        match self {
            Auth::Anonymous | Auth::IdentityToken(_) => request,
            Auth::Password { user, password } => request.basic_auth(user, Some(password)),
            Auth::Token(token) => request.bearer_auth(token),
        }
    }
}

/// A request that is not redirected.
pub(crate) struct Request {
    pub(crate) method: Method,
    pub(crate) url: Url,
    pub(crate) headers: Vec<(HeaderName, String)>,
    pub(crate) body: Option<reqwest::Body>,
    /// How long the answer may take.
    pub(crate) patience: Duration,
}

impl Request {
    pub(crate) fn new(method: Method, url: Url) -> Request {
        Request {
            method,
            url,
            headers: Vec::new(),
            body: None,
            patience: limits::READ_TIMEOUT,
        }
    }

    pub(crate) fn header(&mut self, name: HeaderName, value: &str) {
        self.headers.push((name, value.to_owned()));
    }
}

/// The connections to one registry.
pub(crate) struct Http {
    client: Client,
}

impl Http {
    /// `plain` is for registries on this machine: no proxy is used for them, as in Docker.
    pub(crate) fn new(plain: bool, certificates: Certificates) -> reqwest::Result<Http> {
        let trusted = (certificates.trusted.iter())
            .map(|pem| Certificate::from_pem(pem))
            .collect::<reqwest::Result<Vec<_>>>()?;
        let builder = || Self::builder(plain, certificates.client.as_deref());
        // The library refuses a host that trusts nobody, although plain HTTP works there.
        let client = (builder()?.tls_certs_merge(trusted.clone()).build())
            .or_else(|_| builder()?.tls_certs_only(trusted).build())?;
        Ok(Http { client })
    }

    fn builder(plain: bool, identity: Option<&[u8]>) -> reqwest::Result<ClientBuilder> {
        // An error means that the program has chosen a provider already.
        let _chosen = rustls::crypto::ring::default_provider().install_default();
        let builder = Client::builder()
            .redirect(Policy::none())
            .connect_timeout(limits::CONNECT_TIMEOUT)
            .tcp_user_timeout(limits::UPLOAD_TIMEOUT)
            // Some hosts know this name only through a plug-in of their C library.
            .resolve_to_addrs(
                "localhost",
                &[
                    (Ipv4Addr::LOCALHOST, 0).into(),
                    (Ipv6Addr::LOCALHOST, 0).into(),
                ],
            )
            .user_agent(concat!("orc/", env!("CARGO_PKG_VERSION")));
        let builder = match identity {
            Some(pem) => builder.identity(reqwest::Identity::from_pem(pem)?),
            None => builder,
        };
        Ok(if plain { builder.no_proxy() } else { builder })
    }

    /// Sends a GET request and follows redirects. `auth` is sent only to the origin of `url`.
    pub(crate) async fn get(
        &self,
        url: Url,
        auth: &Auth,
        headers: &[(HeaderName, &str)],
    ) -> Result<Response, Failure> {
        self.follow(Method::GET, url, auth, headers).await
    }

    /// Does the same as [`Http::get`] for any method without a body.
    pub(crate) async fn follow(
        &self,
        method: Method,
        url: Url,
        auth: &Auth,
        headers: &[(HeaderName, &str)],
    ) -> Result<Response, Failure> {
        let origin = url.origin();
        let mut url = url;
        for _ in 0..=limits::REDIRECTS {
            let is_origin = url.origin() == origin;
            let mut request = self.client.request(method.clone(), url);
            for (name, value) in headers {
                request = request.header(name, *value);
            }
            let request = if is_origin {
                auth.apply(request)
            } else {
                request
            };
            let response = within(limits::READ_TIMEOUT, request.send()).await?;
            match redirect(&response)? {
                Some(next) => url = next,
                None => return Ok(response),
            }
        }
        Err(Failure::permanent(format!(
            "more than {} redirects",
            limits::REDIRECTS
        )))
    }

    /// Sends a request. Does not follow redirects.
    pub(crate) async fn send(&self, request: Request, auth: &Auth) -> Result<Response, Failure> {
        let has_length = request.method == Method::POST || request.method == Method::PUT;
        let mut builder = self.client.request(request.method, request.url);
        for (name, value) in request.headers {
            builder = builder.header(name, value);
        }
        builder = match request.body {
            Some(body) => builder.body(body),
            // Some registries require it.
            None if has_length => builder.header(header::CONTENT_LENGTH, "0"),
            None => builder,
        };
        within(request.patience, auth.apply(builder).send()).await
    }
}

async fn within<T>(
    patience: Duration,
    next: impl Future<Output = reqwest::Result<T>>,
) -> Result<T, Failure> {
    let silent = |_| Failure::transient(format!("it sent nothing for {} s", patience.as_secs()));
    Ok(tokio::time::timeout(patience, next)
        .await
        .map_err(silent)??)
}

/// The body of an answer. Reading fails if it stops, or arrives so slowly that it would take forever.
pub(crate) struct Body(Response, Pace);

impl Body {
    pub(crate) fn of(response: Response) -> Body {
        Body(response, Pace::new(Instant::now()))
    }

    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, Failure> {
        let chunk = within(limits::READ_TIMEOUT, self.0.chunk()).await?;
        if chunk
            .as_ref()
            .is_some_and(|chunk| self.1.is_too_slow(Instant::now(), chunk.len()))
        {
            let (bytes, seconds) = (limits::PACE_BYTES, limits::PACE_TIME.as_secs());
            return Err(Failure::permanent(format!(
                "it sent less than {bytes} bytes in {seconds} s"
            )));
        }
        Ok(chunk)
    }
}

/// The URL that the answer redirects to, if it does.
fn redirect(response: &Response) -> Result<Option<Url>, Failure> {
    let is_redirect = matches!(response.status().as_u16(), 301 | 302 | 303 | 307 | 308);
    let Some(location) = response
        .headers()
        .get(header::LOCATION)
        .filter(|_| is_redirect)
    else {
        return Ok(None);
    };
    let next = location
        .to_str()
        .ok()
        .and_then(|location| response.url().join(location).ok());
    let next = next.ok_or_else(|| Failure::permanent("it redirects to an invalid URL"))?;
    if response.url().scheme() == "https" && next.scheme() != "https" {
        return Err(Failure::permanent(format!(
            "it redirects from https to `{next}`"
        )));
    }
    Ok(Some(next))
}

/// Reads an answer of at most `limit` bytes. `what` names it in the error.
pub(crate) async fn read(response: Response, what: &str, limit: u64) -> Result<Vec<u8>, Failure> {
    let (mut chunks, mut body) = (Body::of(response), Vec::new());
    while let Some(chunk) = chunks.next().await? {
        if (body.len() + chunk.len()) as u64 > limit {
            return Err(Failure::permanent(format!(
                "the {what} exceeds the limit of {limit} bytes"
            )));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

/// Turns an answer with an error status into a failure with the beginning of its text.
pub(crate) async fn check(response: Response) -> Result<Response, Failure> {
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    let header = response.headers().get(header::RETRY_AFTER);
    let retry_after = header.and_then(|value| wait_of(value.to_str().ok()?, SystemTime::now()));
    let challenges = Some(Box::new(Challenges::of(&response)));
    let (mut chunks, mut text) = (Body::of(response), Vec::new());
    // A broken connection cuts the text; the status is what counts.
    while let Ok(Some(chunk)) = chunks.next().await {
        text.extend_from_slice(&chunk);
        if text.len() > limits::ERROR_TEXT_BYTES {
            text.truncate(limits::ERROR_TEXT_BYTES);
            break;
        }
    }
    Err(Failure {
        retry_after,
        challenges,
        ..Failure::of_status(status.as_u16(), &text)
    })
}
