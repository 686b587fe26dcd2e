//! Ends an open response or WebSocket when the login service no longer admits its request.

use std::net::IpAddr;
use std::rc::Rc;

use http::request::Parts;
use http::{HeaderMap, Request, StatusCode};
use tokio::sync::oneshot;

use crate::body::Upload;
use crate::connection::Client;
use crate::forward::forward;
use crate::worker::RouteState;

/// Resolves when a session has ended. Dropping it stops the checks.
pub(crate) type SessionEnd = oneshot::Receiver<()>;

/// A request that a login service has admitted.
pub(crate) struct Session {
    pub(crate) client: Rc<Client>,
    pub(crate) address: IpAddr,
    pub(crate) route: Rc<RouteState>,
    pub(crate) question: Parts,
    /// The headers with which the service has named the user.
    pub(crate) user: HeaderMap,
}

impl Session {
    /// Repeats the question in a task, because the body of a response is not polled while its client is slow.
    pub(crate) fn watch(self) -> SessionEnd {
        let (mut ended, end) = oneshot::channel();
        tokio::task::spawn_local(async move {
            tokio::select! {
                () = ended.closed() => {}
                () = self.refusal() => {
                    let _ = ended.send(());
                }
            }
        });
        end
    }

    async fn refusal(&self) {
        loop {
            // A login service does not announce the end of a session.
            tokio::time::sleep(self.client.worker.limits().login_recheck).await;
            let question = Request::from_parts(self.question.clone(), Upload::default());
            let client = (&*self.client, self.address);
            // A service that is down or overloaded says nothing about the session, and an open shell may be its repair.
            let Ok(answer) = forward(client, &self.route, &self.route.logins, None, question).await
            else {
                continue;
            };
            let has_changed = |name| answer.headers().get_all(name) != self.user.get_all(name);
            let has_ended = match answer.status() {
                StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => true,
                status if status.is_success() => self.user.keys().any(has_changed),
                status => status.is_redirection(),
            };
            if has_ended {
                return;
            }
        }
    }
}
