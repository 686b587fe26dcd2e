//! The web page of `orc ui`. It renders HTML from a copy of the state, and pushes it to the browser when that changes.
//!
//! On a user's own machine, a token is the first part of every path. A cookie would also go to all other servers on the
//! host, such as containers. `shared` serves the same pages at a permanent address, with cookies.
//!
//! The HTML travels as server-sent events, and a script updates the page in place. The container shell uses xterm.js
//! over a WebSocket, which passes the same access checks as the dashboard's actions (`guard`).

#[cfg(test)]
extern crate skip;

mod actions;
mod details;
mod events;
mod guard;
mod limits;
mod line;
mod live;
mod logs;
mod model;
mod pages;
mod place;
mod series;
mod shared;
mod shell;
mod traces;
mod usage;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::DefaultBodyLimit;
use axum::routing::{get, post};
use axum::{Router, middleware};
use client::failure::{Context, Failure, Outcome};
use client::report::Report;
use client::{Client, Site};
use cluster::StackName;
use cluster::access::{Rights, Role};
use tokio::net::TcpListener;
use tokio::sync::{Notify, Semaphore, watch};

use crate::model::Model;
pub use crate::shared::serve_shared;

const SCRIPT: &str = "text/javascript";
/// The name, the type and the content of each file that pages load.
const FILES: [(&str, &str, &str); 13] = [
    ("page.js", SCRIPT, include_str!("../assets/page.js")),
    ("actions.js", SCRIPT, include_str!("../assets/actions.js")),
    ("dom.js", SCRIPT, include_str!("../assets/dom.js")),
    ("lines.js", SCRIPT, include_str!("../assets/lines.js")),
    ("login.js", SCRIPT, include_str!("../assets/login.js")),
    ("logs.js", SCRIPT, include_str!("../assets/logs.js")),
    ("plots.js", SCRIPT, include_str!("../assets/plots.js")),
    ("shell.js", SCRIPT, include_str!("../assets/shell.js")),
    ("page.css", "text/css", include_str!("../assets/page.css")),
    (
        "icon.svg",
        "image/svg+xml",
        include_str!("../assets/icon.svg"),
    ),
    ("xterm.mjs", SCRIPT, include_str!("../xterm/xterm.mjs")),
    (
        "addon-fit.mjs",
        SCRIPT,
        include_str!("../xterm/addon-fit.mjs"),
    ),
    ("xterm.css", "text/css", include_str!("../xterm/xterm.css")),
];

/// A dashboard that listens.
pub struct Dashboard {
    listener: TcpListener,
    link: String,
    ui: Arc<Ui>,
}

/// The person whom a [`Ui`] serves.
enum Visitor {
    /// The one who has run `orc ui`.
    Local { is_read_only: bool },
    /// A user of the shared dashboard.
    Shared { user: String, can_sign_out: bool },
}

/// The state that all requests of one visitor share.
struct Ui {
    /// `/TOKEN`; empty for the shared dashboard.
    root: String,
    /// The name of the engine's host.
    host: String,
    visitor: Visitor,
    site: Site,
    model: watch::Sender<Model>,
    /// Has a receiver for each open page.
    viewers: watch::Sender<()>,
    /// A page has opened.
    opened: Notify,
    /// A page shows sizes.
    wants_disks: Notify,
    /// Has a permit for each further shell.
    shells: Semaphore,
}

impl Ui {
    fn new(site: Site, root: String, host: String, visitor: Visitor) -> Self {
        Self {
            root,
            host,
            visitor,
            site,
            model: watch::Sender::default(),
            viewers: watch::Sender::default(),
            opened: Notify::new(),
            wants_disks: Notify::new(),
            shells: Semaphore::new(limits::SHELLS),
        }
    }

    /// Keeps the model up to date. Never returns.
    async fn follow(&self) {
        tokio::join!(
            self.follow_state(),
            self.follow_usage(),
            details::follow_disks(self)
        );
    }

    /// Returns whether the dashboard itself refuses all changes. The engine may refuse more.
    fn is_read_only(&self) -> bool {
        matches!(self.visitor, Visitor::Local { is_read_only: true })
    }

