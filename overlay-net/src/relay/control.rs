//! The engine's side of the relay: it starts the relay, and tells it which ports to publish.

use std::io::{self, BufRead, BufReader, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use tokio::io::AsyncReadExt;

use crate::balance::{self, balancer::conflict, port_owner::Listeners};
use crate::host::Host;
use crate::limits::{RELAY_ANSWER, RELAY_RETRY};
use crate::spec::{BalancerSpec, Conflict, PortForward};
use crate::worker::Worker;
use crate::{Error, Result};

/// A connection to the relay, which does not exit while one is open.
#[derive(Debug)]
pub struct Connection {
    stream: BufReader<UnixStream>,
    pub pid: u32,
}

impl Connection {
    /// Connects to the relay of the engine with this run directory, if one is running.
    pub fn open(run_dir: &Path) -> io::Result<Option<Self>> {
        crate::helper::connect(&super::socket_path(run_dir), Self::greeted)
    }

    /// Starts the relay unless it is running. The calling thread must be in the host's network namespace.
    async fn open_or_start(run_dir: &Path) -> Result<Self> {
        let run_dir = run_dir.to_owned();
        let connect = move || {
            if let Some(connection) = Self::open(&run_dir)? {
                return Ok(connection);
            }
            let path = super::socket_path(&run_dir);
            let _ = std::fs::remove_file(&path);
            let listener = UnixListener::bind(&path)?;
            let stream = UnixStream::connect(&path)?;
            let mut relay = tokio::process::Command::new("/proc/self/exe");
            relay
                .arg0("orc")
                .arg("relay")
                .arg(&run_dir)
                .env_clear()
                .current_dir("/");
            relay
                .stdin(OwnedFd::from(listener))
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn()?;
            // It has a copy of the listener, which would hide the end of the relay.
            drop(relay);
            Self::greeted(stream)
        };
        let connection = tokio::task::spawn_blocking(connect)
            .await
            .map_err(|_| Error::Closed)?;
        connection.map_err(|source| Error::system("start the relay to the host's network", source))
    }

    fn greeted(stream: UnixStream) -> io::Result<Self> {
        stream.set_read_timeout(Some(RELAY_ANSWER))?;
        let mut connection = Self {
            stream: BufReader::new(stream),
            pid: 0,
        };
        let greeting = connection.read_line()?;
        connection.pid = greeting.parse().map_err(|_| io::Error::other(greeting))?;
        Ok(connection)
    }

    fn read_line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        self.stream.read_line(&mut line)?;
        line.pop()
            .filter(|last| *last == '\n')
            .ok_or(io::ErrorKind::UnexpectedEof)?;
        Ok(line)
    }

    /// Waits until the relay has exited.
    async fn closed(self) -> io::Result<()> {
        let stream = self.stream.into_inner();
        stream.set_nonblocking(true)?;
        tokio::net::UnixStream::from_std(stream)?
            .read(&mut [0])
            .await
            .map(drop)
    }
}

/// The relay of a [`Host`].
#[derive(Debug)]
pub(crate) struct Uplink {
    connection: Connection,
    /// The last request, and the inner ports that it got.
    known: Option<(String, Vec<i32>)>,
}

impl Uplink {
    pub(crate) async fn open(run_dir: &Path) -> Result<Self> {
        let connection = Connection::open_or_start(run_dir).await?;
        Ok(Self {
            connection,
            known: None,
        })
    }

    /// Publishes ports on the host. Returns what the inner namespace must publish for them, and those that failed.
    pub(crate) fn publish(
        &mut self,
        wanted: &[PortForward],
    ) -> Result<(Vec<PortForward>, Vec<Conflict>)> {
        let word = |port: &PortForward| {
            let ip = port.host_ip.map_or("*".to_owned(), |ip| ip.to_string());
            let family = if port.backends.iter().any(|ip| ip.is_ipv6()) {
                6
            } else {
                4
            };
            format!("{},{ip},{},{family} ", port.protocol, port.host_port)
        };
        let request = String::from_iter(wanted.iter().map(word)) + "\n";
        let answers = match self.known.take() {
            Some((known, answers)) if known == request && answers.iter().all(|port| *port > 0) => {
                answers
            }
            _ => {
                let sent = self
                    .connection
                    .stream
                    .get_mut()
                    .write_all(request.as_bytes());
                let line = sent.and_then(|()| self.connection.read_line());
                let line = line.map_err(|source| Error::system("reach the relay", source))?;
                Vec::from_iter(line.split(' ').filter_map(|word| word.parse().ok()))
            }
        };
        let (mut inner, mut conflicts, double) =
            (Vec::new(), Vec::new(), balance::duplicates(wanted));
        let listeners = Listeners::of_host();
        for (index, (port, answer)) in wanted.iter().zip(&answers).enumerate() {
            match u16::try_from(*answer) {
                _ if double.contains(&index) => {
                    conflicts.push(conflict(port, None, "it is published twice".to_owned()))
                }
                Ok(host_port) => inner.push(PortForward {
                    host_ip: None,
                    host_port,
                    ..port.clone()
                }),
                Err(_) => {
                    let owner = listeners.owner(port.protocol, port.host_ip, port.host_port);
                    let reason = match (-answer, port.host_port) {
                        (libc::EACCES, number @ ..1024) => format!(
                            "only root may publish it; to allow it, run `sudo sh -c 'sysctl net.ipv4.ip_unprivileged_port_start={number} >>/etc/sysctl.d/90-orc.conf'`"
                        ),
                        (code, _) => io::Error::from_raw_os_error(code).to_string(),
                    };
                    conflicts.push(conflict(port, owner, reason));
                }
            }
        }
        self.known = Some((request, answers));
        Ok((inner, conflicts))
    }

    /// Replaces the relay whenever it is killed.
    pub(crate) async fn supervise(run_dir: PathBuf, worker: Worker) {
        loop {
            if let Ok(connection) = Connection::open_or_start(&run_dir).await {
                let pid = connection.pid;
                if worker
                    .run(move |host| Ok(host.relay_pid() != Some(pid)))
                    .await
                    .unwrap_or(false)
                    && let Ok(uplink) = Self::open(&run_dir).await
                {
                    tracing::warn!("the relay has exited; started another");
                    worker.post(move |host| host.replace_uplink(uplink));
                }
                let _ = connection.closed().await;
            }
            // A relay that exits at once must not keep a processor busy.
            tokio::time::sleep(RELAY_RETRY).await;
        }
    }
}

impl Host {
    pub(crate) fn relay_pid(&self) -> Option<u32> {
        self.uplink
            .as_ref()
            .map(|(uplink, _)| uplink.connection.pid)
    }

    /// Returns the balancer for the inner namespace and the conflicts on the host, if there is a relay.
    pub(crate) fn relay_ports(
        &mut self,
        wanted: &BalancerSpec,
    ) -> Result<(Option<BalancerSpec>, Vec<Conflict>)> {
        let Some((uplink, last)) = &mut self.uplink else {
            return Ok(Default::default());
        };
        *last = Some(wanted.clone());
        let (published, conflicts) = uplink.publish(&wanted.published)?;
        Ok((
            Some(BalancerSpec {
                published,
                ..wanted.clone()
            }),
            conflicts,
        ))
    }

    fn replace_uplink(&mut self, uplink: Uplink) -> Result<()> {
        match self.uplink.replace((uplink, None)) {
            Some((_, Some(last))) => {
                let (_, stale) = self.set_balancer(&last)?;
                self.forget_flows(&stale)
            }
            _ => Ok(()),
        }
    }
}
