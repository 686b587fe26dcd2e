//! Everything that crosses a process boundary: gRPC services, their translation to `cluster` types, and the connections
//! that they use: a Unix socket on one machine ([`unix`]), and TLS between the nodes of a cluster ([`tls`]).
//!
//! Specs, views and statuses are sent as JSON of `cluster` types ([`convert`]), so that the proto files need not
//! repeat them.
//!
//! The generated code is committed in `src/generated`, so that building orc needs no protobuf compiler. The tool in
//! `generate` regenerates it.

#[cfg(test)]
#[macro_use]
extern crate skip;

pub mod access;
pub mod assignments;
pub mod chunks;
pub mod clients;
mod clock;
mod codec;
mod connection;
pub mod convert;
#[cfg(test)]
#[path = "../../tests/fuzz/inputs.rs"]
mod fuzz;
pub mod hex;
pub mod identity;
pub mod in_process;
pub mod limits;
pub mod pki;
pub mod refusal;
pub mod relay;
mod router;
#[cfg(target_os = "linux")]
mod steady_clock;
pub mod tls;
pub mod token;
pub mod tunnel;
pub mod unix;
mod usage;
pub mod views;
pub mod x509;

pub use clock::{now, now_ms};
pub use identity::{Identity, SharedIdentity};
pub use router::Router;
#[cfg(target_os = "linux")]
pub use steady_clock::SteadyClock;
pub use units::size_text;

/// Answers `Dispatch.CheckSignature`. The engine provides it, because it needs both the state and a registry.
#[tonic::async_trait]
pub trait Signatures: std::fmt::Debug + Send + Sync {
    /// Succeeds if the image may run under its name.
    async fn check(&self, request: dispatch::SignatureRequest) -> Result<(), tonic::Status>;
}

/// The protocol version. Raise it when older clients or engines would misunderstand newer ones.
pub const PROTOCOL: u32 = 1;

/// The variable in a request for a registry that holds the logins of a client on another host.
pub const SENT_LOGINS: &str = "ORC_SENT_LOGINS";

/// The API of a manager for clients (`proto/control.proto`).
#[allow(
    unreachable_pub,
    clippy::all,
    clippy::too_many_lines,
    reason = "generated"
)]
pub mod control {
    include!("generated/orc.control.v1.rs");
}

/// Users and the audit log (`proto/access.proto`).
#[allow(
    unreachable_pub,
    clippy::all,
    clippy::too_many_lines,
    reason = "generated"
)]
pub mod access_control {
    include!("generated/orc.access.v1.rs");
}

/// The API between managers and agents (`proto/dispatch.proto`).
#[allow(
    unreachable_pub,
    clippy::all,
    clippy::too_many_lines,
    reason = "generated"
)]
pub mod dispatch {
    include!("generated/orc.dispatch.v1.rs");
}

/// Several managers (`proto/managers.proto`).
#[allow(
    unreachable_pub,
    clippy::all,
    clippy::too_many_lines,
    reason = "generated"
)]
pub mod managers {
    include!("generated/orc.managers.v1.rs");
}

/// Joining and leaving clusters (`proto/membership.proto`).
#[allow(
    unreachable_pub,
    clippy::all,
    clippy::too_many_lines,
    reason = "generated"
)]
pub mod membership {
    include!("generated/orc.membership.v1.rs");
}

/// The API of an agent for its node's containers and images (`proto/node.proto`).
#[allow(
    unreachable_pub,
    clippy::all,
    clippy::too_many_lines,
    reason = "generated"
)]
pub mod node {
    include!("generated/orc.node.v1.rs");
}

/// The repositories that an engine follows (`proto/sources.proto`).
#[allow(
    unreachable_pub,
    clippy::all,
    clippy::too_many_lines,
    reason = "generated"
)]
pub mod sources {
    include!("generated/orc.sources.v1.rs");
}

/// The standard health check of gRPC servers, for `x-probe` (`proto/health.proto`).
#[allow(
    unreachable_pub,
    clippy::all,
    clippy::too_many_lines,
    reason = "generated"
)]
pub mod health {
    include!("generated/grpc.health.v1.rs");
}

/// Creates clients and servers with the limits of this crate, so that both ends use the same.
mod limited {
    use tonic::transport::Channel;

    use crate::limits::{MAX_LISTING_BYTES, MAX_MESSAGE_BYTES};

