//! Answers the request for a page. With `live` in its query, the answer is a stream of server-sent events with its updates.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, RawQuery, State};
use axum::http::StatusCode;
use axum::response::{Html, IntoResponse, Response};
use cluster::{History, StackName};
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;

use crate::limits::{FIRST_STATE, PUSH_PAUSE};
use crate::pages::{self, Place, Tab};
use crate::{Fields, Ui, logs};

/// The way to one browser. It has room for one event, so a slow browser gets fewer updates.
pub(crate) struct Events(mpsc::Sender<String>);

impl Events {
    pub(crate) async fn send(&self, name: &str, data: &Value) {
        // The stream ends when the browser has left.
        let _ = self
            .0
            .send(format!("event: {name}\ndata: {data}\n\n"))
            .await;
    }
}

pub(crate) async fn page(
    State(ui): State<Arc<Ui>>,
    Path(mut path): Path<BTreeMap<String, String>>,
    RawQuery(query): RawQuery,
) -> Response {
    let query = Fields::parse(&query.unwrap_or_default());
    let Some(tab) = Tab::ALL
        .into_iter()
        .find(|tab| tab.path() == path.get("tab").map_or("", String::as_str))
    else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let place = Place {
        stack: path.remove("stack").map(StackName),
        tab,
        service: query.get("service").to_owned(),
        search: query.get("search").to_owned(),
        page: query.get("page").parse().unwrap_or(1),
    };
    let mut model = ui.model.subscribe();
    let _ = timeout(
        FIRST_STATE,
        model.wait_for(|model| model.client.is_some() || model.lost.is_some()),
    )
    .await;
    if !query.0.contains_key("live") {
        let history = history(&ui, &place).await;
        return Html(
            pages::View::new(&ui, &model.borrow(), &place, history.as_ref())
                .document()
                .into_string(),
        )
        .into_response();
    }
    let (sender, receiver) = mpsc::channel(1);
    tokio::spawn(async move {
        let (events, _viewer) = (Events(sender), ui.viewers.subscribe());
        ui.opened.notify_one();
        tokio::select! {
            () = events.0.closed() => {}
            () = push(&ui, &place, &events) => {}
            () = logs::push(&ui, &place, &events), if tab == Tab::Logs => {}
        }
    });
    let body = Body::from_stream(ReceiverStream::new(receiver).map(Ok::<_, Infallible>));
    ([("content-type", "text/event-stream")], body).into_response()
}

async fn push(ui: &Ui, place: &Place, events: &Events) {
    let (mut model, mut sent, mut known) = (ui.model.subscribe(), String::new(), (0, None));
    loop {
        let changes = model.borrow_and_update().changes;
        if known.0 != changes {
            known = (changes, history(ui, place).await.or(known.1));
        }
        let html = pages::View::new(ui, &model.borrow(), place, known.1.as_ref())
            .content()
            .into_string();
        if html != sent {
            events.send("content", &json!(html)).await;
            sent = html;
        }
        // The next update combines all changes of this time.
        sleep(PUSH_PAUSE).await;
        if model.changed().await.is_err() {
            return;
        }
    }
}

/// Returns the revisions if the page shows them.
async fn history(ui: &Ui, place: &Place) -> Option<History> {
    let stack = place
        .stack
        .as_ref()
        .filter(|_| place.tab == Tab::Revisions)?;
    let mut client = ui.model.borrow().client.clone()?;
    client.history(&stack.0).await.ok()?
}
