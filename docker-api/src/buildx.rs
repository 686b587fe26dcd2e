//! Hands the connections of buildx and Compose to `buildkit`.

use std::sync::Arc;

use axum::response::IntoResponse;
use http::StatusCode;
use http::header::{CONNECTION, UPGRADE};
use hyper::upgrade::{OnUpgrade, Upgraded};

use crate::call::Call;
use crate::error::{Answer, Error};

pub(crate) async fn control(call: Call) -> Answer {
    upgrade(call, |server, call, connection| {
        let on_tag = move |id: &str, name: &str| call.record_image("tag", id, name);
        server.serve_control(connection, Box::new(on_tag))
    })
}

pub(crate) async fn session(call: Call) -> Answer {
    upgrade(call, |server, call, connection| async move {
        server.serve_session(connection, &call.head.headers).await;
    })
}

/// Switches to HTTP/2. `serve` must keep the call, because the connection counts only as long as that.
fn upgrade<F: Future<Output = ()> + Send>(
    call: Call,
    serve: impl FnOnce(Arc<buildkit::Server>, Call, Upgraded) -> F + Send + 'static,
) -> Answer {
    let is_asked = call
        .head
        .headers
        .get(UPGRADE)
        .is_some_and(|name| name == "h2c");
    let upgrade = call
        .head
        .extensions
        .get::<OnUpgrade>()
        .filter(|_| is_asked)
        .cloned();
    let upgrade =
        upgrade.ok_or_else(|| Error::invalid("the request needs the header `Upgrade: h2c`"))?;
    let server = call.api.buildkit.get_or_init(|| {
        let listings = call.api.config.dirs.docker_api().join("contexts");
        buildkit::Server::new(call.client(), listings, call.api.scratch())
    });
    let server = server.clone();
    host_ops::task::spawn(async move {
        if let Ok(connection) = upgrade.await {
            serve(server, call, connection).await;
        }
    });
    let headers = [(CONNECTION, "Upgrade"), (UPGRADE, "h2c")];
    Ok((StatusCode::SWITCHING_PROTOCOLS, headers).into_response())
}
