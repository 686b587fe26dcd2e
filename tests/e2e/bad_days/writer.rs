//! A client of PostgreSQL that inserts rows in the background, and remembers the acknowledged ones.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::support::Machine;

const TIMEOUT: Duration = Duration::from_secs(2);

/// Writes until it is dropped.
pub(super) struct Writer {
    acknowledged: Arc<Mutex<Vec<u64>>>,
    _stop: Sender<()>,
}

impl Writer {
    /// Connects from a machine to the published port of the first node that answers.
    pub(super) fn start(machine: &Machine, nodes: u8) -> Self {
        let (acknowledged, (_stop, stopped)) = (Arc::<Mutex<Vec<u64>>>::default(), channel());
        let own = acknowledged.clone();
        let write = move || {
            let (mut connection, mut row) = (None, 0);
            while stopped.recv_timeout(Duration::from_millis(20)) == Err(RecvTimeoutError::Timeout)
            {
                row += 1;
                let node = (row % u64::from(nodes)) as u8;
                connection =
                    connection.or_else(|| connect(([10, 0, 0, 11 + node], 5432).into()).ok());
                let insert = format!("insert into rows values ({row})\0");
                connection.take_if(|stream| request(stream, b"Q", &insert).is_err());
                own.lock()
                    .expect("no panic")
                    .extend(connection.as_ref().map(|_| row));
            }
        };
        // Threads inherit the network namespace.
        machine.in_network(|| std::thread::spawn(write));
        Self {
            acknowledged,
            _stop,
        }
    }

    pub(super) fn acknowledged(&self) -> Vec<u64> {
        self.acknowledged.lock().expect("no panic").clone()
    }
}

fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let mut stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    request(&mut stream, b"", "\0\x03\0\0user\0postgres\0\0")?;
    Ok(stream)
}

/// Sends a message, and reads the answers until the server is ready for the next one.
fn request(stream: &mut TcpStream, kind: &[u8], body: &str) -> io::Result<()> {
    let length = (body.len() as u32 + 4).to_be_bytes();
    stream.write_all(&[kind, &length, body.as_bytes()].concat())?;
    loop {
        let mut head = [0; 5];
        stream.read_exact(&mut head)?;
        let [kind, length @ ..] = head;
        stream.read_exact(&mut vec![0; u32::from_be_bytes(length) as usize - 4])?;
        match kind {
            b'Z' => return Ok(()),
            b'E' => return Err(io::ErrorKind::Other.into()),
            _ => {}
        }
    }
}
