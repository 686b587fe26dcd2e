//! An HTTP server. After SIGTERM it finishes the open requests.

use std::rc::Rc;
use std::sync::Arc;

use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Semaphore, watch};
use tokio::task::{JoinSet, LocalSet};
use tokio::time::timeout;

use super::http::{Reader, Request, Response};
use super::limits;

/// Answers requests. `local` is the address at which the request arrived.
pub(super) trait Handler: 'static {
    /// Returns the response to a request.
    fn answer(&self, request: Request, local: std::net::IpAddr) -> impl Future<Output = Response>;
}

/// Serves on all IPv4 and IPv6 addresses until a signal arrives.
pub(super) async fn run(port: u16, handler: impl Handler) -> Result<(), String> {
    let mut terminate = signal(SignalKind::terminate()).map_err(|error| error.to_string())?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(|error| error.to_string())?;
    let listener = listen(port).await?;
    let (stop, stopped) = watch::channel(false);
    let handler = Rc::new(handler);
    let permits = Arc::new(Semaphore::new(limits::CONNECTIONS));
    LocalSet::new()
        .run_until(async move {
            let mut connections = JoinSet::new();
            loop {
                let accepted = async {
                    // The semaphore is never closed, so this cannot fail.
                    let permit = permits.clone().acquire_owned().await;
                    (permit, listener.accept().await)
                };
                tokio::select! {
                    // Connections that came before a signal get their answer.
                    biased;
                    _ = connections.join_next(), if !connections.is_empty() => {}
                    (permit, accepted) = accepted => {
                        let Ok((stream, _)) = accepted else { continue };
                        let (handler, stopped) = (handler.clone(), stopped.clone());
                        connections.spawn_local(async move {
                            let _permit = permit;
                            serve_connection(stream, &*handler, stopped).await;
                        });
                    }
                    _ = terminate.recv() => break,
                    _ = interrupt.recv() => break,
                }
            }
            drop(listener);
            let _ = stop.send(true);
            let _ = timeout(limits::DRAIN, async {
                while connections.join_next().await.is_some() {}
            })
            .await;
        })
        .await;
    Ok(())
}

/// Listens on `[::]`, which includes IPv4, or on `0.0.0.0` without IPv6.
async fn listen(port: u16) -> Result<TcpListener, String> {
    match TcpListener::bind(("::", port)).await {
        Ok(listener) => Ok(listener),
        Err(_) => TcpListener::bind(("0.0.0.0", port))
            .await
            .map_err(|error| format!("cannot listen on port {port}: {error}")),
    }
}

async fn serve_connection(
    stream: TcpStream,
    handler: &impl Handler,
    mut stopped: watch::Receiver<bool>,
) {
    let Ok(local) = stream.local_addr() else {
        return;
    };
    let _ = stream.set_nodelay(true);
    let mut reader = Reader::new(stream);
    for number in 0..limits::REQUESTS_PER_CONNECTION {
        let closing = async {
            let _ = stopped.changed().await;
            if number == 0 {
                // Clients repeat a request only if an earlier one has used the connection.
                tokio::time::sleep(limits::FIRST_REQUEST).await;
            }
        };
        let request = tokio::select! {
            biased;
            request = timeout(limits::IDLE, reader.request()) => request,
            () = closing => return,
        };
        let (response, keep_alive) = match request {
            Err(_) | Ok(Ok(None)) => return,
            Ok(Ok(Some(request))) => {
                let keep_alive = request.keep_alive && !*stopped.borrow();
                (
                    handler.answer(request, local.ip().to_canonical()).await,
                    keep_alive,
                )
            }
            Ok(Err(message)) => (Response::text(400, format!("{message}\n")), false),
        };
        let sent = reader
            .stream()
            .write_all(&response.encode(keep_alive))
            .await;
        if sent.is_err() || !keep_alive {
            return;
        }
    }
}
