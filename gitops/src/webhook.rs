//! Receives webhooks on every manager. A request with the right secret makes the leader check a source, and does nothing
//! else.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use axum::Router;
use axum::extract::{Path, Request};
use axum::routing::post;
use client::Site;
use http::StatusCode;
use http_body_util::BodyExt;
use hyper::body::Body;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::limits::{WEBHOOK_BODY_BYTES, WEBHOOK_CONNECTIONS, WEBHOOK_TIMEOUT};
use crate::signature::Check;

/// Listens on the addresses that sources name, until the manager stops or the future is dropped.
pub(crate) async fn listen(sources: &crate::Sources, site: &Site) {
    let mut known = Default::default();
    let secrets = watch::Sender::default();
    let mut listeners = BTreeMap::new();
    while let Ok(all) = sources.next_settings(known).await {
        let addresses: BTreeSet<SocketAddr> = all
            .values()
            .filter_map(|(settings, _)| settings.webhook_listener)
            .collect();
        secrets.send_replace(
            all.iter()
                .map(|(name, (settings, _))| (name.clone(), settings.webhook_secret.clone()))
                .collect(),
        );
        listeners.retain(|address, _| addresses.contains(address));
        for address in addresses {
            let receiver = Receiver {
                secrets: secrets.subscribe(),
                site: site.clone(),
            };
            listeners
                .entry(address)
                .or_insert_with(|| JoinSet::from_iter([receiver.accept(address)]));
        }
        known = all;
    }
}

/// Answers requests. It has its own copy of the secrets, so that strangers cannot keep the manager busy.
#[derive(Clone)]
struct Receiver {
    secrets: watch::Receiver<BTreeMap<String, String>>,
    site: Site,
}

impl Receiver {
    async fn accept(self, address: SocketAddr) {
        let receive = |Path(name): Path<String>, request| async move {
            response(self.receive(&name, request).await)
        };
        let router = Router::new().route("/git/{name}", post(receive));
        client::http::serve(
            client::http::bind(address, "webhooks").await,
            router,
            WEBHOOK_CONNECTIONS,
            WEBHOOK_TIMEOUT,
        )
        .await;
    }

    async fn receive(&self, name: &str, request: Request) -> Result<(), StatusCode> {
        let (head, mut body) = request.into_parts();
        // An unknown source is checked like a wrong secret, so that attackers cannot find out which sources exist.
        let secret = self.secrets.borrow().get(name).cloned().unwrap_or_default();
        let mut check = Check::new(&secret, &head.headers, client::now_ms() / 1000);
        let mut bytes = 0;
        loop {
            if body.size_hint().lower().saturating_add(bytes) > WEBHOOK_BODY_BYTES {
                return Err(StatusCode::PAYLOAD_TOO_LARGE);
            }
            let Some(frame) = body.frame().await else {
                break;
            };
            let part = frame
                .map_err(|_| StatusCode::BAD_REQUEST)?
                .into_data()
                .unwrap_or_default();
            bytes += part.len() as u64;
            check.update(&part);
        }
        if !check.finish() {
            return Err(StatusCode::UNAUTHORIZED);
        }
        // The engine forwards this request if another manager leads.
        let announce = async { self.site.sources().await?.announce(name).await };
        announce.await.map_err(|_| StatusCode::SERVICE_UNAVAILABLE)
    }
}

fn response(result: Result<(), StatusCode>) -> (StatusCode, String) {
    let text = match result {
        Ok(()) => "the source will be checked",
        Err(StatusCode::UNAUTHORIZED) => "the secret or the name of the source is wrong",
        Err(status) => status.canonical_reason().unwrap_or_default(),
    };
    (
        result.err().unwrap_or(StatusCode::ACCEPTED),
        format!("{text}\n"),
    )
}
