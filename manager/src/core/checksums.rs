//! Compares the states of the managers. Only a bug or faulty memory makes them differ, because they apply the same log.
//!
//! Each message carries the sender's latest checksum. So the leader learns which one most voters have, and its own
//! messages pass that on.

use std::collections::BTreeMap;

use api::managers::Checksum;

use super::PeerMessage;

/// The checksums that a manager knows.
#[derive(Default)]
pub(super) struct Checksums {
    pub(super) own: Option<Checksum>,
    /// The latest checksum of each voter.
    voters: BTreeMap<u64, Option<Checksum>>,
    /// The latest checksum that most voters have.
    agreed: Option<Checksum>,
}

impl Checksums {
    pub(super) fn add_to(&self, message: PeerMessage) -> PeerMessage {
        PeerMessage {
            own_checksum: self.own,
            agreed_checksum: self.agreed,
            ..message
        }
    }

    /// Notes the checksums in a message. Returns whether the state of this manager differs from that of most voters.
    pub(super) fn compare(&mut self, message: &PeerMessage, voters: &[u64]) -> bool {
        self.voters
            .extend([(message.from, message.own_checksum), (message.to, self.own)]);
        self.voters.retain(|id, _| voters.contains(id));
        let known = self.voters.values().flatten().copied();
        let is_majority =
            |one: &Checksum| known.clone().filter(|other| other == one).count() * 2 > voters.len();
        let agreed = [
            self.agreed,
            message.agreed_checksum,
            known.clone().find(is_majority),
        ];
        self.agreed = agreed
            .into_iter()
            .flatten()
            .max_by_key(|checksum| checksum.index);
        self.own
            .zip(self.agreed)
            .is_some_and(|(own, agreed)| own.index == agreed.index && own.sum != agreed.sum)
    }
}
