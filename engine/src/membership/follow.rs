//! Adapts a node to changes that no local command makes: other managers, a new role, a new address.
//!
//! If the roster gives the node a different role, the node fetches a new certificate and restarts the engine's internal
//! services.

use std::net::{IpAddr, UdpSocket};
use std::sync::Arc;

use api::SharedIdentity;
use api::assignments::with_seen;
use api::managers::{CertifyRequest, RosterRequest};
use api::pki::NodeKey;
use api::tls::{self, Expected};
use cluster::{NodeDescription, Role};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;

use super::address::{only_address, towards};
use super::{MembershipService, Refused};
use crate::limits::{OLD_ADDRESS_WAIT, ROLE_RETRY, TWIN_HANDSHAKE_WAIT};
use crate::node_file::{Interface, NodeFile, Roster};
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
                    let _ = timeout(ROLE_RETRY, rosters.changed()).await;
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
        // A leader whose disk was reset may have forgotten this manager, which then has the only copy of the newer state.
        let seen = match &self.state {
            Some(state) => state.position().await?,
            None => None,
        };
        let reply = api::roster_client(self.manager.clone())
            .certify(with_seen(request, seen))
            .await?
            .into_inner();
        let certified = Roster::from(reply.roster.unwrap_or_default());
        // Right after a recovery on this node, the former leader may still answer.
        let epoch = self.group.as_ref().map_or(0, |group| group.view().epoch);
        // A member number must never start with an empty log twice.
        if certified.version < roster.version
            || certified.epoch < epoch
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

    /// Moves the node to the new address of its interface whenever it loses its own. `routes` announces such changes.
    pub(crate) async fn follow_address(self, mut routes: watch::Receiver<()>) {
        routes.mark_changed();
        while routes.changed().await.is_ok() {
            let followed = match self.has_lost_address() {
                true => self.move_to_new_address().await,
                false => self.remember_interface().await,
            };
            if let Err(refused) = followed {
                tracing::warn!("cannot follow the address of this node: {}", refused.reason);
            }
        }
    }

    /// Returns whether the host lacks the address that the services started with.
    pub(crate) fn has_lost_address(&self) -> bool {
        self.file.as_ref().is_some_and(|file| !file.has_address())
    }

    async fn remember_interface(&self) -> Result<(), Refused> {
        let _busy = self.busy.lock().await;
        let Some(file) = self.current_file()?.filter(|file| !file.is_address_fixed) else {
            return Ok(());
        };
        let own = file.control.ip();
        let Some(name) = agent::interface_of(own) else {
            return Ok(());
        };
        let mut other_addresses = self.describe_machine().addresses;
        other_addresses.retain(|ip| {
            *ip != own
                && ip.is_ipv4() == own.is_ipv4()
                && agent::interface_of(*ip).as_ref() == Some(&name)
        });
        // An address that appears later may be the successor, which arrives before the old one ends.
        let is_known = file
            .interface
            .as_ref()
            .is_some_and(|known| known.name == name);
        if !is_known {
            let interface = Some(Interface {
                name,
                other_addresses,
            });
            NodeFile { interface, ..file }.write(&self.data)?;
        }
        Ok(())
    }

    async fn move_to_new_address(&self) -> Result<(), Refused> {
        let _busy = self.busy.lock().await;
        let Some(mut file) = self.current_file()?.filter(|file| !file.is_address_fixed) else {
            return Ok(());
        };
        let manager = file.roster.managers.values().chain(&file.managers).next();
        let new = towards(manager.copied().unwrap_or(file.control))
            .or_else(|_| only_address(&self.addresses_in_subnets()))?;
        // A private network or a VPN may be away for a while, and the public address is not its replacement.
        if let Some(known) = &file.interface
            && (known.other_addresses.contains(&new)
                || agent::interface_of(new).as_ref() != Some(&known.name))
        {
            let (old, name) = (file.control.ip(), &known.name);
            return Err(format!(
                "it is waiting for the address {old} to return on {name}; to use the new address, run `orc join MANAGER --advertise {new}`"
            )
            .into());
        }
        if has_twin(&file).await {
            return Err(format!(
                "another engine responds at {} with the key of this node",
                file.control
            )
            .into());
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

/// Returns whether this machine is a copy of one that still runs at the node's address. After a power cut, DHCP may just as well
/// have given that address to another node.
async fn has_twin(file: &NodeFile) -> bool {
    let Ok(Ok(_)) = timeout(OLD_ADDRESS_WAIT, TcpStream::connect(file.control)).await else {
        return false;
    };
    let identity = SharedIdentity::from(Arc::new(file.identity.clone()));
    let channel = tls::connect(
        &identity,
        vec![file.control],
        Expected::Node(file.identity.node),
    );
    let answer = timeout(
        TWIN_HANDSHAKE_WAIT,
        api::epoch_client(channel).get(RosterRequest {}),
    )
    .await;
    // Even a refusal shows that the handshake has succeeded.
    answer
        .is_ok_and(|answer| !answer.is_err_and(|status| status.code() == tonic::Code::Unavailable))
}

fn role_with(number: Option<u64>) -> Role {
    number.map_or(Role::Worker, |_| Role::Manager)
}

impl NodeFile {
    /// Returns whether the address of the node leads to this host.
    pub(super) fn has_address(&self) -> bool {
        self.translated.contains(&self.control.ip()) || is_own(self.control.ip())
    }
}

/// Returns whether this host has an address.
pub(super) fn is_own(address: IpAddr) -> bool {
    UdpSocket::bind((address, 0)).is_ok()
}
