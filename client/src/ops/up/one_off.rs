//! Chooses the image of `orc run` by the rules of `up`. Its node may have an older image of that name.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::{ApplyStack, ServiceSpec, StackName, StackSpec};

use super::{MovedTags, Up, newer_images, pin, single_machine};
use crate::Client;
use crate::failure::Outcome;
use crate::ops::images::{BuiltImages, NeededImages, Platforms};
use crate::report::Report;

/// The images that an `orc run` has built. Any other build can move their names.
#[derive(Default)]
pub struct RunImages(BuiltImages);

impl RunImages {
    /// Like [`NeededImages::ensure`], but remembers the ids.
    pub async fn ensure(
        needed: &NeededImages<'_>,
        client: &mut Client,
        output: &dyn Report,
    ) -> Outcome<Self> {
        let built = needed.ensure_for(Platforms::Needed, client, output).await?;
        Ok(Self(built))
    }

    /// Makes [`Up::resolve_images`] choose these images for the dependencies.
    pub fn share_with(&self, up: &mut Up) {
        up.built.clone_from(&self.0);
    }

    /// Makes the pull that is due for the container of a service, and gives it the id of its image.
    pub async fn pin(
        &self,
        client: &mut Client,
        stack: &StackName,
        (service, spec): (&str, &mut ServiceSpec),
        output: &dyn Report,
    ) -> Outcome {
        let mut put = ApplyStack::new(StackSpec {
            name: stack.clone(),
            services: [(service.to_owned(), Arc::new(spec.clone()))].into(),
            networks: BTreeMap::new(),
            volumes: BTreeMap::new(),
        });
        let choices = (MovedTags::Apply, &self.0);
        let view = client.stack(&stack.0).await?;
        if client.site.is_node() {
            // The service's image counts if the only manager that knows its name is down.
            pin::pin(client, view.as_ref(), &mut put, choices, output).await?;
        } else {
            single_machine::pin_present(client, None, &mut put, choices, output).await?;
        }
        // A one-off has no jobs, so only the deployed services say which tags `x-update` follows.
        let deployed = view.iter().flat_map(|view| view.services.values());
        let followed = newer_images::followed_tags(deployed.map(|service| &service.spec));
        let names = (&super::selected_services(&put), &followed);
        newer_images::keep_updates(client, view.as_ref(), &mut put, names, output).await?;
        let pinned = put.spec.services.get(service);
        spec.image_id = pinned.and_then(|pinned| pinned.image_id.clone());
        Ok(())
    }
}
