//! Tests single attempts against real sockets.

use tokio::io::AsyncReadExt;
use tokio::net::TcpListener;

use super::super::encode::tests::{batch_of, encoder_for};
use super::*;

fn transport(driver: &str, options: &[(&str, &str)]) -> (Transport, Encoder) {
    let (encoder, settings) = encoder_for(driver, options);
    (Transport::new(settings), encoder)
}

#[tokio::test]
async fn a_write_to_a_collector_that_has_gone_does_not_count_as_sent() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("tcp://{}", listener.local_addr().unwrap());
    let (mut transport, mut encoder) = transport("syslog", &[("syslog-address", &address)]);
    let mut batch = batch_of(&mut encoder, b"one");
    assert!(
        transport
            .send(&mut batch, &encoder, 0, Duration::ZERO)
            .await
            .is_ok()
    );
    let (mut accepted, _) = listener.accept().await.unwrap();
    assert!(accepted.read(&mut [0; 256]).await.unwrap() > 0);
    drop(accepted);
    assert!(
        transport
            .send(&mut batch, &encoder, 0, Duration::ZERO)
            .await
            .is_err()
    );
}

#[tokio::test]
async fn a_message_without_its_acknowledgment_is_counted() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let options = [
        ("fluentd-address", &*address),
        ("fluentd-request-ack", "true"),
    ];
    let (mut transport, mut encoder) = transport("fluentd", &options);
    let mut batch = Batch::default();
    let mut acks = Vec::new();
    for text in [b"one", b"two", b"six"] {
        let single = batch_of(&mut encoder, text);
        let id = encoder.stream_bytes(&single).1.unwrap();
        acks.push([&b"\x81\xa3ack\xb8"[..], &id].concat());
        batch.extend(single.messages);
    }
    acks.remove(1);
    let serving = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.read_u8().await.unwrap();
        stream.write_all(&acks.concat()).await.unwrap();
        stream
    };
    let (result, _stream) = tokio::join!(
        transport.send(&mut batch, &encoder, 0, Duration::ZERO),
        serving
    );
    assert!(matches!(result, Err(SendError::Rejected { lines: 1, .. })));
}

#[tokio::test]
async fn a_datagram_to_a_closed_port_stays_in_the_batch() {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let address = format!("udp://{}", socket.local_addr().unwrap());
    // A socket that is connected elsewhere refuses the datagram, and keeps other tests from taking the port.
    socket.connect(socket.local_addr().unwrap()).await.unwrap();
    let (mut transport, mut encoder) = transport("gelf", &[("gelf-address", &address)]);
    let mut batch = batch_of(&mut encoder, b"one");
    assert!(
        transport
            .send(&mut batch, &encoder, 0, Duration::ZERO)
            .await
            .is_err()
    );
    assert_eq!(batch.messages.len(), 1);
}
