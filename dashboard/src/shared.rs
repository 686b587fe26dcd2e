//! The dashboard at a permanent address. It runs in a container on each manager, behind the reverse proxy.
//!
//! It has no rights of its own. Each session has its own connection to the engine, which authenticates the session and
//! applies the user's roles, exactly as for an SSH key.
//!
//! The engine's socket in the container accepts only a session token, or a forwarded user name together with a secret
//! that the reverse proxy adds. The engine verifies both.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::header::SET_COOKIE;
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::{self, Next};
use axum::response::{Html, IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use axum::{Extension, Router};
use client::failure::{Context, Failure, Outcome};
use client::{Kind, Site};
use cluster::access::{Credential, DASHBOARD_PORT, PROOF_HEADER};
use cluster::routes;
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};

use crate::limits::{
    ENGINE_ANSWER, FORM_BYTES, SESSION_IDLE, SESSIONS, SHARED_CONNECTIONS, TOKEN_BYTES,
};
use crate::pages::sign_in;
use crate::{Fields, Ui, Visitor, guard};

/// Browsers accept a cookie with this prefix only over HTTPS and for exactly one host, so a sibling subdomain cannot set it.
const COOKIE: &str = "__Host-orc-session";

struct Shared {
    host: String,
    /// The header in which the authentication service names the user; `None` if users sign in with links.
    user_header: Option<String>,
    sessions: Mutex<BTreeMap<Credential, Arc<Ui>>>,
}

/// Serves the dashboard for a host name. Returns only if it cannot listen.
pub async fn serve_shared(host: &str, user_header: Option<&str>) -> Outcome {
    let shared = Arc::new(Shared {
        host: host.to_owned(),
        user_header: user_header.map(str::to_owned),
        sessions: Mutex::default(),
    });
    let private = crate::page_routes("")
        .route("/logout", post(log_out))
        .route("/session", get(StatusCode::NO_CONTENT));
    let public = Router::new().route(
        "/login",
        get(async || Html(sign_in::with_link())).post(log_in),
    );
    let public = public.layer(DefaultBodyLimit::max(FORM_BYTES));
    let router = private
        .layer(middleware::from_fn_with_state(shared.clone(), authenticate))
        .merge(public.with_state(shared.clone()))
        .merge(crate::file_routes(""))
        .layer(middleware::from_fn_with_state(shared, check_site));
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, DASHBOARD_PORT)).await;
    let listener = listener.doing(|| format!("cannot listen on port {DASHBOARD_PORT}"))?;
    client::http::serve(listener, router, SHARED_CONNECTIONS, Duration::MAX).await;
    Ok(())
}

/// Refuses the requests that other sites cause. `SameSite` does not, because sibling subdomains count as the same site.
async fn check_site(State(shared): State<Arc<Shared>>, request: Request, next: Next) -> Response {
    let scheme = if routes::is_local(&shared.host) {
        "http"
    } else {
        "https"
    };
    let is_own = guard::host_name(&request).eq_ignore_ascii_case(&shared.host)
        && (guard::is_same_origin(&request, scheme) || guard::is_same_origin(&request, "https"));
    guard::with_headers(match is_own {
        true => next.run(request).await,
        false => guard::OTHER_SITE.into_response(),
    })
}

async fn authenticate(
    State(shared): State<Arc<Shared>>,
    mut request: Request,
    next: Next,
) -> Response {
    let Some(credential) = shared.credential(request.headers()) else {
        return shared.refusal(StatusCode::UNAUTHORIZED, "");
    };
    match timeout(ENGINE_ANSWER, shared.clone().session(credential)).await {
        Ok(Ok(ui)) => {
            // An action can be the first request of its session that reaches this replica.
            let _ = timeout(ENGINE_ANSWER, ui.await_state()).await;
            request.extensions_mut().insert(ui);
            next.run(request).await
        }
        Ok(Err((status, reason))) => shared.refusal(status, &reason),
        Err(_) => shared.refusal(
            StatusCode::SERVICE_UNAVAILABLE,
            "the engine does not respond",
        ),
    }
}

async fn log_in(State(shared): State<Arc<Shared>>, headers: HeaderMap, form: String) -> Response {
    let sign_in = async {
        let site = shared.connect(Credential::Session(String::new())).await?;
        let mut client = site
            .running()
            .await?
            .ok_or_else(|| Failure::new("the engine does not respond"))?;
        client.sign_in(Fields::parse(&form).get("token")).await
    };
    match sign_in.await {
        Ok(token) => {
            // The new cookie replaces the old one, so nobody could end that session later. It may have ended already.
            if let Some(old) = shared.credential(&headers) {
                let _ =
                    async { shared.connect(old).await?.connect().await?.sign_out().await }.await;
            }
            (set_cookie(&token, cluster::limits::SESSION_MS / 1_000), "").into_response()
        }
        Err(failure) => (StatusCode::UNAUTHORIZED, failure.in_one_line()).into_response(),
    }
}

async fn log_out(Extension(ui): Extension<Arc<Ui>>) -> Response {
    match async { ui.site.connect().await?.sign_out().await }.await {
        Ok(()) => (set_cookie("", 0), Redirect::to("/")).into_response(),
        Err(failure) => (StatusCode::SERVICE_UNAVAILABLE, failure.in_one_line()).into_response(),
    }
}

