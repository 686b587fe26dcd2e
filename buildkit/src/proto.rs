//! The messages of BuildKit's protocol, with only the fields that orc uses. A comment gives the original name where it differs.

mod session;

use std::collections::BTreeMap;

use prost::Message;

pub(crate) use session::{Blob, File, Listing, Login, Packet, PacketKind};

pub(crate) type Options = BTreeMap<String, String>;

// Messages of `moby.buildkit.v1.Control`.

/// Stands for each message whose fields do not matter.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Empty {}

/// `BytesMessage`, and the answer with a secret.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Data {
    #[prost(bytes, tag = "1")]
    pub(crate) data: Vec<u8>,
}

/// Each request whose first field names its object: a build, a secret, an agent, a registry or a blob.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Name {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
}

/// `ListWorkersResponse`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Workers {
    #[prost(message, repeated, tag = "1")]
    pub(crate) workers: Vec<Worker>,
}

/// `WorkerRecord`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Worker {
    #[prost(string, tag = "1")]
    pub(crate) id: String,
    #[prost(btree_map = "string, string", tag = "2")]
    pub(crate) labels: Options,
    #[prost(message, repeated, tag = "3")]
    pub(crate) platforms: Vec<Platform>,
}

/// `pb.Platform`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Platform {
    #[prost(string, tag = "1")]
    pub(crate) architecture: String,
    #[prost(string, tag = "2")]
    pub(crate) os: String,
}

/// Begins a build, and says what becomes of its result.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SolveRequest {
    #[prost(string, tag = "1")]
    pub(crate) id: String,
    #[prost(message, optional, tag = "2")]
    pub(crate) definition: Option<Definition>,
    #[prost(string, tag = "3")]
    pub(crate) old_exporter: String,
    #[prost(btree_map = "string, string", tag = "4")]
    pub(crate) old_exporter_options: Options,
    #[prost(string, tag = "5")]
    pub(crate) session: String,
    #[prost(string, tag = "6")]
    pub(crate) frontend: String,
    #[prost(string, repeated, tag = "9")]
    pub(crate) entitlements: Vec<String>,
    #[prost(message, optional, tag = "12")]
    pub(crate) policy: Option<Empty>,
    #[prost(message, repeated, tag = "13")]
    pub(crate) exporters: Vec<Exporter>,
    #[prost(string, tag = "15")]
    pub(crate) policy_session: String,
    #[prost(bool, tag = "17")]
    pub(crate) proxy_network: bool,
}

/// An output of a build.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Exporter {
    #[prost(string, tag = "1")]
    pub(crate) kind: String,
    #[prost(btree_map = "string, string", tag = "2")]
    pub(crate) options: Options,
}

/// Describes the outputs.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SolveResponse {
    #[prost(btree_map = "string, string", tag = "1")]
    pub(crate) values: Options,
}

/// Removes cached steps.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct PruneRequest {
    #[prost(string, repeated, tag = "1")]
    pub(crate) filters: Vec<String>,
    #[prost(int64, tag = "3")]
    pub(crate) keep_nanoseconds: i64,
    #[prost(int64, tag = "4")]
    pub(crate) keep_bytes: i64,
}

/// `DiskUsageResponse`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Usage {
    #[prost(message, repeated, tag = "1")]
    pub(crate) records: Vec<UsageRecord>,
}

/// A part of the build cache.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct UsageRecord {
    #[prost(string, tag = "1")]
    pub(crate) id: String,
    #[prost(int64, tag = "4")]
    pub(crate) bytes: i64,
    #[prost(string, tag = "9")]
    pub(crate) description: String,
}

/// `StatusResponse`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Update {
    #[prost(message, repeated, tag = "1")]
    pub(crate) vertexes: Vec<Vertex>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) counters: Vec<Counter>,
    #[prost(message, repeated, tag = "3")]
    pub(crate) logs: Vec<Log>,
    #[prost(message, repeated, tag = "4")]
    pub(crate) warnings: Vec<Warning>,
}

/// A line of the progress.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Vertex {
    #[prost(string, tag = "1")]
    pub(crate) digest: String,
    #[prost(string, tag = "3")]
    pub(crate) name: String,
    #[prost(bool, tag = "4")]
    pub(crate) cached: bool,
    #[prost(message, optional, tag = "5")]
    pub(crate) started: Option<Time>,
    #[prost(message, optional, tag = "6")]
    pub(crate) completed: Option<Time>,
    #[prost(string, tag = "7")]
    pub(crate) error: String,
}