    macro_rules! limited {
        ($client:ident, $client_type:path, $server:ident, $server_type:ident, $trait:path) => {
            limited!(
                $client,
                $client_type,
                $server,
                $server_type,
                $trait,
                MAX_MESSAGE_BYTES
            );
        };
        ($client:ident, $client_type:path, $server:ident, $server_type:ident, $trait:path, $reply_bytes:expr) => {
            /// Creates a client with the limits of this crate.
            #[must_use]
            pub fn $client(channel: Channel) -> $client_type {
                <$client_type>::new(channel)
                    .max_decoding_message_size($reply_bytes)
                    .max_encoding_message_size(MAX_MESSAGE_BYTES)
            }

            /// Creates a server with the limits of this crate, for [`crate::Router::with`].
            pub fn $server<T: $trait>(service: T) -> $server_type<T> {
                $server_type::new(service)
                    .max_decoding_message_size(MAX_MESSAGE_BYTES)
                    .max_encoding_message_size($reply_bytes)
            }
        };
    }

    use crate::access_control::access_server::AccessServer;
    use crate::control::control_server::ControlServer;
    use crate::control::jobs_server::JobsServer;
    use crate::control::monitor_server::MonitorServer;
    use crate::dispatch::dispatch_server::DispatchServer;
    use crate::managers::epoch_server::EpochServer;
    use crate::managers::recovery_server::RecoveryServer;
    use crate::managers::renewal_server::RenewalServer;
    use crate::managers::replication_server::ReplicationServer;
    use crate::managers::roster_server::RosterServer;
    use crate::membership::admission_server::AdmissionServer;
    use crate::membership::membership_server::MembershipServer;
    use crate::node::node_server::NodeServer;
    use crate::sources::sources_server::SourcesServer;
    limited!(
        access_client,
        crate::access_control::access_client::AccessClient<Channel>,
        access_server,
        AccessServer,
        crate::access_control::access_server::Access
    );
    limited!(
        admission_client,
        crate::membership::admission_client::AdmissionClient<Channel>,
        admission_server,
        AdmissionServer,
        crate::membership::admission_server::Admission
    );
    limited!(
        membership_client,
        crate::membership::membership_client::MembershipClient<Channel>,
        membership_server,
        MembershipServer,
        crate::membership::membership_server::Membership
    );
    limited!(
        control_client,
        crate::control::control_client::ControlClient<Channel>,
        control_server,
        ControlServer,
        crate::control::control_server::Control,
        MAX_LISTING_BYTES
    );
    limited!(
        monitor_client,
        crate::control::monitor_client::MonitorClient<Channel>,
        monitor_server,
        MonitorServer,
        crate::control::monitor_server::Monitor,
        MAX_LISTING_BYTES
    );
    limited!(
        jobs_client,
        crate::control::jobs_client::JobsClient<Channel>,
        jobs_server,
        JobsServer,
        crate::control::jobs_server::Jobs,
        MAX_LISTING_BYTES
    );
    limited!(
        dispatch_client,
        crate::dispatch::dispatch_client::DispatchClient<Channel>,
        dispatch_server,
        DispatchServer,
        crate::dispatch::dispatch_server::Dispatch
    );
    limited!(
        sources_client,
        crate::sources::sources_client::SourcesClient<Channel>,
        sources_server,
        SourcesServer,
        crate::sources::sources_server::Sources
    );
    limited!(
        node_client,
        crate::node::node_client::NodeClient<Channel>,
        node_server,
        NodeServer,
        crate::node::node_server::Node
    );
    limited!(
        replication_client,
        crate::managers::replication_client::ReplicationClient<Channel>,
        replication_server,
        ReplicationServer,
        crate::managers::replication_server::Replication
    );
    limited!(
        renewal_client,
        crate::managers::renewal_client::RenewalClient<Channel>,
        renewal_server,
        RenewalServer,
        crate::managers::renewal_server::Renewal
    );
    limited!(
        roster_client,
        crate::managers::roster_client::RosterClient<Channel>,
        roster_server,
        RosterServer,
        crate::managers::roster_server::Roster
    );
    limited!(
        epoch_client,
        crate::managers::epoch_client::EpochClient<Channel>,
        epoch_server,
        EpochServer,
        crate::managers::epoch_server::Epoch
    );
    limited!(
        recovery_client,
        crate::managers::recovery_client::RecoveryClient<Channel>,
        recovery_server,
        RecoveryServer,
        crate::managers::recovery_server::Recovery
    );
}
pub use limited::{access_client, access_server};
pub use limited::{
    admission_client, admission_server, control_client, control_server, dispatch_client,
    dispatch_server, epoch_client, epoch_server, jobs_client, jobs_server, membership_client,
    membership_server, monitor_client, monitor_server, node_client, node_server, recovery_client,
    recovery_server, renewal_client, renewal_server, replication_client, replication_server,
    roster_client, roster_server, sources_client, sources_server,
};
