//! The network of builds: steps reach what this host reaches, and nothing reaches them. With `build.network`, they get a
//! second interface in a network of a stack.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use dockerfile::{Diagnostic, Network, Run, Step};
use ipnet::Ipv4Net;
use overlay_net::{DnsView, EndpointSpec, NetworkSpec, NetworkV4};
use runtime::{ContainerConfig, InjectedFile};

use super::leftovers::Running;
use super::{Build, Builder, failed};
use crate::chain;
use crate::core::translate::files::{read_only_file, resolver_file};
use crate::core::translate::{network_id, plain_endpoint, plain_network};

/// The network that all builds share. Names of the networks of users begin with a letter or a digit.
pub(super) const NETWORK: &str = "_builds";

/// The addresses that stages use in [`NETWORK`]; `None` while it does not exist.
pub(super) type Addresses = Option<BTreeSet<Ipv4Addr>>;

/// The network namespace that the steps of a stage use one after another.
pub(super) struct Connection {
    id: String,
    netns: PathBuf,
    address: Ipv4Addr,
    _running: Running,
}

impl Build {
    /// Gives a container its network, and the files with which programs resolve names.
    pub(super) async fn add_network(
        &self,
        (step, stage): (&Step, usize),
        run: &Run,
        config: &mut ContainerConfig,
    ) -> Result<(), Diagnostic> {
        let mut gateway = Ipv4Addr::LOCALHOST;
        match (run.network, self.request.network.as_str()) {
            (Network::None, _) | (Network::Default, "none") => {}
            (_, "host") => config.host_network = true,
            (Network::Host, _) => {
                self.require("network.host", "--network=host", step)?;
                config.host_network = true;
            }
            (Network::Default, _) => {
                config.netns = Some(self.connect(step, stage).await?);
                gateway = self.builder.subnet().gateway;
            }
        }
        let mut hosts = format!("127.0.0.1\tlocalhost {}\n::1\tlocalhost\n", config.hostname);
        for (name, address) in self
            .request
            .extra_hosts
            .iter()
            .filter_map(|line| line.split_once(['=', ':']))
        {
            let address = address
                .trim_matches(['[', ']'])
                .replace("host-gateway", &gateway.to_string());
            hosts += &format!("{address}\t{name}\n");
        }
        let hosts = InjectedFile {
            begins_with: config.host_network.then(|| "/etc/hosts".into()),
            writable: true,
            ..read_only_file("/etc/hosts", hosts.into_bytes(), 0o644)
        };
        let servers = config.host_network.then_some(&[][..]);
        config
            .files
            .extend([hosts, resolver_file(servers, &[], &[])]);
        Ok(())
    }

    /// Returns the path of a stage's network namespace. Creates it for the first step.
    async fn connect(&self, step: &Step, stage: usize) -> Result<PathBuf, Diagnostic> {
        let (net, subnet) = (&self.builder.net, self.builder.subnet());
        let broken = |error: overlay_net::Error| failed(step, &error);
        let mut connections = self.connections.lock().await;
        if let Some(known) = connections.get(&stage) {
            return Ok(known.netns.clone());
        }
        let mut addresses = self.builder.addresses.lock().await;
        let in_stack = self.stack_endpoint(step).await?;
        let addresses = addresses.get_or_insert_default();
        if addresses.is_empty() {
            let network = NetworkSpec {
                enable_icc: false,
                ..plain_network(NETWORK, subnet)
            };
            net.ensure_network(&network).await.map_err(broken)?;
        }
        // The first address belongs to the gateway.
        let address = subnet
            .subnet
            .hosts()
            .skip(1)
            .find(|address| !addresses.contains(address));
        let address = address.ok_or_else(|| {
            let count = addresses.len();
            let text =
                format!("{count} stages use the network at the same time, which is the limit");
            Diagnostic::error(step.location, text)
        })?;
        let id = self.builder.new_id();
        let running = self
            .builder
            .record(&id)
            .map_err(|error| failed(step, &error))?;
        let netns = net.create_netns(&id).await.map_err(broken)?;
        // If the rest fails, the end of the build removes the namespace.
        addresses.insert(address);
        connections.insert(
            stage,
            Connection {
                id: id.clone(),
                netns: netns.clone(),
                address,
                _running: running,
            },
        );
        let networks = in_stack
            .iter()
            .map(|endpoint| endpoint.network.clone())
            .collect();
        let own = EndpointSpec {
            is_kept_from_host: self.restriction.is_some(),
            is_kept_from_nodes: self
                .restriction
                .iter()
                .any(|limits| limits.is_kept_from_nodes),
            ..plain_endpoint(NETWORK, "eth0", address)
        };
        let endpoints: Vec<_> = [own].into_iter().chain(in_stack).collect();
        net.attach(&id, &endpoints).await.map_err(broken)?;
        net.set_view(
            &id,
            Some(DnsView {
                networks,
                ..DnsView::default()
            }),
        );
        net.serve_dns(&id).await.map_err(broken)?;
        Ok(netns)
    }

