//! A small registry on 127.0.0.1 that can simulate failures.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex};

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use serde_json::{Value, json};

use super::*;

/// The CA that signed the certificate of [`Server::with_tls`]. Its key was deleted, so that it cannot sign others.
pub(super) const CA: &[u8] = include_bytes!("tls/ca.crt");

/// The content of the registry.
#[derive(Default)]
pub(super) struct Content {
    blobs: BTreeMap<String, Vec<u8>>,
    manifests: BTreeMap<String, Vec<u8>>,
    /// Blobs that are being uploaded, by their number.
    uploads: Vec<Vec<u8>>,
    /// Number of bytes after which the first upload's connection breaks.
    pub(super) breaks_at: Option<usize>,
}

impl Content {
    /// Returns the manifest with a tag.
    pub(super) fn manifest_of(&self, tag: &str) -> Value {
        serde_json::from_slice(&self.manifests[tag]).unwrap()
    }

    /// Receives a part of an image.
    fn receive(&mut self, request: &Request, body: &[u8]) -> Response {
        let (path, digest) = request
            .path
            .split_once("?digest=")
            .unwrap_or((&request.path, ""));
        let last = path.rsplit('/').next().unwrap_or_default();
        if path.contains("/manifests/") {
            let manifest = serde_json::from_slice(body).unwrap();
            self.manifest(last, &manifest);
            self.manifests.insert(last.to_owned(), body.to_vec());
            return Response::status(201);
        }
        if request.method == "POST" {
            self.uploads.push(Vec::new());
        }
        let number = last.parse().unwrap_or(self.uploads.len() - 1);
        self.uploads[number].extend_from_slice(body);
        if request.method == "PUT" {
            let stored = self.blob(&self.uploads[number].clone()).to_string();
            let is_expected = stored == digest.replace("%3A", ":");
            return Response::status(if is_expected { 201 } else { 400 });
        }
        let status = if request.method == "GET" { 204 } else { 202 };
        let last = self.uploads[number].len().saturating_sub(1);
        Response::status(status)
            .header("location", format!("/v2/app/blobs/uploads/{number}"))
            .header("range", format!("0-{last}"))
    }

    pub(super) fn blob(&mut self, content: &[u8]) -> Digest {
        let digest = Digest::of(content);
        self.blobs.insert(digest.to_string(), content.to_vec());
        digest
    }

    /// Stores different content under a digest.
    pub(super) fn corrupt(&mut self, digest: &Digest, content: &[u8]) {
        self.blobs.insert(digest.to_string(), content.to_vec());
    }

    pub(super) fn manifest(&mut self, tag: &str, manifest: &Value) -> Digest {
        let text = manifest.to_string().into_bytes();
        let digest = Digest::of(&text);
        self.manifests.insert(digest.to_string(), text.clone());
        self.manifests.insert(tag.to_owned(), text);
        digest
    }

    /// Adds an image. Each layer has its uncompressed archive, and the blob that is sent.
    pub(super) fn image(&mut self, tag: &str, layers: &[(&[u8], &[u8])]) -> Digest {
        let plain: Vec<&[u8]> = layers.iter().map(|(plain, _)| *plain).collect();
        let config = config(&plain);
        let add_blob = |content: &mut Content, bytes: &[u8]| json!({"mediaType": "x", "digest": content.blob(bytes), "size": bytes.len()});
        let layers: Vec<Value> = layers
            .iter()
            .map(|(_, blob)| add_blob(self, blob))
            .collect();
        let config = add_blob(self, &config);
        self.manifest(
            tag,
            &json!({"schemaVersion": 2, "config": config, "layers": layers}),
        )
    }
}

pub(super) struct Request {
    pub(super) method: String,
    pub(super) path: String,
    pub(super) headers: BTreeMap<String, String>,
    /// Number of earlier requests for this path.
    pub(super) previous: usize,
}

