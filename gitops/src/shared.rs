//! Creates the networks and volumes that `orc.yaml` declares. A commit never removes or changes one.

use cluster::{ChangeKind, ResourceAction, State};
use tonic::{Code, Status};

use crate::Follower;

impl Follower {
    /// Creates the missing ones. The inner error is a mistake of the commit.
    pub(crate) async fn create_shared(
        &self,
        source: &str,
        declared: Vec<ResourceAction>,
    ) -> Result<Result<(), String>, Status> {
        let source = source.to_owned();
        let changes = match self
            .0
            .sources
            .read(move |state| missing(state, &source, declared))
            .await?
        {
            Ok(changes) => changes,
            Err(mistake) => return Ok(Err(mistake)),
        };
        for change in changes {
            match self.0.sources.submit(change).await {
                Err(status) if status.code() != Code::Unavailable => {
                    return Ok(Err(format!("orc.yaml: {}", status.message())));
                }
                result => result?,
            }
        }
        Ok(Ok(()))
    }
}

/// Returns the changes that create the missing ones. Fails if one exists without an option that the file gives it.
pub(crate) fn missing(
    state: &State,
    source: &str,
    declared: Vec<ResourceAction>,
) -> Result<Vec<ChangeKind>, String> {
    let mut changes = Vec::new();
    for action in declared {
        let (kind, name, is_same) = match &action {
            ResourceAction::CreateNetwork(spec) => {
                let allowed = state.check_shared_network(source, spec);
                allowed.map_err(|refusal| format!("orc.yaml: {}", refusal.with_hint()))?;
                let found = state
                    .networks
                    .get(&spec.name)
                    .map(|found| &found.spec.compose);
                let essence = |network: &cluster::compose_spec::Network| {
                    (
                        network.internal,
                        network.enable_ipv6,
                        network.ipam.clone(),
                        network.driver_opts.clone(),
                    )
                };
                let is_plain = spec.compose == Default::default();
                (
                    "network",
                    &spec.name.0,
                    found.map(|found| is_plain || essence(found) == essence(&spec.compose)),
                )
            }
            ResourceAction::CreateVolume(spec) => {
                let (found, is_plain) = (
                    state.volumes.get(&spec.name),
                    spec.compose == Default::default(),
                );
                (
                    "volume",
                    &spec.name.0,
                    found.map(|found| is_plain || found.spec.has_same_data(spec)),
                )
            }
            _ => continue,
        };
        match is_same {
            None => changes.push(ChangeKind::SetResource(action)),
            Some(true) => {}
            Some(false) => {
                return Err(format!(
                    "orc.yaml: {kind} `{name}` exists with other options; keep those, or choose another name"
                ));
            }
        }
    }
    Ok(changes)
}
