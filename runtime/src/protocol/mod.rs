//! The messages between engine and shim on `ctl.sock`.
//!
//! A connection carries one request and its replies. Each message consists of the protocol version (one byte), its
//! length (four bytes, big-endian) and JSON. File descriptors come with the request's first byte. A newer engine may
//! talk to an old shim, so both sides check the version first.

pub(crate) mod socket;

use std::io;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::config::{ExecConfig, TtySize};
use crate::limits;

/// Must be increased when a message changes its meaning, but not for new fields and requests.
pub(crate) const VERSION: u8 = 1;
/// Length of the version and the length field.
pub(crate) const HEADER_BYTES: usize = 5;
/// Maximum number of descriptors in a request: standard input, output and error.
pub(crate) const MAX_FDS: usize = 3;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Runs a command. Has three descriptors: input, output, error. Replies: `Started` and later `Exited`, or `Failed`.
    /// Closing the connection kills the command.
    Exec(ExecConfig),
    /// Sends a signal to the main process. Replies: `Done` or `Failed`.
    Signal { signal: i32 },
    /// Changes the size of the container's terminal. Replies: `Done` or `Failed`.
    Resize(TtySize),
    /// Asks for the listener of [`crate::ContainerConfig::api_sockets`]. Has one descriptor, a socket to send it through.
    /// Replies: `Done` or `Failed`.
    ApiSocket,
    /// Stops all processes until the connection closes, or at most for this time. Replies: `Done` or `Failed`, and `Failed`
    /// when the time is over.
    Freeze { ms: u64 },
    /// Connects to the container's streams. Has descriptors for output and error, and with `stdin` a third one to
    /// read input from. Replies: `Done` or `Failed`. The shim closes the connection when the container exits.
    Attach {
        stdin: bool,
        /// The client gets all output: the container waits if the client does not read.
        #[serde(default)]
        lossless: bool,
        /// The new size of the container's terminal.
        #[serde(default)]
        size: Option<TtySize>,
        /// The container's input stays open when that of the client ends.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        keeps_stdin: bool,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Reply {
    Done,
    Started {
        pid: u32,
    },
    Exited {
        code: i32,
    },
    /// `code` is 126 or 127 if a command could not be executed.
    Failed {
        reason: String,
        code: Option<i32>,
    },
}

/// Encodes a message, including its header.
pub(crate) fn encode<T: Serialize>(message: &T) -> io::Result<Vec<u8>> {
    let json = serde_json::to_vec(message)?;
    let length = u32::try_from(json.len())
        .ok()
        .filter(|_| json.len() <= limits::MESSAGE_BYTES);
    let length = length.ok_or_else(|| too_long(json.len()))?;
    let mut bytes = vec![VERSION];
    bytes.extend(length.to_be_bytes());
    bytes.extend(json);
    Ok(bytes)
}

fn too_long(length: usize) -> io::Error {
    let limit = limits::MESSAGE_BYTES;
    io::Error::other(format!(
        "a message of {length} bytes is too long; the limit is {limit}"
    ))
}

/// Decodes the first message in `bytes`, and returns it with its length. Returns `None` if it is incomplete.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<Option<(T, usize)>> {
    let Some((&[version, a, b, c, d], rest)) = bytes.split_first_chunk::<HEADER_BYTES>() else {
        return Ok(None);
    };
    if version != VERSION {
        return Err(io::Error::other(format!(
            "unsupported protocol version {version}; expected {VERSION}"
        )));
    }
    let length = u32::from_be_bytes([a, b, c, d]) as usize;
    if length > limits::MESSAGE_BYTES {
        return Err(too_long(length));
    }
    match rest.get(..length) {
        Some(json) => Ok(Some((serde_json::from_slice(json)?, HEADER_BYTES + length))),
        None => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_decoded_from_any_chunks() {
        let request = Request::Exec(ExecConfig {
            args: vec!["ls".into()],
            ..Default::default()
        });
        let bytes = encode(&request).unwrap();
        for cut in 0..bytes.len() {
            assert!(
                decode::<Request>(&bytes[..cut]).unwrap().is_none(),
                "cut at {cut}"
            );
        }
        let mut two = bytes.clone();
        two.extend(&bytes);
        assert_eq!(
            decode::<Request>(&two).unwrap(),
            Some((request, bytes.len()))
        );
    }

    #[test]
    fn messages_of_earlier_releases_keep_their_form() {
        let lines = concat!(
            include_str!("../../../tests/upgrade/samples/256e6b9/shim.jsonl"),
            include_str!("../../../tests/upgrade/samples/b5db2ec/shim.jsonl"),
            include_str!("../../../tests/upgrade/samples/e4f198d2/shim.jsonl"),
            include_str!("../../../tests/upgrade/samples/36a7d4e3/shim.jsonl"),
            include_str!("../../../tests/upgrade/samples/37182a89/shim.jsonl"),
            include_str!("../../../tests/upgrade/samples/be4bcbc1/shim.jsonl"),
        );
        assert!(lines.lines().count() >= 8);
        for line in lines.lines() {
            let request = serde_json::from_str::<Request>(line).map(|message| encode(&message));
            let bytes =
                request.or(serde_json::from_str::<Reply>(line).map(|message| encode(&message)));
            let bytes = bytes.unwrap().unwrap();
            let advice = "shims of earlier releases still run, see tests/upgrade/README.md";
            assert_eq!(
                (bytes[0], &*String::from_utf8_lossy(&bytes[HEADER_BYTES..])),
                (1, line),
                "{advice}"
            );
        }
    }

    #[test]
    fn invalid_headers_are_rejected_before_allocating() {
        let check = |bytes: &[u8], expect: &str| {
            let error = decode::<Request>(bytes).unwrap_err().to_string();
            assert!(error.contains(expect), "{error}");
        };
        check(&[9, 0, 0, 0, 0], "version 9");
        check(&[VERSION, 0xff, 0xff, 0xff, 0xff], "too long");
        check(&[VERSION, 0, 0, 0, 2, b'{', b'}'], "expected value");
    }
}
