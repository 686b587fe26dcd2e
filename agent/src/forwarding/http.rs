//! Posts batches to Loki, directly or through an HTTP proxy.

use std::io;

use bytes::Bytes;
use cluster::compose_spec::log_forwarding::{Endpoint, HttpUrl, Loki};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1;
use hyper::{Request, StatusCode, header};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::transport::{Io, SendError};
use crate::limits::FORWARDING_RESPONSE_BYTES;

/// The characters of an error response that the engine's log shows.
const QUOTED_CHARACTERS: usize = 300;

pub(super) struct Connection {
    sender: http1::SendRequest<Full<Bytes>>,
    loki: Box<Loki>,
}

impl Connection {
    pub(super) async fn open(io: Box<dyn Io>, loki: &Loki) -> io::Result<Self> {
        let handshake = http1::handshake(TokioIo::new(io)).await;
        let (sender, connection) = handshake.map_err(io::Error::other)?;
        // It ends when the sender is dropped, and its errors also reach the request.
        host_ops::task::spawn(connection);
        let loki = Box::new(loki.clone());
        Ok(Self { sender, loki })
    }

    pub(super) async fn post(&mut self, body: Vec<u8>, lines: usize) -> Result<(), SendError> {
        let request = self.request(body).map_err(io::Error::other)?;
        self.sender.ready().await.map_err(io::Error::other)?;
        let response = self.sender.send_request(request).await;
        let response = response.map_err(|error| SendError::failed(&io::Error::other(error)))?;
        let (head, mut body) = response.into_parts();
        let mut text: Vec<u8> = Vec::new();
        while text.len() < FORWARDING_RESPONSE_BYTES
            && let Some(Ok(frame)) = body.frame().await
        {
            text.extend(frame.into_data().unwrap_or_default());
        }
        let status = format!("HTTP status {}", head.status);
        match head.status {
            code if code.is_success() => Ok(()),
            // Loki stores the valid lines of such a request.
            StatusCode::BAD_REQUEST | StatusCode::UNPROCESSABLE_ENTITY => {
                let text = String::from_utf8_lossy(&text).replace(char::is_control, " ");
                let detail = text.chars().take(QUOTED_CHARACTERS).collect();
                let reason = format!("rejected lines with {status}");
                Err(SendError::Rejected {
                    lines,
                    reason,
                    detail,
                })
            }
            // A proxy or a web application firewall in front of Loki may object to a single line.
            StatusCode::PAYLOAD_TOO_LARGE | StatusCode::FORBIDDEN => Err(SendError::Refused {
                reason: status,
                is_orderly: false,
            }),
            // Under a rate limit, a short notice may pass where lines do not.
            StatusCode::TOO_MANY_REQUESTS => Err(SendError::Unavailable(status)),
            _ => Err(SendError::Failed(status)),
        }
    }

    fn request(&self, body: Vec<u8>) -> hyper::http::Result<Request<Full<Bytes>>> {
        let url = &self.loki.url;
        // With TLS, the proxy only sees the tunnel.
        let proxy = self.loki.proxy.as_ref().filter(|_| !url.is_https);
        let target = match proxy {
            Some(_) => format!("http://{}{}", url.authority, url.path),
            None => url.path.clone(),
        };
        let mut request = Request::post(target)
            .header(header::HOST, &url.authority)
            .header(header::USER_AGENT, "orc")
            .header(header::CONTENT_TYPE, "application/x-protobuf");
        let optional = [
            ("Authorization", authorization(url)),
            ("Proxy-Authorization", proxy.and_then(authorization)),
            ("X-Scope-OrgID", self.loki.tenant.clone()),
        ];
        for (name, value) in optional {
            if let Some(value) = value {
                request = request.header(name, value);
            }
        }
        request.body(Full::new(Bytes::from(body)))
    }
}

fn authorization(url: &HttpUrl) -> Option<String> {
    Some(format!("Basic {}", api::hex::base64(url.login.as_ref()?)))
}

/// Asks the proxy at the other end of `socket` to connect it to `target`.
pub(super) async fn open_tunnel(
    socket: &mut TcpStream,
    proxy: &HttpUrl,
    target: &Endpoint,
) -> io::Result<()> {
    let login = authorization(proxy).map(|value| format!("Proxy-Authorization: {value}\r\n"));
    let login = login.unwrap_or_default();
    let request = format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n{login}\r\n");
    socket.write_all(request.as_bytes()).await?;
    // Nothing follows the response, because a TLS server waits for its client.
    let mut response = Vec::new();
    while !response.ends_with(b"\r\n\r\n") && response.len() < FORWARDING_RESPONSE_BYTES {
        if socket.read_buf(&mut response).await? == 0 {
            break;
        }
    }
    let response = String::from_utf8_lossy(&response);
    let status = response
        .split(' ')
        .nth(1)
        .and_then(|code| code.parse::<u16>().ok());
    match status {
        Some(200..=299) => Ok(()),
        Some(code) => Err(io::Error::other(format!(
            "the proxy answered with HTTP status {code}"
        ))),
        None => Err(io::Error::other("the proxy did not send an HTTP response")),
    }
}
