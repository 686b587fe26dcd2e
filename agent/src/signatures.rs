//! Asks whether an image may run under its name, and lets a manager find that out.

use api::dispatch::SignatureRequest;
use images::{Credentials, Image, Signed};
use tonic::transport::Channel;

use crate::core::{Failure, FailureKind};
use crate::pull::on_own_thread;

/// Asks the manager. The task asks again after a refusal, because the signature may follow.
pub(crate) async fn check(manager: &Channel, name: &str, image: &Image) -> Result<(), Failure> {
    let mut client = api::dispatch_client(manager.clone());
    let answer = client.check_signature(SignatureRequest {
        name: name.to_owned(),
        id: image.id.clone(),
        digest: image.digest.clone().unwrap_or_default(),
        architecture: image.processor.clone(),
    });
    answer.await.map(drop).map_err(|status| Failure {
        message: status.message().to_owned(),
        kind: FailureKind::Transient,
    })
}

/// Finds signatures with the logins of this node.
pub struct Verifier(Credentials);

impl Verifier {
    /// Uses the logins that the agent uses.
    #[must_use]
    pub fn new(config: &crate::AgentConfig) -> Self {
        Self(crate::credentials(config))
    }

    /// Returns the key that has signed an image. `login` is a registry with a stored login for it.
    ///
    /// # Errors
    ///
    /// Fails with the reason why the image does not count as signed.
    pub async fn signer(
        &self,
        request: SignatureRequest,
        keys: Vec<String>,
        login: Option<(String, Vec<u8>)>,
    ) -> Result<String, String> {
        let mut credentials = self.0.clone();
        if let Some((registry, entry)) = login {
            credentials.add_login(&registry, &entry);
        }
        let found = on_own_thread(async move || {
            let SignatureRequest {
                name,
                id,
                digest,
                architecture,
            } = &request;
            let image = Signed {
                name,
                id,
                digest,
                architecture: if architecture.is_empty() {
                    images::ARCHITECTURE
                } else {
                    architecture
                },
            };
            Ok(image.signer(keys, &credentials).await)
        });
        found.await.map_err(|error| crate::chain(&error))?
    }
}
