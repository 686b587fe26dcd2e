//! Gets the registry logins that the managers store. They are kept only for one pull or build.

use api::dispatch::LoginsRequest;
use images::Credentials;
use tonic::transport::Channel;

use crate::limits::LOGINS_WAIT;

/// Asks the manager for the logins of one stack.
#[derive(Clone)]
pub(crate) struct StoredLogins {
    pub(crate) manager: Channel,
    /// Empty for an image that no particular stack has asked for.
    pub(crate) stack: String,
}

impl StoredLogins {
    /// Adds the logins that an image or its build may need. Without an answer, the other logins may still be enough.
    pub(crate) async fn add_to(&self, mut credentials: Credentials, image: &str) -> Credentials {
        let request = LoginsRequest {
            stack: self.stack.clone(),
            image: image.to_owned(),
        };
        let mut client = api::dispatch_client(self.manager.clone());
        if let Ok(Ok(reply)) = tokio::time::timeout(LOGINS_WAIT, client.get_logins(request)).await {
            let reply = reply.into_inner();
            for (registry, entry) in reply.logins {
                credentials.add_login(&registry, &entry);
            }
            credentials.stack = Some(reply.stack).filter(|stack| !stack.is_empty());
        }
        credentials
    }
}
