//! The relay's connections to other hosts.

use std::net::SocketAddr;

use tokio::io::AsyncWriteExt;
use tokio::net::{TcpSocket, TcpStream};

use super::machine::{LAN, hear, on_a_machine};
use crate::relay;

#[test]
fn a_connection_opens_only_if_its_destination_accepts_it() {
    on_a_machine(async |machine| {
        let _relay = relay::start(machine.run_dir()).unwrap();
        let connect = async |address: &str| -> Result<TcpStream, String> {
            let to: SocketAddr = address.parse().unwrap();
            let open = || match to {
                SocketAddr::V4(_) => Ok(TcpSocket::new_v4().unwrap()),
                SocketAddr::V6(_) => Ok(TcpSocket::new_v6().unwrap()),
            };
            let socket = relay::namespaces(machine.run_dir()).within(relay::INNER, open);
            let stream = socket.unwrap().connect(to).await;
            stream.map_err(|error| error.kind().to_string())
        };
        // The machine has no route to the last two.
        let hosts = ["192.168.50.2", "[fd50::2]", "192.168.51.2", "[fd51::2]"];
        for host in hosts {
            let refusal = connect(&format!("{host}:7000")).await.unwrap_err();
            assert_eq!(refusal, "connection refused", "{host}");
        }
        machine.serve(LAN, "lan", 7000);
        for host in &hosts[..2] {
            let mut stream = connect(&format!("{host}:7000")).await.unwrap();
            assert!(hear(&mut stream).await.starts_with("lan "), "{host}");
            stream.write_all(b"echo").await.unwrap();
            assert_eq!(hear(&mut stream).await, "echo");
        }
    });
}
