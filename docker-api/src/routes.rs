//! All routes, with the level of access that each needs.

use axum::Router;
use axum::extract::Request;
use axum::routing::{MethodFilter, on};
use cluster::Access;
use futures_util::future::BoxFuture;

use crate::call::Call;
use crate::container::{describe, life, list, update};
use crate::error::{Answer, Error};
use crate::{
    archive, attach, build, buildx, create, events, exec, image, image_archive, logs, network,
    registry, stats, swarm, system, volume,
};

type Handler = fn(Call) -> BoxFuture<'static, Answer>;
type Route = (MethodFilter, &'static str, Handler);

macro_rules! routes {
    ($($method:ident $path:literal => $handler:path,)*) => {
        &[$((MethodFilter::$method, $path, |call| Box::pin($handler(call))),)*]
    };
}

/// Routes that need no state, so that clients can connect while no manager answers.
const OPEN: &[Route] = routes![
    GET "/_ping" => system::ping,
    GET "/version" => system::version,
];

/// The level `read`. It is not every `GET`: these change nothing, and return neither files nor the values of variables.
const READ: &[Route] = routes![
    GET "/info" => system::info,
    GET "/events" => events::stream_events,
    GET "/system/df" => system::disk_usage,
    GET "/containers/json" => list::list,
    GET "/containers/{name}/json" => describe::inspect,
    GET "/containers/{name}/logs" => logs::of_container,
    GET "/containers/{name}/stats" => stats::stats,
    GET "/images/json" => image::list,
    GET "/images/{name}/json" => image::inspect,
    GET "/networks" => network::list,
    GET "/networks/{name}" => network::inspect,
    GET "/volumes" => volume::list,
    GET "/volumes/{name}" => volume::inspect,
    GET "/services" => swarm::services,
    GET "/services/{name}" => swarm::service,
    GET "/services/{name}/logs" => logs::of_service,
    GET "/tasks" => swarm::tasks,
    GET "/tasks/{name}" => swarm::task,
    GET "/tasks/{name}/logs" => logs::of_task,
    GET "/nodes" => swarm::nodes,
    GET "/nodes/{name}" => swarm::node,
    GET "/swarm" => swarm::cluster,
    GET "/plugins" => system::plugins,
];

/// The level `full`.
const FULL: &[Route] = routes![
    POST "/containers/create" => create::create,
    POST "/containers/prune" => life::prune,
    DELETE "/containers/{name}" => life::remove,
    POST "/containers/{name}/start" => life::start,
    POST "/containers/{name}/stop" => life::stop,
    POST "/containers/{name}/restart" => life::restart,
    POST "/containers/{name}/kill" => life::kill,
    POST "/containers/{name}/pause" => life::pause,
    POST "/containers/{name}/unpause" => life::unpause,
    POST "/containers/{name}/wait" => life::wait,
    POST "/containers/{name}/rename" => life::rename,
    POST "/containers/{name}/update" => update::update,
    POST "/containers/{name}/attach" => attach::attach,
    POST "/containers/{name}/resize" => attach::resize,
    GET "/containers/{name}/top" => stats::top,
    GET "/containers/{name}/changes" => archive::changes,
    GET "/containers/{name}/export" => archive::export,
    GET "/containers/{name}/archive" => archive::get,
    PUT "/containers/{name}/archive" => archive::put,
    POST "/containers/{name}/exec" => exec::create,
    POST "/exec/{name}/start" => exec::start,
    POST "/exec/{name}/resize" => exec::resize,
    GET "/exec/{name}/json" => exec::inspect,
    POST "/images/create" => registry::pull,
    POST "/images/load" => image_archive::load,
    POST "/images/prune" => image::prune,
    GET "/images/get" => image_archive::save,
    DELETE "/images/{name}" => image::remove,
    GET "/images/{name}/get" => image_archive::save,
    GET "/images/{name}/history" => image::history,
    POST "/images/{name}/tag" => image::tag,
    POST "/images/{name}/push" => registry::push,
    GET "/distribution/{name}/json" => registry::describe,
    POST "/auth" => registry::log_in,
    POST "/commit" => build::commit,
    POST "/build" => build::build,
    POST "/build/prune" => build::prune,
    POST "/grpc" => buildx::control,
    POST "/session" => buildx::session,
    POST "/networks/create" => network::create,
    POST "/networks/prune" => network::prune,
    DELETE "/networks/{name}" => network::remove,
    POST "/networks/{name}/connect" => network::connect,
    POST "/networks/{name}/disconnect" => network::disconnect,
    POST "/volumes/create" => volume::create,
    POST "/swarm/leave" => system::leave_swarm,
    POST "/volumes/prune" => volume::prune,
    DELETE "/volumes/{name}" => volume::remove,
];

/// Parts of the API that orc does not have, by a word of their path, with what to use instead.
const MISSING: &[(&[&str], &str)] = &[
    (
        &["services", "tasks"],
        "orc shows its services, but Swarm's calls cannot change them; use `orc up`, `orc scale` and `orc down`",
    ),
    (
        &["swarm", "nodes"],
        "orc shows its nodes, but Swarm's calls cannot change them; use `orc cluster`, `orc join` and `orc node`",
    ),
    (
        &["secrets", "configs"],
        "orc does not serve Swarm's secrets and configs; use `orc secret`",
    ),
    (&["plugins"], "orc has no plugins"),
    (&["search"], "orc cannot search registries"),
    (&["checkpoints"], "orc creates no checkpoints"),
    (
        &["ws"],
        "orc cannot attach through a WebSocket; use `POST /containers/ID/attach`",
    ),
];

pub(crate) fn router() -> Router {
    let levels = [
        (OPEN, None),
        (READ, Some(Access::Read)),
        (FULL, Some(Access::Full)),
    ];
    let routes = levels
        .into_iter()
        .flat_map(|(routes, needs)| routes.iter().map(move |route| (*route, needs)));
    let serve = |handler: Handler, needs| {
        move |request: Request| async move { handler(Call::admit(request, needs).await?).await }
    };
    let router = routes.fold(Router::new(), |router, ((method, path, handler), needs)| {
        router.route(path, on(method, serve(handler, needs)))
    });
    let missing = serve(|call| Box::pin(missing(call)), None);
    router
        .fallback(missing)
        .method_not_allowed_fallback(missing)
}

async fn missing(call: Call) -> Answer {
    let path = call.head.uri.path();
    // `docker inspect` tries each kind of object in turn, and goes on after a 404.
    if let Some((kind, name)) = path.trim_start_matches('/').split_once("s/")
        && ["plugin", "secret", "config", "service", "task", "node"].contains(&kind)
        && call.head.method == http::Method::GET
    {
        let name = name.trim_end_matches("/json");
        return Err(Error::not_found(format!("{kind} {name} not found")));
    }
    let ends = [path.split('/').nth(1), path.rsplit('/').next()];
    let found = MISSING
        .iter()
        .find(|(words, _)| ends.iter().flatten().any(|end| words.contains(end)));
    Err(found.map_or_else(
        || Error::not_found("page not found"),
        |(_, advice)| Error::not_implemented(*advice),
    ))
}
