//! Decides whether an image may run under its name. A good signature is checked once, and the state keeps the result.

use api::dispatch::SignatureRequest;
use cluster::{ChangeKind, ResourceAction, TrustAction};
use tonic::Status;

pub(super) struct Signatures {
    state: manager::StateHandle,
    verifier: agent::Verifier,
    /// The replicas of a service ask at the same time, and only the first needs `cosign`. An image's id chooses one of
    /// these locks, so that a slow registry delays few others.
    turns: [tokio::sync::Mutex<()>; 16],
}

impl Signatures {
    pub(super) fn new(manager: &manager::Manager, config: &agent::AgentConfig) -> Self {
        Self {
            state: manager.state(),
            verifier: agent::Verifier::new(config),
            turns: Default::default(),
        }
    }

    /// Returns the key that has signed an image, or why there is none. The request names no stack, so each stored login
    /// for the registry is tried, and then the node's own.
    async fn signer(
        &self,
        request: SignatureRequest,
        keys: Vec<String>,
    ) -> Result<Result<String, String>, Status> {
        let name = request.name.clone();
        let logins = self
            .state
            .read(move |state| state.logins_for_registry_of(&name));
        let mut logins = logins.await?;
        logins.dedup();
        let mut reasons = Vec::new();
        for (registry, digest) in logins {
            let login = Some((registry, self.state.blob(&digest).await?));
            match self
                .verifier
                .signer(request.clone(), keys.clone(), login)
                .await
            {
                Ok(key) => return Ok(Ok(key)),
                Err(reason) => reasons.push(reason),
            }
        }
        let found = self.verifier.signer(request, keys, None).await;
        Ok(found.map_err(|reason| reasons.pop().unwrap_or(reason)))
    }

    /// Returns the prefix and the keys that an image must be checked with, unless it may run.
    async fn keys_to_check(
        &self,
        request: &SignatureRequest,
    ) -> Result<Option<(String, Vec<String>)>, Status> {
        let (name, id) = (request.name.clone(), request.id.clone());
        let found = self.state.read(move |state| {
            let (prefix, trust) = state.trust_for(&name)?;
            let is_signed = trust.keys.values().any(|images| images.contains(&id));
            (!is_signed).then(|| (prefix.clone(), trust.keys.keys().cloned().collect()))
        });
        found.await
    }
}

#[tonic::async_trait]
impl api::Signatures for Signatures {
    async fn check(&self, request: SignatureRequest) -> Result<(), Status> {
        if self.keys_to_check(&request).await?.is_none() {
            return Ok(());
        }
        let sum: usize = request.id.bytes().map(usize::from).sum();
        let _turn = self.turns[sum % self.turns.len()].lock().await;
        let Some((prefix, keys)) = self.keys_to_check(&request).await? else {
            return Ok(());
        };
        let (name, image) = (request.name.clone(), request.id.clone());
        let key = self.signer(request, keys).await?.map_err(|reason| {
            Status::failed_precondition(format!(
                "image `{name}` needs a signature: {reason}; see `orc trust ls`"
            ))
        })?;
        let action = ResourceAction::Trust(prefix, TrustAction::Signed { key, image });
        self.state.submit(ChangeKind::SetResource(action)).await
    }
}

impl std::fmt::Debug for Signatures {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Signatures")
    }
}
