//! The networks and ports of a new container.

use std::collections::BTreeMap;

use cluster::{Attachment, NetworkName, ServiceSpec};
use serde_json::{Value, json};

use super::options::{Existing, renamed, shared_mode};
use crate::compose_file::{ComposeFile, SERVICE};
use crate::error::{Error, Result};
use crate::fields::{Fields, without_zeros};
use crate::json::Object;
use crate::model::config::with_protocol;

/// The endpoint driver options that have an effect. Docker accepts and ignores unknown ones.
const DRIVER_OPTIONS: [&str; 2] = [
    "com.docker.network.endpoint.ifname",
    "com.docker.network.endpoint.sysctls",
];

/// The networks that a container joins. They exist already, so they are not part of its Compose file.
pub(super) struct Joined {
    networks: BTreeMap<NetworkName, Attachment>,
    links: Vec<String>,
    warnings: Vec<String>,
}

impl Joined {
    pub(super) fn read(
        host: &mut Fields,
        mut networking: Fields,
        config: &Object,
        existing: &dyn Existing,
        file: &mut ComposeFile,
    ) -> Result<Self> {
        let resolve = |name: &str| {
            if matches!(name, "" | "default") {
                Ok("bridge".to_owned())
            } else {
                existing.network(name)
            }
        };
        let endpoints: Object = networking.get("EndpointsConfig")?;
        networking.finish()?;
        let mode = match host.text("NetworkMode")? {
            _ if config.get("NetworkDisabled") == Some(&json!(true)) => "none".to_owned(),
            mode if mode.starts_with("container:") => shared_mode(mode, existing)?,
            mode if mode.is_empty() && endpoints.len() == 1 => {
                resolve(endpoints.keys().next().unwrap_or(&mode))?
            }
            mode => resolve(&mode)?,
        };
        let mut joined = Self {
            networks: BTreeMap::new(),
            links: links(host, existing)?,
            warnings: Vec::new(),
        };
        let ports = ports(host, config)?;
        if matches!(mode.as_str(), "host" | "none") || mode.starts_with("container:") {
            joined.warnings.extend(
                (!ports.is_empty()).then(|| {
                    format!("Published ports are discarded when using {mode} network mode")
                }),
            );
            file.set(host.path("NetworkMode"), "network_mode", mode);
            return Ok(joined);
        }
        file.set(host.path("PortBindings"), "ports", ports);
        for (name, settings) in endpoints {
            let mut settings = Fields::new(
                format!("NetworkingConfig.EndpointsConfig.{name}."),
                settings,
            )?;
            joined.links.extend(links(&mut settings, existing)?);
            joined.networks.insert(
                NetworkName(resolve(&name)?),
                attachment(settings, existing.site())?,
            );
        }
        // The network of the mode gets the first interface. As in Docker, it is not added to other endpoints.
        let mode = NetworkName(mode);
        let first = match joined.networks.keys().next() {
            Some(other) if !joined.networks.contains_key(&mode) => other.clone(),
            _ => mode,
        };
        joined.networks.entry(first).or_default().priority = 1;
        Ok(joined)
    }

    /// Replaces the networks of the loaded service. Returns warnings.
    pub(super) fn add_to(self, spec: &mut ServiceSpec) -> Vec<String> {
        spec.compose.networks.clear();
        spec.networks = self.networks;
        spec.compose.external_links = self.links;
        self.warnings
    }
}

/// Reads `Links` as `NAME` or `NAME:ALIAS`. DNS knows containers only by their names, so an id is resolved here.
pub(crate) fn links(fields: &mut Fields, existing: &dyn Existing) -> Result<Vec<String>> {
    let resolve = |link: &String| {
        // `docker inspect` shows a link as `/db:/web/db`.
        let parts = link.split(':');
        let mut parts = parts.map(|part| part.rsplit('/').next().unwrap_or(part));
        let target = parts.next().unwrap_or_default();
        let name = existing.container_name(target);
        match (name.filter(|name| name != target), parts.next()) {
            (Some(name), alias) => format!("{name}:{}", alias.unwrap_or(target)),
            (None, Some(alias)) => format!("{target}:{alias}"),
            (None, None) => target.to_owned(),
        }
    };
    Ok(fields.list("Links")?.iter().map(resolve).collect())
}

/// Returns the attribute `ports`.
fn ports(host: &mut Fields, config: &Object) -> Result<Vec<Value>> {
    let bindings: BTreeMap<String, Option<Vec<Value>>> = host.get("PortBindings")?;
    let mut bindings = BTreeMap::from_iter(
        bindings
            .into_iter()
            .map(|(port, hosts)| (with_protocol(&port), hosts.unwrap_or_default())),
    );
    if host.flag("PublishAllPorts")? {
        for port in config
            .get("ExposedPorts")
            .and_then(Value::as_object)
            .into_iter()
            .flat_map(Object::keys)
        {
            bindings.entry(with_protocol(port)).or_default();
        }
    }
    let mut ports = Vec::new();
    for (port, mut hosts) in bindings {
        let (target, protocol) = port.split_once('/').unwrap_or_default();
        let target: u16 = target
            .parse()
            .map_err(|_| Error::invalid(format!("invalid port specification: {port:?}")))?;
        hosts.resize(hosts.len().max(1), Value::Null);
        for binding in hosts {
            let binding = Fields::new(host.path(&format!("PortBindings.{port}.")), binding)?;
            let mut entry = renamed(binding, &[("HostIp", "host_ip"), ("HostPort", "published")])?;
            (entry["target"], entry["protocol"]) = (json!(target), json!(protocol));
            ports.push(entry);
        }
    }
    Ok(ports)
}

/// Reads the settings of a container in one network.
pub(crate) fn attachment(mut settings: Fields, site: &client::Site) -> Result<Attachment> {
    let addresses = [
        ("IPv4Address", "ipv4_address"),
        ("IPv6Address", "ipv6_address"),
        ("LinkLocalIPs", "link_local_ips"),
    ];
    let mut attribute = renamed(settings.object("IPAMConfig")?, &addresses)?;
    let mut aliases = settings.list("Aliases")?;
    aliases.sort();
    aliases.dedup();
    attribute["aliases"] = aliases.into();
    let mut options: BTreeMap<String, String> = settings.get("DriverOpts")?;
    options.retain(|name, _| DRIVER_OPTIONS.contains(&name.as_str()));
    attribute["driver_opts"] = json!(options);
    for (field, name) in [("MacAddress", "mac_address"), ("GwPriority", "gw_priority")] {
        attribute[name] = settings.take(field);
    }
    // Clients send back the results that `inspect` has shown.
    settings.skip(&[
        "NetworkID",
        "EndpointID",
        "Gateway",
        "IPAddress",
        "IPPrefixLen",
        "IPv6Gateway",
        "GlobalIPv6Address",
        "GlobalIPv6PrefixLen",
        "DNSNames",
    ]);
    let mut file = ComposeFile::new();
    file.set(
        settings.path("*"),
        "networks",
        json!({"joined": without_zeros(attribute)}),
    );
    settings.finish()?;
    file.begin("networks", "joined");
    file.set(String::new(), "external", true);
    let service = file
        .load(site)?
        .services
        .remove(SERVICE)
        .unwrap_or_default();
    Ok(service
        .networks
        .values()
        .next()
        .cloned()
        .unwrap_or_default())
}
