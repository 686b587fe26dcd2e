//! Answers the request for a page. With `live` in its query, the answer is a stream of server-sent events with its updates.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;

use axum::Extension;
use axum::body::Body;
use axum::extract::{Path, RawQuery};
use axum::http::StatusCode;
use axum::response::{Html, IntoResponse, Response};
use cluster::StackName;
use serde_json::{Value, json};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;

use crate::details::{self, Details};
use crate::guard::TERMINAL_POLICY;
use crate::limits::{FIRST_STATE, HEARTBEAT, PUSH_PAUSE};
use crate::pages::View;
use crate::place::{Place, Tab};
use crate::{Fields, Ui, Visitor, logs};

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
    Extension(ui): Extension<Arc<Ui>>,
    Path(mut path): Path<BTreeMap<String, String>>,
    RawQuery(query): RawQuery,
) -> Response {
    let query = Fields::parse(&query.unwrap_or_default());
    let stack = path.remove("stack").map(StackName);
    let shell = (stack.is_some() && !ui.is_read_only()).then_some(Tab::Shell);
    let subpages = [Tab::Container, Tab::Backups]
        .into_iter()
        .filter(|_| stack.is_some());
    let mut tabs = Tab::all(stack.is_some())
        .into_iter()
        .chain(subpages)
        .chain(shell);
    let Some(tab) = tabs.find(|tab| tab.path() == path.get("tab").map_or("", String::as_str))
    else {
        return (StatusCode::NOT_FOUND, "There is no such page.\n").into_response();
    };
    let place = Place { stack, tab, query };
    let mut model = ui.model.subscribe();
    let _ = timeout(FIRST_STATE, ui.await_state()).await;
    if tab == Tab::Logs && place.query.has("download") {
        return logs::download(&ui, &place).await;
    }
    if tab == Tab::Jobs && place.query.has("download") {
        return download_output(&ui, &place).await;
    }
    if tab == Tab::Logs && place.query.has("around") {
        return logs::context(&ui, &place).await;
    }
    let details = watch::Sender::default();
    let _ = timeout(FIRST_STATE, details::read(&ui, &place, &details)).await;
    if !place.query.has("live") {
        let page = View::new(&ui, &model.borrow(), &place, &details.borrow()).document();
        let policy = (tab == Tab::Shell).then_some([("content-security-policy", TERMINAL_POLICY)]);
        return (policy, Html(page.into_string())).into_response();
    }
    let (sender, receiver) = mpsc::channel(1);
    tokio::spawn(async move {
        let (events, _viewer) = (Events(sender), ui.viewers.subscribe());
        ui.opened.notify_one();
        tokio::select! {
            () = events.0.closed() => {}
            // The page then loads again, and learns that it is signed out.
            () = async { drop(model.wait_for(|model| model.is_refused).await) }, if matches!(ui.visitor, Visitor::Shared { .. }) => {}
            () = push(&ui, &place, details.subscribe(), &events) => {}
            () = details::follow(&ui, &place, &details) => {}
            () = logs::push(&ui, &place, &events), if tab == Tab::Logs => {}
        }
    });
    let body = Body::from_stream(ReceiverStream::new(receiver).map(Ok::<_, Infallible>));
    ([("content-type", "text/event-stream")], body).into_response()
}

async fn download_output(ui: &Ui, place: &Place) -> Response {
    let output = async { details::run_output(&mut ui.client().ok()?, place).await };
    match output.await {
        Some((Ok(output), _)) => {
            (as_file(&format!("run-{}", place.query.get("run"))), output).into_response()
        }
        Some((Err(failure), _)) => (StatusCode::CONFLICT, failure.in_one_line()).into_response(),
        None => (StatusCode::NOT_FOUND, "There is no such run.").into_response(),
    }
}

/// Returns the headers that make a browser save a text as `NAME.log`.
pub(crate) fn as_file(name: &str) -> [(&'static str, String); 2] {
    let name = crate::pages::encode(name);
    [
        ("content-type", "text/plain; charset=utf-8".to_owned()),
        (
            "content-disposition",
            format!("attachment; filename=\"{name}.log\""),
        ),
    ]
}

async fn push(ui: &Ui, place: &Place, mut details: watch::Receiver<Details>, events: &Events) {
    let (mut model, mut sent) = (ui.model.subscribe(), String::new());
    let mut heartbeats = tokio::time::interval(HEARTBEAT);
    heartbeats.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        let html = View::new(
            ui,
            &model.borrow_and_update(),
            place,
            &details.borrow_and_update(),
        )
        .content()
        .into_string();
        if html != sent {
            events.send("content", &json!(html)).await;
            sent = html;
        }
        // The next update combines all changes of this time.
        sleep(PUSH_PAUSE).await;
        // The senders outlive this function.
        loop {
            tokio::select! {
                _ = model.changed() => break,
                _ = details.changed() => break,
                _ = heartbeats.tick() => events.send("heartbeat", &json!(null)).await,
            }
        }
    }
}
