//! The web page of `orc ui`. It renders HTML from a copy of the state, and pushes it to the browser when that changes.
//!
//! The token is the first part of every path. A cookie would also go to all other servers on the host, such as containers.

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
use client::engine::dirs::Dirs;
use client::failure::{Context, Failure, Outcome};
use client::report::Report;
use client::{Client, Kind, Site};
use tokio::net::TcpListener;
use tokio::sync::{Notify, Semaphore, watch};

use crate::model::Model;

const SCRIPT: &str = "text/javascript";
/// The name, the type and the content of each file that pages load.
const FILES: [(&str, &str, &str); 12] = [
    ("page.js", SCRIPT, include_str!("../assets/page.js")),
    ("actions.js", SCRIPT, include_str!("../assets/actions.js")),
    ("dom.js", SCRIPT, include_str!("../assets/dom.js")),
    ("lines.js", SCRIPT, include_str!("../assets/lines.js")),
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

/// The state that all requests share.
struct Ui {
    /// `/TOKEN`.
    root: String,
    /// The name of the engine's host.
    host: String,
    is_read_only: bool,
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
    fn client(&self) -> Outcome<Client> {
        let client = self.model.borrow().client.clone();
        client.ok_or_else(|| Failure::new("the engine does not respond"))
    }
}

impl Dashboard {
    /// For programs written against 0.2; see [`Dashboard::open_at`].
    #[expect(clippy::disallowed_methods, reason = "this is a released entry point")]
    pub async fn open(
        dirs: Dirs,
        port: u16,
        is_read_only: bool,
        output: &dyn Report,
    ) -> Outcome<Self> {
        let site = Client::connect(&dirs).await?.site().clone();
        Self::open_at(site, port, is_read_only, output).await
    }

    /// Starts the engine if needed, and listens on a port of 127.0.0.1; 0 chooses a free one.
    pub async fn open_at(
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
        // A key that only reads is refused this call, which does nothing.
        let refusal = client.node.forward(tokio_stream::empty()).await.err();
        let is_read_only =
            is_read_only || refusal.is_some_and(|status| Kind::of(&status) == Kind::Denied);
        let doing = || format!("cannot listen on 127.0.0.1:{port}");
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port))
            .await
            .doing(doing)?;
        let mut token = [0; 16];
        rustix::rand::getrandom(&mut token, rustix::rand::GetRandomFlags::empty())
            .doing(|| "cannot create a token".to_owned())?;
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
            ui: Arc::new(Ui {
                root,
                host,
                is_read_only,
                site,
                model: watch::Sender::default(),
                viewers: watch::Sender::default(),
                opened: Notify::new(),
                wants_disks: Notify::new(),
                shells: Semaphore::new(limits::SHELLS),
            }),
        })
    }

    #[must_use]
    pub fn link(&self) -> &str {
        &self.link
    }

    /// Never returns.
    pub async fn serve(self) {
        let mut router = Router::new();
        for (name, kind, content) in FILES {
            router = router.route(
                &format!("/{{token}}/{name}"),
                get(async move || ([("content-type", kind)], content)),
            );
        }
        let router = router
            .route("/{token}/", get(live::page))
            .route("/{token}/{tab}", get(live::page))
            .route("/{token}/stacks/{stack}", get(live::page))
            .route("/{token}/stacks/{stack}/{tab}", get(live::page))
            .route("/{token}/actions", post(actions::perform))
            .route("/{token}/shell", get(shell::open))
            .layer(DefaultBodyLimit::max(limits::FORM_BYTES))
            .layer(middleware::from_fn_with_state(
                self.ui.clone(),
                guard::check,
            ))
            .with_state(self.ui.clone());
        let serving =
            client::http::serve(self.listener, router, limits::CONNECTIONS, Duration::MAX);
        tokio::join!(
            serving,
            self.ui.follow_state(),
            self.ui.follow_usage(),
            details::follow_disks(&self.ui)
        );
    }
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
