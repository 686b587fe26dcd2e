//! Makes any call of `api/proto` over SSH, as a client would that is not `orc`.

use std::io::Read;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Child;

use client::remote::Greeting;
use futures_util::FutureExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::transport::Channel;

use crate::support::Machine;

/// A call as its proto file declares it.
#[derive(Clone)]
pub(super) struct Rpc {
    /// `Service/Method`.
    pub(super) name: String,
    path: String,
    request_type: String,
    /// The file, without comments.
    proto: String,
}

impl Rpc {
    /// Returns the calls of all proto files.
    pub(super) fn all() -> Vec<Self> {
        let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../api/proto");
        let mut all = Vec::new();
        for file in std::fs::read_dir(directory).expect("the proto files") {
            let text = std::fs::read_to_string(file.expect("a file").path()).expect("its text");
            let proto = Vec::from_iter(text.lines().filter_map(|line| line.split("//").next()));
            let proto = proto.join("\n");
            let mut words = words(&proto).filter(|word| *word != "stream");
            let (mut package, mut service) = ("", "");
            while let Some(word) = words.next() {
                let mut next = || words.next().expect("a name");
                match word {
                    "package" => package = next(),
                    // A field can have this name, too.
                    "service" => {
                        service = Some(next())
                            .filter(|name| name.starts_with(char::is_uppercase))
                            .unwrap_or(service)
                    }
                    "rpc" => {
                        let name = format!("{service}/{}", next());
                        all.push(Self {
                            path: format!("/{package}.{name}"),
                            name,
                            request_type: next().to_owned(),
                            proto: proto.clone(),
                        });
                    }
                    _ => {}
                }
            }
        }
        all
    }

    /// Encodes one field of the request. The dots in `path` lead into nested messages.
    pub(super) fn field(&self, path: &str, value: &str) -> Vec<u8> {
        self.field_of(&self.request_type, path, value)
    }

    fn field_of(&self, message: &str, path: &str, value: &str) -> Vec<u8> {
        let (name, inner) = path.split_once('.').unwrap_or((path, ""));
        let start = self.proto.find(&format!("message {message} {{"));
        let words = Vec::from_iter(words(&self.proto[start.expect(message)..]));
        let found = words.windows(3).find_map(|words| {
            let number = words[2].parse::<usize>().ok();
            number.filter(|_| words[1] == name).zip(Some(words[0]))
        });
        match found.expect(path) {
            (number, "bool" | "uint32" | "uint64") => {
                [varint(number << 3), varint(value.parse().expect(value))].concat()
            }
            (number, "string" | "bytes") => delimited(number, value.as_bytes()),
            // An entry of a map, which has only its key.
            (number, kind) if kind.ends_with('>') => {
                delimited(number, &delimited(1, value.as_bytes()))
            }
            (number, kind) => delimited(number, &self.field_of(kind, inner, value)),
        }
    }
}

fn words(proto: &str) -> impl Iterator<Item = &str> {
    let words = proto.split(|c: char| c.is_whitespace() || "(){};=".contains(c));
    words.filter(|word| !word.is_empty())
}

fn varint(number: usize) -> Vec<u8> {
    match number {
        0..128 => vec![number as u8],
        _ => [vec![number as u8 | 128], varint(number >> 7)].concat(),
    }
}

fn delimited(number: usize, bytes: &[u8]) -> Vec<u8> {
    [varint(number << 3 | 2), varint(bytes.len()), bytes.to_vec()].concat()
}

/// A connection to an engine through `ssh`.
pub(super) struct Connection {
    ssh: Child,
    channel: Channel,
}

impl Connection {
    pub(super) fn open(laptop: &Machine, host: &str) -> Self {
        let script = format!("exec ~/as-user ssh git@{host} orc engine connect");
        Self::through(laptop, &script)
    }

    /// Connects through a script that runs `orc engine connect`.
    pub(super) fn through(machine: &Machine, script: &str) -> Self {
        let (mut near, far) = UnixStream::pair().expect("a socket");
        let ssh = (machine.command("sh".as_ref()).args(["-c", script]))
            .stdin(OwnedFd::from(far.try_clone().expect("a second handle")))
            .stdout(OwnedFd::from(far))
            .spawn()
            .expect("ssh starts");
        let mut greeting = String::new();
        while !(greeting.contains(Greeting::MARK) && greeting.ends_with('\n')) {
            let mut byte = [0];
            near.read_exact(&mut byte).expect("a greeting");
            greeting.push(byte[0].into());
        }
        near.set_nonblocking(true).expect("a socket");
        let near = tokio::net::UnixStream::from_std(near).expect("a runtime");
        let lost = || async { Err(std::io::ErrorKind::ConnectionReset.into()) };
        let channel = client::api::unix::connect_over(near, lost);
        Self { ssh, channel }
    }

    /// Sends one message, and returns up to `count` messages of the response as text.
    pub(super) async fn call(
        &self,
        rpc: &Rpc,
        message: Vec<u8>,
        count: usize,
    ) -> Result<String, Status> {
        let mut client = tonic::client::Grpc::new(self.channel.clone());
        client.ready().await.expect("a connection");
        let request = tonic::Request::new(tokio_stream::once(message));
        let path = rpc.path.parse().expect("a path");
        let mut messages = client
            .streaming(request, path, Unchanged)
            .await?
            .into_inner();
        let mut text = String::new();
        for _ in 0..count {
            let Some(message) = messages.message().await? else {
                break;
            };
            text += &String::from_utf8_lossy(&message);
        }
        Ok(text)
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        // `ssh` itself ends with its standard input.
        let _ = self.ssh.kill();
        let _ = self.ssh.wait();
    }
}

/// A codec for messages that are already encoded.
struct Unchanged;

impl Codec for Unchanged {
    type Encode = Vec<u8>;
    type Decode = Vec<u8>;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Unchanged {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, message: Vec<u8>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        let mut rest = message.as_slice();
        while !rest.is_empty() {
            AsyncReadExt::read_buf(&mut rest, buffer)
                .now_or_never()
                .expect("memory is ready")?;
        }
        Ok(())
    }
}

impl Decoder for Unchanged {
    type Item = Vec<u8>;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Vec<u8>>, Status> {
        let mut message = Vec::new();
        message
            .write_all_buf(buffer)
            .now_or_never()
            .expect("memory is ready")?;
        Ok(Some(message))
    }
}