/// `VertexStatus`: the bytes of a transfer.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Counter {
    #[prost(string, tag = "1")]
    pub(crate) id: String,
    #[prost(string, tag = "2")]
    pub(crate) vertex: String,
    #[prost(int64, tag = "4")]
    pub(crate) current: i64,
    #[prost(int64, tag = "5")]
    pub(crate) total: i64,
    #[prost(message, optional, tag = "6")]
    pub(crate) time: Option<Time>,
    #[prost(message, optional, tag = "7")]
    pub(crate) started: Option<Time>,
    #[prost(message, optional, tag = "8")]
    pub(crate) completed: Option<Time>,
}

/// `VertexLog`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Log {
    #[prost(string, tag = "1")]
    pub(crate) vertex: String,
    #[prost(message, optional, tag = "2")]
    pub(crate) time: Option<Time>,
    #[prost(int64, tag = "3")]
    pub(crate) stream: i64,
    #[prost(bytes, tag = "4")]
    pub(crate) data: Vec<u8>,
}

/// `VertexWarning`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Warning {
    #[prost(string, tag = "1")]
    pub(crate) vertex: String,
    #[prost(int64, tag = "2")]
    pub(crate) level: i64,
    #[prost(string, tag = "3")]
    pub(crate) text: String,
}

/// `google.protobuf.Timestamp`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Time {
    #[prost(int64, tag = "1")]
    pub(crate) seconds: i64,
    #[prost(int32, tag = "2")]
    pub(crate) nanoseconds: i32,
}

// Messages of `moby.buildkit.v1.frontend.LLBBridge`.

/// Lists the capabilities of the server.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Pong {
    #[prost(message, repeated, tag = "1")]
    pub(crate) calls: Vec<Capability>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) operations: Vec<Capability>,
}

/// `APICap`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Capability {
    #[prost(string, tag = "1")]
    pub(crate) id: String,
    #[prost(bool, tag = "2")]
    pub(crate) enabled: bool,
}

/// The `SolveRequest` of this service, which has the options of a build.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct FrontendRequest {
    #[prost(message, optional, tag = "1")]
    pub(crate) definition: Option<Definition>,
    #[prost(string, tag = "2")]
    pub(crate) frontend: String,
    #[prost(btree_map = "string, string", tag = "3")]
    pub(crate) options: Options,
    #[prost(btree_map = "string, message", tag = "13")]
    pub(crate) inputs: BTreeMap<String, Definition>,
}

/// Its answer.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct FrontendResponse {
    #[prost(message, optional, tag = "3")]
    pub(crate) outcome: Option<Outcome>,
}

/// `Result`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Outcome {
    #[prost(message, optional, tag = "3")]
    pub(crate) reference: Option<Reference>,
    #[prost(btree_map = "string, bytes", tag = "10")]
    pub(crate) metadata: BTreeMap<String, Vec<u8>>,
}

/// `Ref`. Its id is that of an image.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Reference {
    #[prost(string, tag = "1")]
    pub(crate) id: String,
    #[prost(message, optional, tag = "2")]
    pub(crate) definition: Option<Definition>,
}

/// Ends a build.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ReturnRequest {
    #[prost(message, optional, tag = "1")]
    pub(crate) outcome: Option<Outcome>,
    #[prost(message, optional, tag = "2")]
    pub(crate) error: Option<Failure>,
}

/// `google.rpc.Status`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Failure {
    #[prost(int32, tag = "1")]
    pub(crate) code: i32,
    #[prost(string, tag = "2")]
    pub(crate) message: String,
    #[prost(message, repeated, tag = "3")]
    pub(crate) details: Vec<Detail>,
}

/// `google.protobuf.Any`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Detail {
    #[prost(string, tag = "1")]
    pub(crate) kind: String,
    #[prost(bytes, tag = "2")]
    pub(crate) value: Vec<u8>,
}

/// A graph of encoded operations in LLB.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Definition {
    #[prost(bytes, repeated, tag = "1")]
    pub(crate) operations: Vec<Vec<u8>>,
    #[prost(btree_map = "string, message", tag = "2")]
    pub(crate) metadata: BTreeMap<String, Empty>,
}

/// `pb.Op`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Operation {
    #[prost(message, repeated, tag = "1")]
    pub(crate) inputs: Vec<Name>,
    #[prost(message, optional, tag = "3")]
    pub(crate) source: Option<Name>,
}