#[derive(Default)]
pub(super) struct Response {
    status: u16,
    headers: Vec<(String, String)>,
    body: Vec<u8>,
    /// Number of bytes after which the connection is closed, although the header announces all of them.
    truncate_at: Option<usize>,
}

impl Response {
    pub(super) fn status(status: u16) -> Response {
        Response {
            status,
            ..Response::default()
        }
    }

    pub(super) fn header(mut self, name: &str, value: impl Into<String>) -> Response {
        self.headers.push((name.to_owned(), value.into()));
        self
    }

    pub(super) fn body(mut self, body: impl Into<Vec<u8>>) -> Response {
        self.body = body.into();
        self
    }

    pub(super) fn truncate_at(mut self, bytes: usize) -> Response {
        self.truncate_at = Some(bytes);
        self
    }
}

/// Changes the response to a request.
type Fault = dyn Fn(&Request, Response) -> Response + Send + Sync;

pub(super) struct Server {
    address: SocketAddr,
    log: Arc<Mutex<Vec<String>>>,
    pub(super) content: Arc<Mutex<Content>>,
}

impl Server {
    /// Starts a server on an unused port. Its thread runs until the test's process exits.
    pub(super) fn start(
        content: Content,
        fault: impl Fn(&Request, Response) -> Response + Send + Sync + 'static,
    ) -> Server {
        Server::listen(content, fault, None)
    }

    /// Starts a server that uses TLS. Its certificate is valid for 127.0.0.1, and signed by [`CA`].
    pub(super) fn with_tls(
        content: Content,
        fault: impl Fn(&Request, Response) -> Response + Send + Sync + 'static,
    ) -> Server {
        Server::secure(content, fault, WebPkiClientVerifier::no_client_auth())
    }

    /// Starts a server with TLS that accepts only clients with `tls/client.cert`.
    pub(super) fn for_known_clients(content: Content) -> Server {
        let mut roots = rustls::RootCertStore::empty();
        let ca = CertificateDer::from_pem_slice(include_bytes!("tls/clients.crt"));
        roots.add(ca.unwrap()).unwrap();
        let provider = outbound::provider();
        let clients = WebPkiClientVerifier::builder_with_provider(roots.into(), provider);
        Server::secure(content, |_, response| response, clients.build().unwrap())
    }

    fn secure(
        content: Content,
        fault: impl Fn(&Request, Response) -> Response + Send + Sync + 'static,
        clients: Arc<dyn ClientCertVerifier>,
    ) -> Server {
        let chain: Vec<_> = CertificateDer::pem_slice_iter(include_bytes!("tls/server.crt"))
            .map(|certificate| certificate.unwrap())
            .collect();
        let key = PrivateKeyDer::from_pem_slice(include_bytes!("tls/server.key")).unwrap();
        let provider = outbound::provider();
        let config = rustls::ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_client_cert_verifier(clients)
            .with_single_cert(chain, key)
            .unwrap();
        Server::listen(content, fault, Some(Arc::new(config)))
    }

    fn listen(
        content: Content,
        fault: impl Fn(&Request, Response) -> Response + Send + Sync + 'static,
        tls: Option<Arc<rustls::ServerConfig>>,
    ) -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = Server {
            address: listener.local_addr().unwrap(),
            log: Arc::default(),
            content: Arc::new(Mutex::new(content)),
        };
        let (log, content, fault): (_, _, Arc<Fault>) =
            (server.log.clone(), server.content.clone(), Arc::new(fault));
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let (log, content, fault, tls) =
                    (log.clone(), content.clone(), fault.clone(), tls.clone());
                std::thread::spawn(move || match tls {
                    None => serve(&stream, &log, &content, &*fault),
                    Some(config) => {
                        let session = rustls::ServerConnection::new(config).unwrap();
                        serve(
                            rustls::StreamOwned::new(session, stream),
                            &log,
                            &content,
                            &*fault,
                        )
                    }
                });
            }
        });
        server
    }

    pub(super) fn without_faults(content: Content) -> Server {
        Server::start(content, |_, response| response)
    }

    pub(super) fn reference(&self, name: &str) -> String {
        format!("{}/{name}", self.address)
    }

    pub(super) fn requests(&self, part: &str) -> Vec<String> {
        self.log
            .lock()
            .unwrap()
            .iter()
            .filter(|line| line.contains(part))
            .cloned()
            .collect()
    }
}

