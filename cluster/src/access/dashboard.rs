//! The shared dashboard as an ordinary service on each manager, so that the reverse proxy routes to it like to any other.

use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::{FileDigests, FileKind, ServiceKey, StackName, StackSpec, State};

/// The port in the dashboard's container.
pub const DASHBOARD_PORT: u16 = 8080;
/// The request header with [`ForwardAuth::proof`].
pub const PROOF_HEADER: &str = "orc-proxy-proof";

/// No project can have a dot in its name.
const STACK: &str = "orc.ui";

/// The choices of `orc ui enable`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DashboardSettings {
    /// The host name.
    pub host: String,
    /// The external secret with the certificate; `None` orders one.
    pub certificate: Option<String>,
    /// The service that names the user, in place of login links.
    pub auth: Option<ForwardAuth>,
}

/// An authentication service in front of the dashboard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForwardAuth {
    /// The service.
    pub service: ServiceKey,
    /// The port and path of its check: `9091/verify`.
    pub endpoint: String,
    /// The response header with the user's name.
    pub header: String,
    /// A secret that the reverse proxy adds to each request. Any process of a node can connect to a container, and could
    /// otherwise name any user.
    pub proof: String,
}

/// Returns the service that serves the dashboard.
#[must_use]
pub fn dashboard_service() -> ServiceKey {
    ServiceKey::new(&StackName(STACK.to_owned()), "dashboard")
}

impl StackName {
    /// Returns whether this is the stack of the shared dashboard.
    #[must_use]
    pub fn is_dashboard(&self) -> bool {
        self.0 == STACK
    }

    /// Returns whether the stack belongs to the engine. Such a stack is not listed, and has no history.
    #[must_use]
    pub fn is_system(&self) -> bool {
        self.is_proxy() || self.is_dashboard()
    }
}

impl State {
    /// Returns the URL of the shared dashboard, if that is enabled.
    #[must_use]
    pub fn dashboard_url(&self) -> Option<String> {
        let route = self.service(&dashboard_service())?.spec.routes().pop()?;
        let url = self.routing.settings.url(&route);
        self.dashboard
            .as_ref()
            .map(|_| url.trim_end_matches('/').to_owned())
    }

    /// Returns the authentication service that names the users of the dashboard, if there is one.
    pub(crate) fn dashboard_login_service(&self) -> Option<&ServiceKey> {
        Some(&self.dashboard.as_ref()?.auth.as_ref()?.service)
    }

    pub(crate) fn dashboard_spec(&self, settings: &DashboardSettings) -> Result<StackSpec, String> {
        let mut route = json!({"host": settings.host, "port": DASHBOARD_PORT});
        let mut command = vec!["demo", "dashboard", &settings.host];
        let mut digests = FileDigests::default();
        if let Some(secret) = &settings.certificate {
            route["certificate"] = json!(secret);
            digests
                .secrets
                .insert(secret.clone(), FileKind::Secret.key(secret));
        }
        if let Some(auth) = &settings.auth {
            let forward = format!("{}:{}", auth.service.service, auth.endpoint);
            route["auth"] =
                json!({"forward": forward, "stack": auth.service.stack, "headers": [auth.header]});
            route["headers"] = json!({"request": {PROOF_HEADER: auth.proof}});
            command.push(&auth.header);
        }
        let mut service = self.system_service(DASHBOARD_PORT);
        service["command"] = json!(command);
        service["x-routes"] = json!([route]);
        // Open pages never end their requests, and reconnect to another replica.
        service["stop_grace_period"] = json!("1s");
        // Workers have no state to check users against.
        service["deploy"]["placement"] = json!({"constraints": ["node.role==manager"]});
        let project = json!({"name": STACK, "services": {dashboard_service().service: service}});
        StackSpec::of_system(&project, &digests)
    }
}
