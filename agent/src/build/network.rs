//! The network of a build: its steps reach what this host reaches, and nothing reaches them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::PathBuf;

use ipnet::Ipv4Net;
use overlay_net::{DnsView, EndpointSpec, GatewayMode, NetworkSpec, NetworkV4};

use super::Build;
use super::leftovers::Running;
use crate::chain;

/// Builds that can use the network at the same time.
const NETWORKS: u64 = 256;

/// The network namespace that the steps of a stage use one after another.
pub(super) struct Connection {
    id: String,
    netns: PathBuf,
    address: Ipv4Addr,
    _running: Running,
}

impl Build {
    /// Returns the path of a stage's network namespace, and its address. Creates them for the first step.
    pub(super) async fn connect(
        &self,
        stage: usize,
    ) -> Result<(PathBuf, Ipv4Addr), Box<dyn std::error::Error + Send + Sync>> {
        let (number, net) = (self.third_byte(), self.builder.net.clone());
        let mut connections = self.connections.lock().await;
        if let Some(known) = connections.get(&stage) {
            return Ok((known.netns.clone(), known.address));
        }
        if connections.is_empty() {
            net.ensure_network(&spec(self.network(), number)?).await?;
        }
        // The first address belongs to the gateway.
        let host = u8::try_from(connections.len() + 2)?;
        let address = Ipv4Addr::new(198, 18, number, host);
        let id = self.builder.new_id();
        let running = self.builder.record(&id)?;
        let netns = net.create_netns(&id).await?;
        let connection = Connection {
            id: id.clone(),
            netns: netns.clone(),
            address,
            _running: running,
        };
        // If the rest fails, the end of the build removes the namespace.
        connections.insert(stage, connection);
        let endpoint = EndpointSpec {
            network: self.network(),
            interface: "eth0".to_owned(),
            addr4: Some(address),
            addr6: None,
            mac: None,
            gateway_priority: 0,
            sysctls: BTreeMap::new(),
            link_local: BTreeSet::new(),
            open_ports: BTreeSet::new(),
        };
        net.attach(&id, &[endpoint]).await?;
        net.set_view(&id, Some(DnsView::default()));
        net.serve_dns(&id).await?;
        Ok((netns, address))
    }

    /// Removes the network if a step has used it.
    pub(super) async fn disconnect(&self) {
        let connections = std::mem::take(&mut *self.connections.lock().await);
        let (net, is_used) = (&self.builder.net, !connections.is_empty());
        for connection in connections.into_values() {
            if let Err(error) = net.remove_netns(&connection.id).await {
                tracing::warn!("cannot remove the network of a stage: {}", chain(&error));
            }
        }
        if is_used && let Err(error) = net.remove_network(&self.network()).await {
            tracing::warn!("cannot remove the network of a build: {}", chain(&error));
        }
    }

    fn network(&self) -> String {
        format!("build-{}", self.third_byte())
    }

    fn third_byte(&self) -> u8 {
        u8::try_from(self.number % NETWORKS).unwrap_or_default()
    }
}

/// Addresses from RFC 2544, which are reserved for tests of network devices: neither the stacks' networks nor other
/// programs use them.
fn spec(id: String, number: u8) -> Result<NetworkSpec, ipnet::PrefixLenError> {
    let subnet = Ipv4Net::new(Ipv4Addr::new(198, 18, number, 0), 24)?;
    let gateway = Ipv4Addr::new(198, 18, number, 1);
    Ok(NetworkSpec {
        id,
        v4: Some(NetworkV4 { subnet, gateway }),
        v6: None,
        internal: false,
        mtu: None,
        enable_icc: false,
        masquerade: true,
        reach4: GatewayMode::default(),
        reach6: GatewayMode::default(),
        further_subnets: Vec::new(),
    })
}