fn serve(
    mut stream: impl Read + Write,
    log: &Mutex<Vec<String>>,
    content: &Mutex<Content>,
    fault: &Fault,
) -> Option<()> {
    let mut reader = BufReader::new(&mut stream);
    // Like a real registry, it answers a TLS handshake with an HTTP error.
    if !reader.fill_buf().ok()?.first()?.is_ascii_uppercase() {
        return stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").ok();
    }
    let mut lines = reader.by_ref().lines().map_while(Result::ok);
    let request_line = lines.next()?;
    let mut words = request_line.split(' ').map(str::to_owned);
    let (method, path) = (words.next()?, words.next()?);
    let headers: BTreeMap<String, String> = lines
        .take_while(|line| !line.is_empty())
        .filter_map(|line| {
            line.split_once(": ")
                .map(|(name, value)| (name.to_lowercase(), value.to_owned()))
        })
        .collect();
    let range = headers.get("range").cloned().unwrap_or_default();
    let line = format!("{method} {path}");
    let previous = {
        let mut log = log.lock().unwrap();
        let previous = log.iter().filter(|known| known.starts_with(&line)).count();
        log.push(format!("{line} {range}"));
        previous
    };
    let request = Request {
        method,
        path,
        headers,
        previous,
    };
    let length = request.headers.get("content-length");
    let length = length.map_or(0, |length| length.parse().unwrap());
    let breaks_at = match request.method.as_str() {
        "PATCH" => content.lock().unwrap().breaks_at.take(),
        _ => None,
    };
    let mut body = vec![0; breaks_at.unwrap_or(length)];
    reader.read_exact(&mut body).ok()?;
    let is_upload = request.path.contains("/uploads/") || request.method == "PUT";
    let response = match &mut *content.lock().unwrap() {
        content if is_upload => content.receive(&request, &body),
        content => default_response(&request, content),
    };
    if breaks_at.is_some() {
        return None;
    }
    let response = fault(&request, response);
    send(stream, &request, response)
}

fn default_response(request: &Request, content: &Content) -> Response {
    let last = request.path.rsplit('/').next().unwrap_or_default();
    let not_found = || {
        let text = r#"{"errors": [{"code": "MANIFEST_UNKNOWN", "message": "manifest unknown"}]}"#;
        Response::status(404).body(text)
    };
    if request.path == "/v2/" {
        return Response::status(200);
    }
    let found = if request.path.contains("/manifests/") {
        content.manifests.get(last)
    } else {
        content.blobs.get(last)
    };
    let Some(body) = found else {
        return not_found();
    };
    match request.headers.get("range").and_then(|range| {
        range
            .strip_prefix("bytes=")?
            .strip_suffix('-')?
            .parse()
            .ok()
    }) {
        Some(start) if start < body.len() => Response::status(206).body(&body[start..]),
        Some(_) => Response::status(416),
        None => Response::status(200)
            .header("docker-content-digest", Digest::of(body).to_string())
            .body(body.as_slice()),
    }
}

fn send(mut stream: impl Write, request: &Request, response: Response) -> Option<()> {
    let mut head = format!(
        "HTTP/1.1 {} x\r\nconnection: close\r\ncontent-length: {}\r\n",
        response.status,
        response.body.len()
    );
    for (name, value) in &response.headers {
        head.push_str(&format!("{name}: {value}\r\n"));
    }
    stream.write_all(format!("{head}\r\n").as_bytes()).ok()?;
    if request.method != "HEAD" {
        let blob = response
            .truncate_at
            .unwrap_or(response.body.len())
            .min(response.body.len());
        stream.write_all(&response.body[..blob]).ok()?;
    }
    stream.flush().ok()
}
