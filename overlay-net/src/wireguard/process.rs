//! WireGuard on a TUN device, in a process that outlives the engine.
//!
//! An engine may meet the process of an earlier release, so their protocol must not change. The process greets with an empty line,
//! or with the reason why it cannot start. Then it answers requests of WireGuard's configuration protocol. An empty one ends it.

use std::io::{self, BufRead, BufReader, Write};
use std::os::fd::{IntoRawFd, OwnedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

use boringtun::device::{DeviceConfig, DeviceHandle};
use data_encoding::HEXLOWER;

use super::Step;
use crate::limits::WIREGUARD_ANSWER;

/// The most threads that encrypt. They share a lock for each peer, so more do not help.
const THREADS: usize = 4;

/// Runs the device until an engine ends it. One must be waiting at `listener`.
pub fn serve(name: &str, listener: &UnixListener) -> io::Result<()> {
    let (device, inner) = UnixStream::pair()?;
    let config = DeviceConfig {
        n_threads: std::thread::available_parallelism()
            .map_or(1, usize::from)
            .min(THREADS),
        use_connected_socket: false,
        use_multi_queue: true,
        uapi_fd: inner.into_raw_fd(),
    };
    let _device = match DeviceHandle::new(name, config) {
        Ok(device) => device,
        Err(error) => return write!(listener.accept()?.0, "{error}\n\n"),
    };
    let mut device = Connection(BufReader::new(device));
    for engine in listener.incoming() {
        let (mut engine, mut answer) = (Connection(BufReader::new(engine?)), "\n".to_owned());
        while let Ok(request) = engine.exchange(&answer) {
            if request == "\n" {
                // The engine waits for the end of the connection, which must not come before the port is free.
                std::mem::forget(engine);
                return Ok(());
            }
            answer = device.exchange(&request)?;
        }
    }
    Ok(())
}

/// Starts the process in the calling thread's network namespace, and waits for its device.
pub(super) fn start(socket: &Path, name: &str) -> io::Result<()> {
    let (listener, stream) = (UnixListener::bind(socket)?, UnixStream::connect(socket)?);
    let mut command = Command::new("/proc/self/exe");
    command
        .arg0("orc")
        .args(["wireguard", name])
        .env_clear()
        .current_dir("/");
    let mut child = command
        .stdin(OwnedFd::from(listener))
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()?;
    // It has a copy of the listener, which would hide the end of the process.
    drop(command);
    std::thread::Builder::new().spawn(move || child.wait())?;
    Connection::greeted(stream).map(drop)
}

/// Ends the process if there is one, and waits for that.
pub(super) fn stop(socket: &Path) -> io::Result<()> {
    if let Some(mut connection) = Connection::open(socket)? {
        let _ = connection.exchange("\n");
    }
    match std::fs::remove_file(socket) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

pub(super) struct Connection(BufReader<UnixStream>);

impl Connection {
    /// Connects to the process, if there is one.
    pub(super) fn open(socket: &Path) -> io::Result<Option<Self>> {
        crate::helper::connect(socket, Self::greeted)
    }

    fn greeted(stream: UnixStream) -> io::Result<Self> {
        stream.set_read_timeout(Some(WIREGUARD_ANSWER))?;
        let mut connection = Self(BufReader::new(stream));
        match connection.exchange("")?.trim() {
            "" => Ok(connection),
            reason => Err(io::Error::other(reason)),
        }
    }

    /// Sends a text, and returns the lines up to the next empty one.
    fn exchange(&mut self, text: &str) -> io::Result<String> {
        self.0.get_mut().write_all(text.as_bytes())?;
        let mut lines = String::new();
        while lines != "\n" && !lines.ends_with("\n\n") {
            if self.0.read_line(&mut lines)? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(lines)
    }

    pub(super) fn apply(&mut self, step: &Step) -> io::Result<()> {
        let hex = |key: &[u8; 32]| HEXLOWER.encode(key);
        let settings = match step {
            Step::Start(key, port) => format!("private_key={}\nlisten_port={port}", hex(&key.0)),
            Step::RemoveAll => "replace_peers=true".to_owned(),
            Step::Remove(key) => format!("public_key={}\nremove=true", hex(&key.0)),
            Step::Add(key, peer) => format!(
                "public_key={}\nendpoint={}\nallowed_ip={}/32",
                hex(&key.0),
                peer.endpoint,
                peer.address
            ),
        };
        let answer = self.exchange(&format!("set=1\n{settings}\n\n"))?;
        match answer
            .trim()
            .strip_prefix("errno=")
            .and_then(|number| number.parse().ok())
        {
            Some(0) => Ok(()),
            number => Err(number.map_or(
                io::ErrorKind::InvalidData.into(),
                io::Error::from_raw_os_error,
            )),
        }
    }
}
