//! The messages of the services that a client offers in its session.

use std::collections::BTreeMap;

use prost::{Enumeration, Message};

/// `CredentialsResponse`. Without a user, the secret is a token.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Login {
    #[prost(string, tag = "1")]
    pub(crate) user: String,
    #[prost(string, tag = "2")]
    pub(crate) secret: String,
}

/// `ReadContentResponse` of containerd.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Blob {
    #[prost(bytes, tag = "2")]
    pub(crate) data: Vec<u8>,
}

/// A message of a transfer of files.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Packet {
    #[prost(enumeration = "PacketKind", tag = "1")]
    pub(crate) kind: i32,
    #[prost(message, optional, tag = "2")]
    pub(crate) file: Option<File>,
    #[prost(uint32, tag = "3")]
    pub(crate) index: u32,
    #[prost(bytes, tag = "4")]
    pub(crate) data: Vec<u8>,
}

/// `Stat`. The mode has the bits of Go, and a regular file with a link is a hard link.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct File {
    #[prost(bytes, tag = "1")]
    pub(crate) path: Vec<u8>,
    #[prost(uint32, tag = "2")]
    pub(crate) mode: u32,
    #[prost(uint32, tag = "3")]
    pub(crate) uid: u32,
    #[prost(uint32, tag = "4")]
    pub(crate) gid: u32,
    #[prost(uint64, tag = "5")]
    pub(crate) size: u64,
    #[prost(int64, tag = "6")]
    pub(crate) modified_ns: i64,
    #[prost(bytes, tag = "7")]
    pub(crate) link: Vec<u8>,
    #[prost(uint32, tag = "8")]
    pub(crate) major: u32,
    #[prost(uint32, tag = "9")]
    pub(crate) minor: u32,
    #[prost(btree_map = "string, bytes", tag = "10")]
    pub(crate) attributes: BTreeMap<String, Vec<u8>>,
}

/// The stored list of a context's files. It is not part of the protocol.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Listing {
    #[prost(message, repeated, tag = "1")]
    pub(crate) files: Vec<File>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
#[repr(i32)]
pub(crate) enum PacketKind {
    /// Describes the next file. A packet without a file ends the list.
    File = 0,
    /// Asks for the content of a file, by its index in the list.
    Request = 1,
    /// Has a part of that content. An empty part is the last.
    Data = 2,
    End = 3,
    Error = 4,
}

impl Packet {
    pub(crate) fn new(kind: PacketKind, index: usize, data: Vec<u8>) -> Self {
        Self {
            kind: kind.into(),
            file: None,
            index: index.try_into().unwrap_or(u32::MAX),
            data,
        }
    }
}
