//! Accepts connections, and brings each request into the form that the routes expect.

use std::convert::Infallible;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;

use axum::body::{Body, HttpBody};
use axum::response::{IntoResponse, Response};
use cluster::TaskId;
use http::{HeaderValue, Request};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::AsyncWriteExt;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tower::Service;

use crate::call::{Connection, Minor};
use crate::error::{Error, Result};
use crate::limits::{HEAD_BYTES, HOST_CONNECTIONS, LINGER, RETRY, TASK_CONNECTIONS, VERSIONS};
use crate::routes;
use crate::state::Api;

pub(crate) async fn accept(api: Arc<Api>, listener: UnixListener, task: Option<TaskId>) {
    let room = Arc::new(Semaphore::new(
        task.map_or(HOST_CONNECTIONS, |_| TASK_CONNECTIONS),
    ));
    let mut connections = JoinSet::new();
    while let Ok(permit) = room.clone().acquire_owned().await {
        let accepted = listener.accept().await;
        let Ok((socket, stream)) =
            accepted.and_then(|(stream, _)| Ok((stream.as_fd().try_clone_to_owned()?, stream)))
        else {
            // Without free descriptors, `accept` fails at once, and no event announces a free one.
            tokio::time::sleep(RETRY).await;
            continue;
        };
        let is_owner = |uid| uid == 0 || uid == rustix::process::geteuid().as_raw();
        if task.is_some() || stream.peer_cred().is_ok_and(|peer| is_owner(peer.uid())) {
            let (api, _counted) = (api.clone(), (permit, api.connections.clone()));
            connections.spawn(serve(
                Arc::new(Connection {
                    api,
                    task,
                    socket,
                    _counted,
                }),
                stream,
            ));
        }
        while connections.try_join_next().is_some() {}
    }
}

async fn serve(connection: Arc<Connection>, stream: UnixStream) {
    let service = service_fn(|request| {
        let answer = answer(connection.clone(), request);
        async { Ok::<_, Infallible>(with_headers(answer.await.into_response())) }
    });
    let mut server = hyper::server::conn::http1::Builder::new();
    server.max_buf_size(HEAD_BYTES).title_case_headers(true);
    // An error only means that the client has disconnected, or does not speak HTTP.
    let _ = server
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades()
        .await;
    // After an upgrade, the relay has the connection.
    if let Some(connection) = Arc::into_inner(connection) {
        let _ = tokio::time::timeout(LINGER, discard_input(connection.socket)).await;
    }
}

/// Reads until the client closes its end. One that is still uploading would get a broken pipe in place of the answer.
async fn discard_input(socket: OwnedFd) -> std::io::Result<u64> {
    let mut socket = UnixStream::from_std(socket.into())?;
    socket.shutdown().await?;
    tokio::io::copy(&mut socket, &mut tokio::io::sink()).await
}

async fn answer(connection: Arc<Connection>, request: Request<Incoming>) -> Result<Response> {
    let mut request = request.map(Body::new);
    // An answer before the end of the request closes the connection.
    if request
        .body()
        .size_hint()
        .exact()
        .is_some_and(|size| size <= HEAD_BYTES as u64)
    {
        let whole = axum::body::to_bytes(std::mem::take(request.body_mut()), HEAD_BYTES).await;
        *request.body_mut() = whole
            .map_err(|_| Error::invalid("the request is incomplete"))?
            .into();
    }
    let (minor, path) = split_version(request.uri().path())?;
    let target = format!(
        "{}?{}",
        escape_image_name(path),
        request.uri().query().unwrap_or_default()
    );
    *request.uri_mut() = target
        .parse()
        .map_err(|_| Error::not_found("page not found"))?;
    let mut router = connection.api.router.get_or_init(routes::router).clone();
    request.extensions_mut().insert(Minor(minor));
    request.extensions_mut().insert(connection);
    let Ok(response) = router.call(request).await;
    Ok(response)
}

fn with_headers(mut response: Response) -> Response {
    let version = HeaderValue::try_from(format!("1.{}", VERSIONS.end()));
    let headers = response.headers_mut();
    headers.extend(version.map(|version| (http::HeaderName::from_static("api-version"), version)));
    headers.insert("ostype", HeaderValue::from_static("linux"));
    headers.insert("docker-experimental", HeaderValue::from_static("false"));
    response
}

/// Returns the version of a request, and the rest of its path.
fn split_version(path: &str) -> Result<(u32, &str)> {
    let is_number = |text: &&str| {
        !text.is_empty()
            && text
                .bytes()
                .all(|byte| byte.is_ascii_digit() || byte == b'.')
    };
    let Some(version) = path
        .strip_prefix("/v")
        .and_then(|rest| rest.split('/').next())
        .filter(is_number)
    else {
        return Ok((*VERSIONS.end(), path));
    };
    let mut numbers = version
        .split('.')
        .map(|number| number.parse().unwrap_or(u32::MAX));
    let asked = (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0));
    let (oldest, newest) = (*VERSIONS.start(), *VERSIONS.end());
    if asked > (1, newest) {
        Err(Error::invalid(format!(
            "client version {version} is too new. Maximum supported API version is 1.{newest}"
        )))
    } else if asked < (1, oldest) {
        Err(Error::invalid(format!(
            "client version {version} is too old. Minimum supported API version is 1.{oldest}"
        )))
    } else {
        Ok((asked.1, &path["/v".len() + version.len()..]))
    }
}

/// Makes the name of an image, which can contain slashes, one segment of the path.
fn escape_image_name(path: &str) -> String {
    let path = path.strip_suffix('/').unwrap_or(path);
    let Some((top, rest)) = ["/images/", "/distribution/"]
        .iter()
        .find_map(|top| Some((top, path.strip_prefix(top)?)))
    else {
        return path.to_owned();
    };
    match rest.rsplit_once('/') {
        Some((name, verb @ ("json" | "history" | "push" | "tag" | "get"))) => {
            format!("{top}{}/{verb}", name.replace('/', "%2F"))
        }
        _ => format!("{top}{}", rest.replace('/', "%2F")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_is_optional_and_must_be_known() {
        for (path, expect) in [
            ("/_ping", Ok((45, "/_ping"))),
            ("/volumes", Ok((45, "/volumes"))),
            ("/v1.24/containers/json", Ok((24, "/containers/json"))),
            ("/v1.23/info", Err("too old")),
            ("/v1.46/info", Err("too new")),
            ("/v2/info", Err("too new")),
        ] {
            match (split_version(path), expect) {
                (Err(error), Err(words)) => assert!(error.message.contains(words), "{path}"),
                (found, expect) => assert_eq!(found.ok(), expect.ok(), "{path}"),
            }
        }
    }

    #[test]
    fn the_name_of_an_image_becomes_one_segment() {
        for (path, expect) in [
            ("/images/json", "/images/json"),
            (
                "/images/host:5000/a/b:1/json",
                "/images/host:5000%2Fa%2Fb:1/json",
            ),
            ("/images/a/b", "/images/a%2Fb"),
            ("/networks/", "/networks"),
        ] {
            assert_eq!(escape_image_name(path), expect);
        }
    }

    #[test]
    fn fuzz_paths_have_a_known_version_or_are_refused() {
        crate::fuzz::text(
            &["/v1.44/images/a/b:1/json", "/distribution/a/b/", "/_ping"],
            |path| {
                if let Ok((version, rest)) = split_version(path) {
                    assert!(VERSIONS.contains(&version) && path.ends_with(rest));
                    let escaped = escape_image_name(rest);
                    assert!(!escaped.starts_with("/images/") || escaped.matches('/').count() <= 3);
                }
            },
        );
    }
}
