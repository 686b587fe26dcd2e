//! Requests to a registry, with a limit on everything that it sends back.
//!
//! A registry may send any answer for any time. Answers that are kept in memory are read up to a limit; blobs are read
//! chunk by chunk, and the caller stops at their declared size. The HTTP library limits the headers. Its time limit also runs
//! while it sends, so silence is measured here.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use outbound::{Tls, Trust};
use reqwest::header::{self, HeaderName};
use reqwest::{Client, ClientBuilder, Method, RequestBuilder, Response, Url};
use tokio::sync::Mutex;

use super::insecure::{InsecureRegistries, Listed};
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
    tls: Tls,
    /// Whether the registry has answered any request.
    has_answered: AtomicBool,
    /// `None` unless the registry itself is listed, so that the setting never weakens another registry.
    insecure_registries: Option<Arc<InsecureRegistries>>,
    /// The clients that verify no certificates, by origin. `None` for an origin that is not listed.
    insecure_clients: Mutex<BTreeMap<String, Option<Client>>>,
}

impl Http {
    pub(crate) fn new(tls: Tls) -> reqwest::Result<Http> {
        Ok(Http {
            client: builder(&tls).build()?,
            tls,
            has_answered: AtomicBool::new(false),
            insecure_registries: None,
            insecure_clients: Mutex::default(),
        })
    }

    /// Applies `insecure-registries` to all further requests if the registry at this URL is listed there.
    pub(super) async fn allow_insecure(
        &mut self,
        list: Arc<InsecureRegistries>,
        registry: &Url,
    ) -> Result<(), Failure> {
        self.insecure_registries = (!list.is_empty()).then_some(list);
        if !self.is_insecure(registry).await? {
            self.insecure_registries = None;
        }
        Ok(())
    }

    /// Returns whether the registry is listed in `insecure-registries`.
    pub(super) fn allows_insecure(&self) -> bool {
        self.insecure_registries.is_some()
    }

    /// Returns whether the host of a URL may use plain HTTP or any certificate.
    pub(super) async fn is_insecure(&self, url: &Url) -> Result<bool, Failure> {
        Ok(self.insecure_client(url).await?.is_some())
    }

    /// Returns the client for a listed host. The decision is kept, so that a later DNS answer cannot send a login elsewhere.
    async fn insecure_client(&self, url: &Url) -> Result<Option<Client>, Failure> {
        let Some(list) = self.insecure_registries.clone() else {
            return Ok(None);
        };
        let origin = url.origin().ascii_serialization();
        let mut clients = self.insecure_clients.lock().await;
        if let Some(client) = clients.get(&origin) {
            return Ok(client.clone());
        }
        let target = url.clone();
        let listed = crate::blocking(move || Ok(list.find(&target))).await;
        let listed = listed.map_err(|error| Failure::permanent(error.to_string()))?;
        let build = |listed| {
            let mut builder = builder(&Tls {
                trust: Trust::Anyone,
                identity: self.tls.identity.clone(),
            });
            if let (Listed::BySubnet { addresses }, Some(name)) = (listed, url.domain()) {
                builder = builder.resolve_to_addrs(name, &addresses);
            }
            builder.build()
        };
        let client = listed.map(build).transpose()?;
        clients.insert(origin, client.clone());
        Ok(client)
    }

    /// Sends a request with the client for its host.
    async fn execute(
        &self,
        request: RequestBuilder,
        patience: Duration,
    ) -> Result<Response, Failure> {
        let request = request.build()?;
        let insecure = self.insecure_client(request.url()).await?;
        let client = insecure.as_ref().unwrap_or(&self.client);
        let response = within(patience, client.execute(request)).await;
        let has_answered = (self.has_answered).fetch_or(response.is_ok(), Ordering::Relaxed);
        response.map_err(|failure| Failure {
            // Users should see a wrong address at once, but an outage of a registry that has answered should not end a pull.
            is_transient: failure.is_transient || failure.is_unreachable && has_answered,
            // A host that has an insecure client is listed already.
            insecure_host: failure.insecure_host.filter(|_| insecure.is_none()),
            ..failure
        })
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
            let response = self.execute(request, limits::READ_TIMEOUT).await?;
            let Some(next) = redirect(&response)? else {
                return Ok(response);
            };
            let leaves_tls = response.url().scheme() == "https" && next.scheme() != "https";
            if leaves_tls && !self.is_insecure(&next).await? {
                let reason = format!("it redirects from https to `{next}`");
                return Err(Failure::permanent(reason).insecure_at(&next));
            }
            url = next;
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
        self.execute(auth.apply(builder), request.patience).await
    }
}

fn builder(tls: &Tls) -> ClientBuilder {
    let builder = outbound::http_client(tls);
    #[cfg(target_os = "linux")]
    let builder = builder.tcp_user_timeout(limits::UPLOAD_TIMEOUT);
    builder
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
