//! A registry on the loopback address of a machine, with one small image. It counts lookups of the
//! tag, and can fail on request. It has no tag `missing`.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::Machine;

/// A registry that serves until its machine is removed.
pub(crate) struct Registry {
    asked: Arc<AtomicUsize>,
    failures: Arc<AtomicUsize>,
    /// The images that the tag has pointed to, the current one last.
    releases: Arc<Mutex<Vec<Arc<Content>>>>,
    pause: Duration,
    /// The reference of the image.
    pub(crate) image: String,
}

/// The manifest, and the blobs by digest.
struct Content {
    manifest: String,
    digest: String,
    blobs: Vec<(String, Vec<u8>)>,
}

impl Registry {
    /// Serves an image with the file `/etc/hello` at the address, for the architecture of this
    /// host.
    pub(crate) fn new(machine: &Machine, address: &str) -> Self {
        Self::serve(
            machine,
            address,
            content(machine, "echo hello"),
            Duration::ZERO,
        )
    }

    /// Serves an image of 8 MB, with a pause before each megabyte.
    pub(crate) fn slow(machine: &Machine, address: &str, pause: Duration) -> Self {
        let content = content(machine, "head -c 8000000 /dev/zero");
        Self::serve(machine, address, content, pause)
    }

    fn serve(machine: &Machine, address: &str, content: Content, pause: Duration) -> Self {
        let registry = Self {
            asked: Arc::default(),
            failures: Arc::default(),
            releases: Arc::new(Mutex::new(vec![Arc::new(content)])),
            pause,
            image: format!("{address}/hello:1"),
        };
        registry.serve_on(machine, address);
        registry
    }

    /// Serves the same images on another machine.
    pub(crate) fn serve_on(&self, machine: &Machine, address: &str) {
        let (listener, pause) = (machine.listen(address), self.pause);
        let (asked, failures) = (self.asked.clone(), self.failures.clone());
        let releases = self.releases.clone();
        // The thread stops with the test process.
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let releases = releases.lock().expect("no panic").clone();
                // The client may close the connection at any time.
                let _ = answer(stream, &releases, pause, &asked, &failures);
            }
        });
    }

    /// Moves the tag to an image with this text in `/etc/hello`. The former one keeps its digest.
    pub(crate) fn push(&self, machine: &Machine, text: &str) {
        let content = Arc::new(content(machine, &format!("echo {text}")));
        self.releases.lock().expect("no panic").push(content);
    }

    /// Moves the tag to an image that lacks `/etc/hello`.
    pub(crate) fn push_without_file(&self, machine: &Machine) {
        let content = Arc::new(pack(machine, "rm -f image/etc/hello"));
        self.releases.lock().expect("no panic").push(content);
    }

    /// Returns a service that runs the image, which has no program of its own.
    pub(crate) fn service(&self) -> String {
        let (image, program) = (&self.image, super::program());
        format!(
            "image: '{image}', command: /bin/demo sleep, stop_grace_period: 0s, volumes: ['{program}:/bin/demo:ro']"
        )
    }

    /// Answers the next requests with an error that asks the client to retry.
    pub(crate) fn fails(&self, requests: usize) {
        self.failures.store(requests, Ordering::SeqCst);
    }

    /// Returns the number of lookups of the tag.
    pub(crate) fn asked(&self) -> usize {
        self.asked.load(Ordering::SeqCst)
    }
}

fn content(machine: &Machine, print_hello: &str) -> Content {
    pack(machine, &format!("{print_hello} > image/etc/hello"))
}

/// Makes an image of the directory `image/etc`, after a command has changed it.
fn pack(machine: &Machine, change: &str) -> Content {
    machine
        .shell(&format!(
            "mkdir -p image/etc && {change} && tar -C image -cf layer.tar etc"
        ))
        .ok();
    let read = |name: &str| std::fs::read(machine.work().join(name)).expect("it was just written");
    let digest = |name: &str| {
        let sum = machine.shell(&format!("sha256sum {name}"));
        format!("sha256:{}", sum.ok().split(' ').next().expect("a sum"))
    };
    let (layer, layer_digest) = (read("layer.tar"), digest("layer.tar"));
    let processor = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    let config = serde_json::json!({
        "architecture": processor, "os": "linux", "config": {"Cmd": ["/etc/hello"]},
        "rootfs": {"type": "layers", "diff_ids": [layer_digest]},
    });
    machine.file("config.json", &config.to_string());
    let (config, config_digest) = (read("config.json"), digest("config.json"));
    let manifest = serde_json::json!({
        "schemaVersion": 2,
        "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "config": {"mediaType": "application/vnd.oci.image.config.v1+json", "digest": config_digest, "size": config.len()},
        "layers": [{"mediaType": "application/vnd.oci.image.layer.v1.tar", "digest": layer_digest, "size": layer.len()}],
    });
    machine.file("manifest.json", &manifest.to_string());
    Content {
        manifest: manifest.to_string(),
        digest: digest("manifest.json"),
        blobs: vec![(config_digest, config), (layer_digest, layer)],
    }
}

