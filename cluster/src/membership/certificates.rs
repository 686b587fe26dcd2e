//! The certificates of a cluster: their life, and the replacement of their authority.
//!
//! A rotation has two steps. First the new authority signs, and nodes trust both. Once all connected nodes have a new
//! certificate, they stop trusting the old authority. It stays in the state for absent nodes, which know no other: it
//! endorses the new one, so that they recognize the managers.

use serde::{Deserialize, Serialize};

use crate::limits::CERTIFICATE_LIFE_MS;
use crate::{Authority, Managers, Node, NodeId, NodeState, State, Timestamp};

/// The settings from which managers issue certificates, beside the authority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificates {
    /// Milliseconds for which a new certificate is valid.
    pub life_ms: u64,
    /// See [`Generation::changes`].
    pub changes: u64,
    /// The replaced authorities, oldest first, each with the first generation of its successor.
    pub former: Vec<(Generation, Authority)>,
    /// Whether nodes still trust the last of the replaced authorities.
    pub is_rotating: bool,
}

/// Orders the settings of a cluster's certificates. A node renews a certificate of a lower generation at once, and never
/// returns to a lower one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Generation {
    /// How often the cluster was recovered or restored. Either can undo changes.
    pub recoveries: u64,
    /// How often the life or the trusted authorities have changed.
    pub changes: u64,
}

/// The certificate that a node uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateStatus {
    /// The settings that it was issued with.
    pub generation: Generation,
    /// When it was issued.
    pub issued_at: Timestamp,
    /// When it stops being valid.
    pub expires_at: Timestamp,
    /// Whether it is a manager's. A demoted node deletes its copy of the state before it uses a worker's.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub is_manager: bool,
}

/// A change to the certificates.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CertificatesAction {
    /// `orc cluster set --cert-expiry`, in milliseconds.
    SetLife(u64),
    /// `orc cluster ca rotate`: this authority signs from now on.
    Rotate(Authority),
    /// The leader ends the trust in the replaced authority.
    FinishRotation,
    /// A node reports the certificate that it has saved.
    Report(NodeId, CertificateStatus),
}

impl Default for Certificates {
    fn default() -> Self {
        Self {
            life_ms: CERTIFICATE_LIFE_MS,
            changes: 0,
            former: Vec::new(),
            is_rotating: false,
        }
    }
}

impl Certificates {
    /// Returns the first generation of the current authority.
    #[must_use]
    pub fn authority_since(&self) -> Generation {
        self.former
            .last()
            .map(|(since, _)| *since)
            .unwrap_or_default()
    }
}

impl CertificateStatus {
    /// Returns when the node should get a new certificate: after half of the life of this one.
    #[must_use]
    pub fn renew_at(&self) -> Timestamp {
        self.issued_at
            .plus_ms(self.expires_at.ms_since(self.issued_at) / 2)
    }
}

impl Managers {
    /// Returns the generation of new certificates.
    #[must_use]
    pub fn generation(&self) -> Generation {
        Generation {
            recoveries: self.epoch.saturating_sub(1),
            changes: self.certificates.changes,
        }
    }
}

impl Node {
    /// Returns the generation of the node's certificate; the lowest one until it has reported.
    #[must_use]
    pub fn generation(&self) -> Generation {
        self.member.certificate.unwrap_or_default().generation
    }

    /// Returns whether the node had a copy of the state when it last reported, even if it has been demoted since.
    #[must_use]
    pub fn has_state(&self) -> bool {
        self.member.certificate.unwrap_or_default().is_manager
    }
}

impl State {
    /// Returns whether a rotation is in progress, and no connected node needs the replaced authority.
    #[must_use]
    pub fn can_finish_rotation(&self) -> bool {
        self.managers().is_some_and(|managers| {
            let since = managers.certificates.authority_since();
            let mut connected = self
                .nodes
                .values()
                .filter(|node| node.state == NodeState::Ready);
            managers.certificates.is_rotating && connected.all(|node| node.generation() >= since)
        })
    }
}
