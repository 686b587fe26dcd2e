//! Refuses the sessions of a copied machine. The copy has the key of the original, so only its address differs.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};

use api::refusal;
use cluster::NodeId;
use tokio::net::TcpStream;
use tonic::{Code, Status};

use crate::core::SessionId;
use crate::limits::OLD_ADDRESS_WAIT;

type Sessions = Arc<Mutex<BTreeMap<NodeId, (SessionId, IpAddr)>>>;

/// The addresses that the nodes' open sessions come from.
#[derive(Clone, Default)]
pub(crate) struct Origins(Sessions);

/// Removes a session when it is dropped.
pub(crate) struct Place {
    sessions: Sessions,
    node: NodeId,
    session: SessionId,
}

impl Origins {
    /// Forgets the open session of a node that comes from a new address, if nothing answers at the old one.
    pub(crate) async fn forget_if_moved(&self, node: NodeId, address: IpAddr, port: Option<u16>) {
        let sessions = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let old = sessions().get(&node).map(|(_, old)| *old);
        if let Some(old) = old.filter(|old| *old != address).zip(port) {
            let answer = tokio::time::timeout(OLD_ADDRESS_WAIT, TcpStream::connect(old)).await;
            if !matches!(answer, Ok(Ok(_))) {
                sessions().remove(&node);
            }
        }
    }

    /// Adds a session. Refuses it if the node has an open one from another address.
    pub(crate) fn add(
        &self,
        node: NodeId,
        address: IpAddr,
        session: SessionId,
    ) -> Result<Place, Status> {
        let mut sessions = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match sessions.get(&node) {
            Some((_, other)) if *other != address => {
                tracing::warn!("refused {address}: {other} has the same key, and is connected");
                return Err(refusal::status(
                    Code::AlreadyExists,
                    &format!("{other} has the same key"),
                    Some(
                        "if this machine is a copy, give it a data directory of its own with `--data-dir`",
                    ),
                ));
            }
            _ => sessions.insert(node, (session, address)),
        };
        Ok(Place {
            sessions: self.0.clone(),
            node,
            session,
        })
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut sessions = self.sessions.lock().unwrap_or_else(PoisonError::into_inner);
        // The node may have opened another session in the meantime.
        if sessions
            .get(&self.node)
            .is_some_and(|(session, _)| *session == self.session)
        {
            sessions.remove(&self.node);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_machine_with_the_same_key_is_refused() {
        let origins = Origins::default();
        let [first, second] = [1, 2].map(|last| IpAddr::from([10, 0, 0, last]));
        let add = |address, session| origins.add(NodeId(7), address, SessionId(session));
        let old = add(first, 1).unwrap();
        let current = add(first, 2).unwrap();
        drop(old);
        let refused = add(second, 3).err().unwrap();
        assert_eq!(refused.message(), "10.0.0.1 has the same key");
        drop(current);
        assert!(add(second, 4).is_ok());
    }
}