/// Answers one request and closes the connection.
fn answer(
    mut stream: TcpStream,
    releases: &[Arc<Content>],
    pause: Duration,
    asked: &AtomicUsize,
    failures: &AtomicUsize,
) -> io::Result<()> {
    let mut request = Vec::new();
    let mut piece = [0; 1024];
    while !request.windows(4).any(|end| end == b"\r\n\r\n") {
        match stream.read(&mut piece)? {
            0 => return Ok(()),
            count => request.extend_from_slice(&piece[..count]),
        }
    }
    let request = String::from_utf8_lossy(&request).into_owned();
    if failures
        .try_update(Ordering::SeqCst, Ordering::SeqCst, |left| {
            left.checked_sub(1)
        })
        .is_ok()
    {
        return write!(
            stream,
            "HTTP/1.1 503 Busy\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
        );
    }
    let path = request.split(' ').nth(1).unwrap_or_default();
    if path.ends_with("/manifests/missing") {
        return write!(
            stream,
            "HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
        );
    }
    let by_digest = releases
        .iter()
        .find(|release| path.ends_with(&release.digest));
    let content = by_digest.or(releases.last()).expect("an image");
    let mut blobs = releases.iter().flat_map(|release| &release.blobs);
    let blob = blobs.find(|(digest, _)| path.ends_with(digest));
    let (kind, body): (&str, &[u8]) = match blob {
        Some((_, bytes)) => ("application/octet-stream", bytes),
        None if path.contains("/manifests/") => {
            asked.fetch_add(1, Ordering::SeqCst);
            (
                "application/vnd.oci.image.manifest.v1+json",
                content.manifest.as_bytes(),
            )
        }
        None => ("application/json", b"{}"),
    };
    let length = body.len();
    let digest = blob.map_or(&content.digest, |(digest, _)| digest);
    write!(
        stream,
        "HTTP/1.1 200 OK\r\nContent-Type: {kind}\r\nDocker-Content-Digest: {digest}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n"
    )?;
    if request.starts_with("HEAD ") {
        Ok(())
    } else {
        for part in body.chunks(1_000_000) {
            std::thread::sleep(pause);
            stream.write_all(part)?;
        }
        Ok(())
    }
}

/// Passes a connection on to a server. Answers a TLS handshake with an HTTP error, as a real plain HTTP registry does.
fn forward_plain_http(mut client: TcpStream, server: &str) -> io::Result<()> {
    const TLS_HANDSHAKE: u8 = 0x16;
    let mut first = [0];
    client.peek(&mut first)?;
    if first == [TLS_HANDSHAKE] {
        client.write_all(b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n")?;
        // Closing with unread data would reset the connection.
        return io::copy(&mut client, &mut io::sink()).map(drop);
    }
    let server = TcpStream::connect(server)?;
    std::thread::scope(|scope| {
        scope.spawn(|| {
            // Either side may close its connection at any time.
            let _ = io::copy(&mut &client, &mut &server);
            let _ = server.shutdown(Shutdown::Write);
        });
        let _ = io::copy(&mut &server, &mut &client);
        client.shutdown(Shutdown::Write)
    })
}

impl Machine {
    /// Makes this machine's registry at `address` available through a listener, which may be in another network namespace.
    pub(crate) fn expose_registry(&self, address: &'static str, listener: TcpListener) {
        let serve = move || {
            for client in listener.incoming().flatten() {
                std::thread::spawn(move || drop(forward_plain_http(client, address)));
            }
        };
        // Threads inherit the network namespace. This one stops with the test process.
        self.in_network(|| drop(std::thread::spawn(serve)));
    }

    /// Starts a real registry at 127.0.0.1:5000, which also accepts pushes.
    pub(crate) fn start_registry(&self) {
        self.install_packages(&["crane"]);
        let serve = "crane registry serve --address 127.0.0.1:5000 >registry.log 2>&1 & echo $! >registry.pid";
        self.shell(serve).ok();
        super::eventually("the registry answers", || {
            self.get("127.0.0.1:5000", "/v2/").is_ok()
        });
    }

    pub(crate) fn stop_registry(&self) {
        self.shell("kill $(cat registry.pid)").ok();
    }
}
