//! Starts builds, and checks the images of restricted sources.

use api::node::{BuildProgress, CheckImageRequest, Done, ImageBuildRequest, Restriction};
use tonic::{Response, Status};

use super::images::with_config;
use super::{Answer, Answers, NodeService};

impl NodeService {
    pub(super) async fn build(
        &self,
        request: ImageBuildRequest,
        restriction: Option<Restriction>,
    ) -> Response<Answers<BuildProgress>> {
        let (config, variables) = (request.docker_config.clone(), request.environment.clone());
        let mut credentials = with_config(self.credentials.clone(), config, variables);
        if let Some(logins) = self.stored_logins(&request.stack) {
            credentials = logins.add_to(credentials, "").await;
        }
        let progress = self.builder.build(request, credentials, restriction);
        Response::new(Box::pin(progress))
    }

    pub(super) async fn check_for_source(&self, request: CheckImageRequest) -> Answer<Done> {
        let name = request.reference;
        let Some(restriction) = request.restriction else {
            // The node that gets a task checks an image that this one lacks.
            if let Ok(Some(image)) = self.images.get(&name) {
                let (name, _) = images::Variant::split(&name);
                (self
                    .builder
                    .check_signature(name, image.id, &image.processor))
                .await?;
            }
            return Ok(Response::new(Done {}));
        };
        let checked = self
            .builder
            .check_image(&restriction, &name, &self.credentials);
        checked.await.map_err(Status::permission_denied)?;
        Ok(Response::new(Done {}))
    }
}
