//! The proxy as an ordinary global service, so that it is placed, confined, updated and reached like any other.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::{
    Availability, FileDigests, NetworkName, Node, Role, ServiceKey, StackName, StackSpec, State,
};

/// The port for plain HTTP in the proxy's container.
pub const HTTP_PORT: u16 = 8080;
/// The port for HTTPS there.
pub const HTTPS_PORT: u16 = 8443;
/// The port for the health checks of load balancers there.
pub const HEALTH_PORT: u16 = 8081;
/// The socket at which the proxy or the shared dashboard reaches the engine of its node.
pub const SOCKET: &str = "/run/orc.sock";

/// No project can have a dot in its name.
const STACK: &str = "orc.routes";
const SERVICE: &str = "proxy";

impl StackName {
    /// Returns whether this is the stack of the proxy. It belongs to the engine, and is not listed.
    #[must_use]
    pub fn is_proxy(&self) -> bool {
        self.0 == STACK
    }
}

impl NetworkName {
    /// Returns whether this is the network of the proxy.
    #[must_use]
    pub fn is_of_proxy(&self) -> bool {
        self.0.strip_prefix(STACK) == Some("_default")
    }
}

impl ServiceKey {
    /// Returns the service that serves all routes.
    #[must_use]
    pub fn proxy() -> Self {
        Self::new(&StackName(STACK.to_owned()), SERVICE)
    }

    /// Returns whether this is that service.
    #[must_use]
    pub fn is_proxy(&self) -> bool {
        self.stack.is_proxy() && self.service == SERVICE
    }
}

impl State {
    /// Returns whether the proxy has its default placement. It holds the private keys of all routes, and sees the sessions of
    /// the dashboard. The proxies of an earlier release stay until the upgrade replaces them.
    fn keeps_proxy_on_managers(&self, settings: &super::Settings) -> bool {
        settings.constraints.is_empty()
            && !self
                .nodes
                .keys()
                .any(|node| self.runs_previous_release(*node))
    }

    /// Returns the availability of a node for one service. The proxy ignores a cordon or a drain if no manager is active,
    /// because all routes would stop.
    #[must_use]
    pub fn availability_for(&self, service: &ServiceKey, node: &Node) -> Availability {
        let is_active_manager = |node: &Node| {
            node.member.role == Role::Manager
                && node.member.availability == Availability::Active
                && !node.state.is_down()
        };
        let is_last_place = service.is_proxy()
            && !node.member.stops_tasks
            && self.keeps_proxy_on_managers(&self.routing.settings)
            && !self.nodes.values().any(is_active_manager);
        match is_last_place {
            true => Availability::Active,
            false => node.member.availability,
        }
    }

    /// Returns the stack of the proxy for these settings.
    ///
    /// # Errors
    /// A constraint is invalid.
    pub(crate) fn proxy_spec(&self, settings: &super::Settings) -> Result<StackSpec, String> {
        let (http, https) = settings.ports();
        let port = |host: u16, target: u16| json!({"published": host.to_string(), "target": target, "protocol": "tcp"});
        let mut ports = vec![port(http, HTTP_PORT), port(https, HTTPS_PORT)];
        if let Some(number) = settings.front.health_port {
            let mut health = port(number, HEALTH_PORT);
            // A node without a proxy forwards the other ports to another node, but must fail its health check.
            if self.nodes.len() > 1 {
                health["mode"] = json!("host");
            }
            ports.push(health);
        }
        let mut service = self.system_service(HTTP_PORT);
        service["command"] = json!(["demo", "proxy"]);
        service["ports"] = json!(ports);
        service["stop_grace_period"] = json!("40s");
        service["deploy"]["placement"]["constraints"] = match self.keeps_proxy_on_managers(settings)
        {
            true => json!(["node.role==manager"]),
            false => json!(settings.constraints),
        };
        // Without IPv6, the engine would have to carry the connections of such clients, and hide their addresses.
        let mut network = json!({"enable_ipv6": true});
        if let Some(subnet) = settings.subnet {
            network["ipam"] = json!({"config": [{"subnet": subnet}]});
        }
        let project = json!({"name": STACK, "services": {SERVICE: service}, "networks": {"default": network}});
        StackSpec::of_system(&project, &FileDigests::default())
    }

    /// Returns the attributes that the proxy and the shared dashboard have in common. Each is ready once it listens on `port`.
    pub(crate) fn system_service(&self, port: u16) -> Value {
        // Each container runs the program of its own node. This label replaces them once, when the last node is upgraded.
        let numbers = |program: &&String| {
            Vec::from_iter(program.split('.').map(|part| part.parse::<u32>().ok()))
        };
        let oldest = self
            .nodes
            .values()
            .map(|node| &node.description.program)
            .min_by_key(numbers);
        let labels = BTreeMap::from_iter(oldest.map(|program| ("orc.program", program)));
        json!({
            "image": units::BUILT_IN_IMAGE, "labels": labels,
            "user": "65534:65534", "read_only": true, "cap_drop": ["ALL"], "security_opt": ["no-new-privileges:true"],
            "restart": "always",
            "x-probe": {"tcp": port},
            "healthcheck": {"start_period": "1m", "start_interval": "20ms", "interval": "30s"},
            "deploy": {"mode": "global", "update_config": {"order": "start-first", "monitor": "1s"}},
        })
    }
}

impl StackSpec {
    /// Translates the project of one of the engine's own stacks.
    pub(crate) fn of_system(project: &Value, files: &FileDigests) -> Result<Self, String> {
        // `from_value` would compile a second deserializer for every Compose type.
        let project =
            serde_json::from_slice(&crate::json(project)).map_err(|error| error.to_string())?;
        let spec = StackSpec::from_project(&project, files);
        spec.map_err(|errors| errors.0.into_iter().map(|error| error.problem).collect())
    }
}
