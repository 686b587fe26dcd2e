//! Requests about builds, registries and the space that images use.

use api::node::{
    BuildCacheReply, BuildCacheRequest, BuildLogRequest, BuildSourcesReply, BuildSourcesRequest,
    Image, ImageBytes, ImageFromDockerRequest, ImageListRequest, ImageProgress, ImagePruneReply,
    ImagePruneRequest, ImagePushRequest, ImageTagRequest, LoginReply, LoginRequest,
};
use tonic::Streaming;

use crate::Reply;
use crate::client::{Client, refusal};
use crate::failure::Outcome;

impl Client {
    /// Uploads an image. The last message has its digest.
    pub async fn push(
        &mut self,
        mut request: ImagePushRequest,
    ) -> Outcome<Streaming<ImageProgress>> {
        request.environment = self.environment();
        crate::remote::send_logins(
            &self.site,
            &request.reference,
            &mut request.docker_config,
            &mut request.environment,
        )
        .await;
        let doing = format!("cannot push `{}`", request.reference);
        let reply = self.node.image_push(self.request(request)).await;
        reply.or_refused(&doing)
    }

    /// Returns the image with a name or an id, with its configuration.
    pub async fn image_details(&mut self, reference: &str) -> Outcome<Option<Image>> {
        let request = ImageListRequest {
            reference: Some(reference.to_owned()),
            with_config: true,
        };
        let reply = self.node.image_list(self.request(request)).await;
        Ok(reply.or_refused("cannot read the image")?.images.pop())
    }

    /// Returns what the last build of an image on this node has read, or nothing if that is unknown.
    pub(crate) async fn build_sources(&mut self, name: String) -> BuildSourcesReply {
        let reply = self
            .node
            .build_sources(self.request(BuildSourcesRequest { name }))
            .await;
        reply.map(tonic::Response::into_inner).unwrap_or_default()
    }

    /// Gives an image a further name. Another image with that name loses it.
    pub async fn tag_image(&mut self, reference: &str, name: &str) -> Outcome {
        let request = ImageTagRequest {
            reference: reference.to_owned(),
            name: name.to_owned(),
        };
        let reply = self.node.image_tag(self.request(request)).await;
        reply
            .or_refused(&format!("cannot tag `{reference}`"))
            .map(drop)
    }

    /// Checks and stores credentials for a registry, or removes them.
    pub async fn log_in(&mut self, mut request: LoginRequest) -> Outcome<LoginReply> {
        request.environment = self.environment();
        let doing = match request.user.is_empty() {
            true => "cannot log out",
            false => "cannot log in",
        };
        let reply = self.node.login(self.request(request)).await;
        reply.or_refused(doing)
    }

    /// Removes the names or IDs that `select` chooses, unless a container or a kept revision needs their image.
    pub async fn remove_old_images(&mut self, select: impl Fn(Image) -> Vec<String>) -> Outcome {
        let request = self.request(ImageListRequest::default());
        let reply = self.node.image_list(request).await;
        let listed = reply.or_refused("cannot list images")?;
        let images = listed.images.into_iter();
        let unneeded = images.filter(|image| !listed.kept.contains(&image.id));
        for reference in Vec::from_iter(unneeded.flat_map(select)) {
            // An image that a container uses stays until the next call.
            let _ = self.remove_images(vec![reference], false).await;
        }
        Ok(())
    }

    /// Removes cached build steps and unused images.
    pub async fn prune_images(&mut self, request: ImagePruneRequest) -> Outcome<ImagePruneReply> {
        let reply = self.node.image_prune(self.request(request)).await;
        reply.or_refused("cannot remove unused images")
    }

    /// Copies a missing image from a Docker daemon. Calls `begin` first, and returns true, if the daemon has the image.
    pub async fn copy_from_docker(
        &mut self,
        request: ImageFromDockerRequest,
        begin: impl FnOnce(),
    ) -> Outcome<bool> {
        let doing = format!("cannot copy `{}` from Docker", request.reference);
        let failed = |status| refusal(&doing, &status);
        let reply = self.node.image_from_docker(self.request(request)).await;
        let mut stream = reply.map_err(failed)?.into_inner();
        if stream.message().await.map_err(failed)?.is_none() {
            return Ok(false);
        }
        begin();
        stream.message().await.map(|_| true).map_err(failed)
    }

    /// Returns the size of the build cache.
    pub async fn build_cache(&mut self) -> Outcome<BuildCacheReply> {
        let reply = self
            .node
            .build_cache(self.request(BuildCacheRequest {}))
            .await;
        reply.or_refused("cannot read the size of the build cache")
    }

    /// Returns the output of the last build of an image.
    pub async fn build_log(&mut self, name: String) -> Outcome<Streaming<ImageBytes>> {
        let reply = self
            .node
            .build_log(self.request(BuildLogRequest { name }))
            .await;
        reply.or_refused("cannot read the output of the build")
    }
}