    /// Waits until the first attempt to reach the engine has ended.
    async fn await_state(&self) {
        let mut model = self.model.subscribe();
        // The sender is part of `self`.
        let _ = model
            .wait_for(|model| model.client.is_some() || model.lost.is_some())
            .await;
    }

    /// Returns whether the visitor has a role on a stack. Pages ask for nothing else, because the audit log has each refusal.
    fn may(&self, role: Role, stack: Option<&StackName>) -> bool {
        let model = self.model.borrow();
        model.caller.iter().all(|caller| caller.can(role, stack))
    }

    fn client(&self) -> Outcome<Client> {
        let client = self.model.borrow().client.clone();
        client.ok_or_else(|| Failure::new("the engine does not respond"))
    }
}

impl Dashboard {
    /// Starts the engine if needed, and listens on a port of 127.0.0.1; 0 chooses a free one.
    pub async fn open(
        site: Site,
        port: u16,
        is_read_only: bool,
        output: &dyn Report,
    ) -> Outcome<Self> {
        let mut client = site.connect().await?;
        client.restart_if_outdated(output).await?;
        if client.is_worker().await {
            return Err(
                Failure::new("cannot show the cluster: this node is a worker")
                    .hint("run `orc ui` on a manager, or `orc -H ssh://MANAGER ui`"),
            );
        }
        let has_read_only_key = match client.identify().await {
            Ok(caller) => caller.rights == Rights::ReadOnlyKey,
            Err(status) => return Err(client::refusal("cannot show the dashboard", &status)),
        };
        let is_read_only = is_read_only || has_read_only_key;
        let doing = || format!("cannot listen on 127.0.0.1:{port}");
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port))
            .await
            .doing(doing)?;
        let token = host_ops::random::bytes::<16>().doing(|| "cannot create a token".to_owned())?;
        let root = format!("/{}", api::hex::encode(&token));
        let own = || {
            rustix::system::uname()
                .nodename()
                .to_string_lossy()
                .into_owned()
        };
        let host = site.host().map_or_else(own, str::to_owned);
        Ok(Self {
            link: format!("http://{}{root}/", listener.local_addr().doing(doing)?),
            listener,
            ui: Arc::new(Ui::new(site, root, host, Visitor::Local { is_read_only })),
        })
    }

    #[must_use]
    pub fn link(&self) -> &str {
        &self.link
    }

    /// Never returns.
    pub async fn serve(self) {
        let router = page_routes("/{token}")
            .merge(file_routes("/{token}"))
            .layer(middleware::from_fn_with_state(
                self.ui.clone(),
                guard::check,
            ));
        let serving =
            client::http::serve(self.listener, router, limits::CONNECTIONS, Duration::MAX);
        tokio::join!(serving, self.ui.follow());
    }
}

/// Returns the routes whose handlers need the visitor's [`Ui`] as an extension of the request.
fn page_routes(root: &str) -> Router {
    Router::new()
        .route(&format!("{root}/"), get(live::page))
        .route(&format!("{root}/{{tab}}"), get(live::page))
        .route(&format!("{root}/stacks/{{stack}}"), get(live::page))
        .route(&format!("{root}/stacks/{{stack}}/{{tab}}"), get(live::page))
        .route(&format!("{root}/plan"), post(actions::plan))
        .route(&format!("{root}/actions"), post(actions::perform))
        .route(&format!("{root}/shell"), get(shell::open))
        .layer(DefaultBodyLimit::max(limits::FORM_BYTES))
}

fn file_routes(root: &str) -> Router {
    FILES
        .into_iter()
        .fold(Router::new(), |router, (name, kind, content)| {
            router.route(
                &format!("{root}/{name}"),
                get(async move || ([("content-type", kind)], content)),
            )
        })
}

/// The fields of a query or a form.
struct Fields(BTreeMap<String, String>);

impl Fields {
    fn parse(text: &str) -> Self {
        Self(
            form_urlencoded::parse(text.as_bytes())
                .into_owned()
                .collect(),
        )
    }

    /// A missing field is empty.
    fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    fn has(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }
}