    /// Returns the interface for `build.network`, if that names a network.
    async fn stack_endpoint(&self, step: &Step) -> Result<Option<EndpointSpec>, Diagnostic> {
        let name = &self.request.network;
        if name.is_empty() {
            return Ok(None);
        }
        let problem = |text: &str| {
            Diagnostic::error(step.location, format!("network `{name}` {text}")).option("network")
        };
        let id = network_id(&cluster::NetworkName(name.clone()));
        let found = self
            .builder
            .net
            .network(&id)
            .await
            .map_err(|error| failed(step, &error))?;
        let (network, taken) = found.ok_or_else(|| {
            problem("does not exist on this host").hint(
                "first start the service that the build uses: `orc up -d SERVICE`; builds cannot use `macvlan` or `ipvlan` networks",
            )
        })?;
        let address = network.v4.and_then(|v4| spare_address(v4, &taken));
        let address = address
            .ok_or_else(|| problem("has no free IPv4 address").hint("give it a larger `subnet`"))?;
        Ok(Some(plain_endpoint(&id, "eth1", address)))
    }

    /// Removes the network namespaces of all stages.
    pub(super) async fn disconnect(&self) {
        let connections = std::mem::take(&mut *self.connections.lock().await);
        for connection in connections.into_values() {
            if let Err(error) = self.builder.net.remove_netns(&connection.id).await {
                tracing::warn!("cannot remove the network of a stage: {}", chain(&error));
            }
            if let Some(addresses) = &mut *self.builder.addresses.lock().await {
                addresses.remove(&connection.address);
            }
        }
    }
}

impl Builder {
    pub(super) async fn remove_unused_network(&self) {
        let mut addresses = self.addresses.lock().await;
        if addresses.take_if(|used| used.is_empty()).is_some()
            && let Err(error) = self.net.remove_network(NETWORK).await
        {
            tracing::warn!("cannot remove the network of builds: {}", chain(&error));
        }
    }

    /// Returns a part of 198.18.0.0/15, which RFC 2544 reserves for tests of network devices. The part depends on the data
    /// directory, because several engines may run on one host.
    fn subnet(&self) -> NetworkV4 {
        let [high, low, ..] = BuildHasherDefault::<DefaultHasher>::new()
            .hash_one(&self.directory)
            .to_le_bytes();
        let gateway = Ipv4Addr::new(198, 18 + high % 2, low, 1);
        NetworkV4 {
            subnet: Ipv4Net::new_assert(gateway, 24).trunc(),
            gateway,
        }
    }
}

/// Returns a free address that the scheduler would choose last: it gives the first ones to tasks, the last ones to
/// virtual addresses.
fn spare_address(network: NetworkV4, taken: &[IpAddr]) -> Option<Ipv4Addr> {
    let hosts = network.subnet.hosts();
    hosts
        .rev()
        .skip(hosts.count() / 4)
        .find(|address| *address != network.gateway && !taken.contains(&IpAddr::V4(*address)))
}