fn set_cookie(token: &str, seconds: u64) -> [(axum::http::HeaderName, String); 1] {
    let cookie =
        format!("{COOKIE}={token}; Max-Age={seconds}; Path=/; Secure; HttpOnly; SameSite=Lax");
    [(SET_COOKIE, cookie)]
}

/// Returns the value of a header, unless it is repeated or too long.
fn only_value<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let mut values = headers.get_all(name).iter();
    let only = values
        .next()
        .filter(|value| values.next().is_none() && value.len() <= TOKEN_BYTES);
    only?.to_str().ok()
}

impl Shared {
    fn credential(&self, headers: &HeaderMap) -> Option<Credential> {
        if let Some(name) = &self.user_header {
            return Some(Credential::Forwarded {
                user: only_value(headers, name)?.to_owned(),
                proof: only_value(headers, PROOF_HEADER)?.to_owned(),
            });
        }
        // The cookies of other applications may have bytes that are not ASCII.
        let values = headers.get_all("cookie").iter();
        let lists = Vec::from_iter(values.map(|value| String::from_utf8_lossy(value.as_bytes())));
        let mut cookies = lists
            .iter()
            .flat_map(|list| list.split("; "))
            .filter_map(|cookie| cookie.split_once('='));
        let (_, token) =
            cookies.find(|(name, token)| *name == COOKIE && token.len() <= TOKEN_BYTES)?;
        Some(Credential::Session(token.to_owned()))
    }

    fn refusal(&self, status: StatusCode, reason: &str) -> Response {
        let page = match status {
            StatusCode::UNAUTHORIZED if self.user_header.is_none() => sign_in::needed(reason),
            _ if reason.is_empty() => {
                sign_in::refused("the authentication service has not named a user")
            }
            _ => sign_in::refused(reason),
        };
        (status, Html(page)).into_response()
    }

    async fn connect(&self, credential: Credential) -> Outcome<Site> {
        Site::for_dashboard(routes::SOCKET.as_ref(), &credential, &self.host).await
    }

    fn sessions(&self) -> MutexGuard<'_, BTreeMap<Credential, Arc<Ui>>> {
        self.sessions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the state of a session. Each request asks the engine, so a revoked session gets no cached page.
    async fn session(
        self: Arc<Self>,
        credential: Credential,
    ) -> Result<Arc<Ui>, (StatusCode, String)> {
        let unavailable =
            |failure: Failure| (StatusCode::SERVICE_UNAVAILABLE, failure.in_one_line());
        let known = self.sessions().get(&credential).cloned();
        let site = match &known {
            Some(ui) => ui.site.clone(),
            None => self
                .connect(credential.clone())
                .await
                .map_err(unavailable)?,
        };
        let client = site.running().await.map_err(unavailable)?;
        let mut client =
            client.ok_or_else(|| unavailable(Failure::new("the engine does not respond")))?;
        let caller = client
            .identify()
            .await
            .map_err(|status| match Kind::of(&status) {
                Kind::Denied if self.user_header.is_none() => {
                    (StatusCode::UNAUTHORIZED, status.message().to_owned())
                }
                Kind::Denied => (
                    StatusCode::FORBIDDEN,
                    client::refusal("cannot sign in", &status).in_one_line(),
                ),
                _ => unavailable(client::refusal("cannot reach the engine", &status)),
            })?;
        let mut sessions = self.sessions();
        if let Some(ui) = sessions.get(&credential) {
            return Ok(ui.clone());
        }
        if sessions.len() >= SESSIONS {
            return Err(unavailable(Failure::new(format!(
                "{SESSIONS} sessions are in use; try again later"
            ))));
        }
        let visitor = Visitor::Shared {
            user: caller.name,
            can_sign_out: self.user_header.is_none(),
        };
        let ui = Arc::new(Ui::new(site, String::new(), self.host.clone(), visitor));
        sessions.insert(credential.clone(), ui.clone());
        tokio::spawn(self.clone().keep(credential, ui.clone()));
        Ok(ui)
    }

    /// Keeps the state of a session up to date until no page uses it.
    async fn keep(self: Arc<Self>, credential: Credential, ui: Arc<Ui>) {
        let unused = async {
            loop {
                sleep(SESSION_IDLE).await;
                let mut sessions = self.sessions();
                // The two references are those of the map and of this function.
                if Arc::strong_count(&ui) == 2 {
                    break sessions.remove(&credential);
                }
            }
        };
        tokio::select! {
            () = ui.follow() => {}
            _ = unused => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    #[test]
    fn other_cookies_do_not_hide_the_session() {
        let shared = Shared {
            host: String::new(),
            user_header: None,
            sessions: Mutex::default(),
        };
        let cases: [(&[u8], Option<&str>); 4] = [
            (b"a=b; __Host-orc-session=token", Some("token")),
            (b"city=K\xc3\xb6ln; __Host-orc-session=token", Some("token")),
            (b"__Host-orc-session=token; city=K\xf6ln", Some("token")),
            (b"\xc2\xa0__Host-orc-session=token", None),
        ];
        for (cookies, token) in cases {
            let mut headers = HeaderMap::new();
            headers.insert("cookie", HeaderValue::from_bytes(cookies).unwrap());
            let expected = token.map(|token| Credential::Session(token.to_owned()));
            assert_eq!(shared.credential(&headers), expected);
        }
    }
}
