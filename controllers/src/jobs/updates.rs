//! Performs the stages of `x-update` that need registries or the image store.

use std::collections::BTreeMap;

use client::Client;
use client::failure::{Failure, Outcome};
use client::ops::outdated;
use cluster::updates::{Replacement, Usage};
use cluster::{ApplyStack, KnownImages, ServiceKey, StackName};
use tonic::Status;

use super::Jobs;
use super::core::{Reply, RunError};

impl Jobs {
    /// Returns a client that has the registry logins of a stack.
    pub(super) async fn client_of(&self, stack: &StackName) -> Result<Client, Status> {
        let mut client = self.context.client().await?;
        client.use_logins_of(&stack.0);
        Ok(client)
    }
}

impl From<Failure> for RunError {
    fn from(failure: Failure) -> Self {
        failure.in_one_line().into()
    }
}

/// Fails unless it knows of each image of a service whether its tag has moved.
pub(super) async fn check(mut client: Client, key: &ServiceKey) -> Outcome<Reply> {
    let history = client.history(&key.stack.0).await?.unwrap_or_default();
    if history.unknown_bases().any(|name| *name == key.service) {
        return Err(outdated::unknown_bases(&key.service));
    }
    let mut images = history.deployed_images();
    images.retain(|image| image.service == key.service);
    let mut tags = BTreeMap::new();
    for (old, found) in outdated::check(&mut client, &history, images).await? {
        let found = found.map_err(Failure::new)?;
        // A base from this machine is typically the build of another service.
        if found.digest.is_empty() && old.usage != Usage::Base {
            let name = cluster::updates::split_name(&old.name).0;
            return Err(Failure::new(format!(
                "image `{name}` was built, loaded or tagged here, so orc does not know its registry"
            ))
            .hint(format!(
                "run `orc image pull {name}`, or set `x-update: false`"
            )));
        }
        tags.insert(old.name, found);
    }
    Ok(Reply::Checked { tags })
}

/// Fails if the new images of a request would not find their data.
pub(super) async fn check_data(client: Client, request: &mut ApplyStack) -> Outcome<KnownImages> {
    let mut result = client.check_data_of_update(request).await;
    if let (Err(Failure::Problem(problem)), Some(update)) = (&mut result, &request.update) {
        let images = Replacement::describe(&update.replacements);
        problem.message = format!("cannot deploy the newer {images}: {}", problem.message);
        // The usual advice is for a user who has changed the file.
        problem.hint = None;
    }
    result
}
