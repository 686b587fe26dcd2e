//! Serves several gRPC services on one connection, selected by the first part of the request path. This avoids axum,
//! which tonic's own router needs.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tonic::Status;
use tonic::server::NamedService;
use tonic::transport::server::UdsConnectInfo;
use tower::Service;

use crate::relay::{Request, Response};

type ResponseFuture = Pin<Box<dyn Future<Output = Result<Response, Infallible>> + Send>>;

/// The services of one socket.
#[derive(Clone, Default)]
pub struct Router {
    services: Arc<BTreeMap<&'static str, Handler>>,
    allowed_user: Option<u32>,
}

/// Answers the requests for one service.
type Handler = Arc<dyn Fn(Request) -> ResponseFuture + Send + Sync>;

impl Router {
    /// Creates a router without services.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a service. It replaces an earlier one with the same name.
    #[must_use]
    pub fn with<S>(self, service: S) -> Self
    where
        S: Service<Request, Response = Response, Error = Infallible>
            + NamedService
            + Clone
            + Send
            + Sync
            + 'static,
        S::Future: Send + 'static,
    {
        // Generated services are always ready, so `poll_ready` is not needed.
        self.insert(
            S::NAME,
            Arc::new(move |request| Box::pin(service.clone().call(request))),
        )
    }

    /// Adds a function that answers all requests for the service with this name.
    #[must_use]
    pub fn with_handler<F>(
        self,
        name: &'static str,
        handler: impl Fn(Request) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<Response, Status>> + Send + 'static,
    {
        let handler = move |request| -> ResponseFuture {
            let reply = handler(request);
            Box::pin(async { Ok(reply.await.unwrap_or_else(Status::into_http)) })
        };
        self.insert(name, Arc::new(handler))
    }

    /// Adds all services of another router.
    #[must_use]
    pub fn with_all(self, other: &Self) -> Self {
        let services = other.services.iter();
        services.fold(self, |all, (name, handler)| {
            all.insert(name, handler.clone())
        })
    }

    /// Returns a router that passes each request to `outer`, together with this router.
    #[must_use]
    pub fn behind<F>(
        self,
        outer: impl Fn(Request, Self) -> F + Clone + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<Response, Status>> + Send + 'static,
    {
        self.services.keys().fold(Self::new(), |all, name| {
            let (outer, inner) = (outer.clone(), self.clone());
            all.with_handler(name, move |request| outer(request, inner.clone()))
        })
    }

    /// Answers a request.
    pub async fn answer(mut self, request: Request) -> Response {
        let Ok(response) = self.call(request).await;
        response
    }

    fn insert(mut self, name: &'static str, handler: Handler) -> Self {
        Arc::make_mut(&mut self.services).insert(name, handler);
        self
    }

    /// Accepts requests only from processes of this user and of root. All others get `PermissionDenied`.
    #[must_use]
    pub(crate) fn allow_only_user(self, uid: u32) -> Self {
        Self {
            allowed_user: Some(uid),
            ..self
        }
    }

    /// Returns whether the service of a request exists.
    pub(crate) fn has_service_of(&self, request: &Request) -> bool {
        self.services.contains_key(service_of(request))
    }

    fn check_user(&self, request: &Request) -> Option<Status> {
        let owner = self.allowed_user?;
        let caller = request
            .extensions()
            .get::<UdsConnectInfo>()
            .and_then(|info| info.peer_cred.as_ref());
        match caller.map(tokio::net::unix::UCred::uid) {
            Some(uid) if uid == owner || uid == 0 => None,
            Some(uid) => Some(Status::permission_denied(format!(
                "this engine belongs to user {owner}, but the request comes from user {uid}"
            ))),
            None => Some(Status::permission_denied(
                "the user of the client is unknown",
            )),
        }
    }
}

/// Returns the name of the service that a request is for.
fn service_of(request: &Request) -> &str {
    request.uri().path().split('/').nth(1).unwrap_or_default()
}

impl Service<Request> for Router {
    type Response = Response;
    type Error = Infallible;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request) -> ResponseFuture {
        if let Some(status) = self.check_user(&request) {
            return Box::pin(std::future::ready(Ok(status.into_http())));
        }
        let name = service_of(&request);
        match self.services.get(name) {
            Some(handler) => handler(request),
            None => {
                let status = Status::unimplemented(format!("this engine has no service `{name}`"));
                Box::pin(std::future::ready(Ok(status.into_http())))
            }
        }
    }
}
