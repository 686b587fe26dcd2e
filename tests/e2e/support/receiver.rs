//! A server that collects notifications.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};

use serde_json::Value;

use super::eventually;

pub(crate) struct Receiver(Arc<Mutex<Vec<Value>>>);

impl Receiver {
    /// Serves until the test process exits. The first `refusals` requests get status 503. Test messages are dropped.
    pub(crate) fn new(listener: TcpListener, refusals: usize) -> Self {
        let messages = Arc::<Mutex<Vec<Value>>>::default();
        let own = messages.clone();
        std::thread::spawn(move || {
            for (index, stream) in listener.incoming().flatten().enumerate() {
                let mut stream = BufReader::new(stream);
                let head = stream
                    .by_ref()
                    .lines()
                    .map_while(Result::ok)
                    .take_while(|line| !line.is_empty());
                let length = head
                    .filter_map(|line| line.strip_prefix("content-length: ")?.parse().ok())
                    .last();
                let body = serde_json::from_reader(stream.by_ref().take(length.unwrap_or(0)));
                own.lock().expect("no panic").extend(
                    body.ok()
                        .filter(|body: &Value| index >= refusals && body["event"] != "test"),
                );
                let status = if index < refusals { 503 } else { 204 };
                let _ = write!(
                    stream.get_mut(),
                    "HTTP/1.1 {status} -\r\nContent-Length: 0\r\n\r\n"
                );
            }
        });
        Self(messages)
    }

    /// Returns all messages so far.
    pub(crate) fn all(&self) -> String {
        Value::from(self.0.lock().expect("no panic").clone()).to_string()
    }

    /// Waits for so many messages, checks that there are no others, and removes them. Each is `EVENT SUBJECT`. Returns their texts.
    pub(crate) fn gets(&self, expect: &[&str]) -> String {
        eventually(&format!("{expect:?} arrive"), || {
            self.0.lock().expect("no panic").len() >= expect.len()
        });
        let messages = std::mem::take(&mut *self.0.lock().expect("no panic"));
        let field =
            |message: &Value, name: &str| message[name].as_str().unwrap_or_default().to_owned();
        assert_eq!(
            Vec::from_iter(
                messages
                    .iter()
                    .map(|message| field(message, "event") + " " + &field(message, "subject"))
            ),
            expect,
            "{messages:?}"
        );
        messages
            .iter()
            .map(|message| field(message, "text"))
            .collect()
    }
}
