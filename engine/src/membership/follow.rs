//! Adapts a node to changes that no local command makes: other managers, a new role, a new address.

use std::net::{IpAddr, UdpSocket};

use api::managers::CertifyRequest;
use api::pki::NodeKey;
use cluster::{NodeDescription, Role};
use tokio::net::TcpStream;
use tokio::sync::watch;

use super::address::{only_address, towards};
use super::{MembershipService, Refused};
use crate::limits::{OLD_ADDRESS_WAIT, ROLE_RETRY};
use crate::node_file::{NodeFile, Roster};
use crate::uplink::Uplink;

impl MembershipService {
    /// Saves each new roster, and starts or stops the manager of this engine as the roster says.
    pub(crate) async fn follow_roster(self, uplink: Uplink) {
        let mut rosters = uplink.roster.subscribe();
        loop {
            let roster = rosters.borrow_and_update().clone();
            match self.adopt(roster).await {
                // Cannot fail: `uplink` has the sender.
                Ok(()) => drop(rosters.changed().await),
                Err(refused) => {
                    tracing::warn!("cannot update the role of this node: {}", refused.reason);
                    let _ = tokio::time::timeout(ROLE_RETRY, rosters.changed()).await;
                }
            }
        }
    }

    async fn adopt(&self, roster: Roster) -> Result<(), Refused> {
        let _busy = self.busy.lock().await;
        let Some(mut file) = self.current_file()? else {
            return Ok(());
        };
        let running = self.state.as_ref().map(|state| state.number);
        if running == roster.number && file.identity.role == role_with(running) {
            // A new version alone is not worth a write.
            file.roster.version = roster.version;
            if roster != file.roster {
                NodeFile { roster, ..file }.write(&self.data)?;
            }
            return Ok(());
        }
        let key = NodeKey::from_der(&file.identity.key).map_err(|error| error.to_string())?;
        let request = CertifyRequest {
            public_key: key.public_key(),
            lost_number: file.roster.number.filter(|_| running.is_none()),
        };
        let reply = api::roster_client(self.manager.clone())
            .certify(request)
            .await?
            .into_inner();
        let certified = Roster::from(reply.roster.unwrap_or_default());
        // A member number must never start with an empty log twice.
        if certified.version < roster.version
            || certified.number.is_some() && certified.number == file.roster.number
        {
            return Err("the managers have not agreed on its role yet"
                .to_owned()
                .into());
        }
        file.identity.certificate = reply.certificate;
        file.identity.role = role_with(certified.number);
        file.roster = certified;
        self.remove_manager()?;
        if let Some(number) = file.roster.number {
            manager::create_member(&self.manager_directory(), number).map_err(|e| e.to_string())?;
        }
        tracing::info!("this node is a {} now", file.identity.role);
        self.become_node(&file)
    }

    /// Moves the node to another address of this host whenever it loses its own. `routes` announces such changes.
    pub(crate) async fn follow_address(self, mut routes: watch::Receiver<()>) {
        routes.mark_changed();
        while routes.changed().await.is_ok() {
            if self.has_lost_address()
                && let Err(refused) = self.move_to_new_address().await
            {
                tracing::warn!("this node has lost its address: {}", refused.reason);
            }
        }
    }

    /// Returns whether the host lacks the address that the services started with.
    pub(crate) fn has_lost_address(&self) -> bool {
        self.file
            .as_ref()
            .is_some_and(|file| !is_own(file.control.ip()))
    }

    async fn move_to_new_address(&self) -> Result<(), Refused> {
        let _busy = self.busy.lock().await;
        let Some(mut file) = self.current_file()?.filter(|file| !file.is_address_fixed) else {
            return Ok(());
        };
        let manager = file.roster.managers.values().chain(&file.managers).next();
        let new = towards(manager.copied().unwrap_or(file.control))
            .or_else(|_| only_address(&self.addresses_in_subnets()))?;
        if let Ok(Ok(_)) =
            tokio::time::timeout(OLD_ADDRESS_WAIT, TcpStream::connect(file.control)).await
        {
            return Err(format!("another engine answers at {}", file.control).into());
        }
        tracing::info!("this node moves from {} to {new}", file.control.ip());
        file.move_to(new);
        self.become_node(&file)
    }

    /// Returns the addresses at which neighbours reach this host. Its address in the overlay network has no subnet.
    fn addresses_in_subnets(&self) -> Vec<IpAddr> {
        let NodeDescription {
            mut addresses,
            routes,
            ..
        } = self.describe_machine();
        addresses.retain(|address| routes.iter().any(|route| route.contains(address)));
        addresses
    }

    /// Reads the node's file; `None` if the services restart, because they belong to an older one.
    fn current_file(&self) -> Result<Option<NodeFile>, Refused> {
        Ok(NodeFile::read(&self.data, self.node)?.filter(|_| !*self.restart.borrow()))
    }
}

fn role_with(number: Option<u64>) -> Role {
    number.map_or(Role::Worker, |_| Role::Manager)
}

/// Returns whether this host has an address.
pub(super) fn is_own(address: IpAddr) -> bool {
    UdpSocket::bind((address, 0)).is_ok()
}
