//! Requests about one node: containers, logs, images and host ports.

use api::node::{
    BuildProgress, CheckImageRequest, CheckPortsReply, CheckPortsRequest, CommitRequest, CopyPart,
    CopyRequest, ExecInput, ExecOutput, Image, ImageBuildRequest, ImageBytes, ImageListRequest,
    ImageProgress, ImagePullRequest, ImageRemoveRequest, ImageResolveRequest, ImageSaveRequest,
    LogLine, LogsRequest, PauseRequest, Port, Process, RestrictedBuildRequest, Restriction,
    RunningPulls, SignalRequest, StatsReply, StatsRequest, TaskRequest, WatchPullsRequest,
};
use api::relay::NODE_HEADER;
use tokio_stream::Stream;
use tonic::{Request, Streaming};

use crate::Reply;
use crate::client::{Client, refusal};
use crate::failure::{Failure, Outcome};
use crate::remote;
use crate::status::pulls::Pulls;

impl Client {
    /// Creates a request for this client's node.
    pub fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        // Hexadecimal digits are always valid in a header.
        if let Some(id) = self.target.and_then(|node| node.to_string().parse().ok()) {
            request.metadata_mut().insert(NODE_HEADER, id);
        }
        request
    }

    /// Returns the variables that credential helpers get. They can hold secrets, so they stay on this host.
    pub(crate) fn environment<T: FromIterator<(String, String)>>(&self) -> T {
        let variables = crate::project::environment().into_iter();
        variables
            .filter(|_| self.target.is_none() && self.site.host().is_none())
            .collect()
    }

    /// Returns a small file of the node, unless it does not exist.
    pub async fn read_host_file(&mut self, path: &str) -> Outcome<Option<Vec<u8>>> {
        let request = self.request(api::node::HostFileRequest {
            path: path.to_owned(),
        });
        let reply = self.node.read_host_file(request).await;
        let reply = reply.map_err(|status| refusal("cannot read the file", &status))?;
        Ok(reply.into_inner().content)
    }

    /// Returns which of these host ports are in use, and problems of the host firewall.
    pub async fn check_ports(&mut self, ports: Vec<Port>) -> Outcome<CheckPortsReply> {
        let reply = self
            .node
            .check_ports(self.request(CheckPortsRequest { ports }))
            .await;
        reply.or_refused("cannot check the host ports")
    }

    /// Returns a stream of log lines.
    pub async fn logs(&mut self, request: LogsRequest) -> Outcome<Streaming<LogLine>> {
        let reply = self.node.logs(self.request(request)).await;
        reply.or_refused("cannot read the logs")
    }

    /// Runs a command in a running container.
    pub async fn exec(
        &mut self,
        input: impl Stream<Item = ExecInput> + Send + 'static,
    ) -> Outcome<Streaming<ExecOutput>> {
        let reply = self.node.exec(self.request(input)).await;
        reply.or_refused("cannot run the command")
    }

    /// Attaches to the main process of a container.
    pub async fn attach(
        &mut self,
        input: impl Stream<Item = ExecInput> + Send + 'static,
    ) -> Outcome<Streaming<ExecOutput>> {
        let reply = self.node.attach(self.request(input)).await;
        reply.or_refused("cannot attach to the container")
    }

    /// Sends a signal to the main process of a container.
    pub async fn signal(&mut self, task: &str, signal: i32) -> Outcome {
        let request = self.request(SignalRequest {
            task: task.to_owned(),
            signal,
        });
        let reply = self.node.signal(request).await;
        reply.or_refused("cannot send the signal").map(drop)
    }

    /// Pauses or resumes a container.
    pub async fn pause(&mut self, task: &str, paused: bool) -> Outcome {
        let request = self.request(PauseRequest {
            task: task.to_owned(),
            paused,
        });
        let reply = self.node.pause(request).await;
        reply
            .or_refused("cannot pause or unpause the container")
            .map(drop)
    }

    /// Returns the processes in a container.
    pub async fn top(&mut self, task: &str) -> Outcome<Vec<Process>> {
        let request = self.request(TaskRequest {
            task: task.to_owned(),
        });
        let reply = self.node.top(request).await;
        Ok(reply.or_refused("cannot list the processes")?.processes)
    }

    /// Returns the resource usage of containers.
    pub async fn stats(&mut self, tasks: Vec<String>) -> Outcome<StatsReply> {
        let reply = self.node.stats(self.request(StatsRequest { tasks })).await;
        reply.or_refused("cannot read the resource usage")
    }

    /// Returns an archive of a file or directory in a container.
    pub async fn copy_out(&mut self, request: CopyRequest) -> Outcome<Streaming<ImageBytes>> {
        let doing = format!("cannot copy `{}`", request.path);
        let reply = self.node.copy_out(self.request(request)).await;
        reply.or_refused(&doing)
    }

    /// Unpacks an archive in a container.
    pub async fn copy_in(
        &mut self,
        parts: impl Stream<Item = CopyPart> + Send + 'static,
    ) -> Outcome {
        let reply = self.node.copy_in(self.request(parts)).await;
        reply.or_refused("cannot copy into the container").map(drop)
    }

    /// Returns an archive of a container's files, without its mounts.
    pub async fn export(&mut self, task: &str) -> Outcome<Streaming<ImageBytes>> {
        let request = self.request(TaskRequest {
            task: task.to_owned(),
        });
        let reply = self.node.export(request).await;
        reply.or_refused("cannot export the container")
    }

    /// Creates an image from a container, and returns its id.
    pub async fn commit(&mut self, request: CommitRequest) -> Outcome<String> {
        let reply = self.node.commit(self.request(request)).await;
        Ok(reply
            .or_refused("cannot create an image from the container")?
            .id)
    }

    /// Returns a client whose builds use the logins in this `config.json`; those of the engine if the path is empty.
    #[must_use]
    pub fn with_logins(self, path: String) -> Self {
        Self {
            logins: Some(path),
            ..self
        }
    }

    /// Makes all further pulls and builds use the registry logins that are stored for a stack.
    pub fn use_logins_of(&mut self, stack: &str) {
        stack.clone_into(&mut self.logins_of);
    }

    /// Builds an image.
    pub async fn build(
        &mut self,
        mut request: ImageBuildRequest,
    ) -> Outcome<Streaming<BuildProgress>> {
        request.environment = self.environment();
        request.stack.clone_from(&self.logins_of);
        request.docker_config = self.logins.clone().unwrap_or(request.docker_config);
        let values = request
            .args
            .values()
            .chain(request.contexts.values())
            .chain([&request.dockerfile]);
        let text = Vec::from_iter(values.map(String::as_str)).join("\n");
        match self.target {
            // Another node uses its own logins.
            Some(_) => request.docker_config.clear(),
            None => {
                let (config, variables) = (&mut request.docker_config, &mut request.environment);
                remote::send_logins(&self.site, &text, config, variables).await;
            }
        }
        let reply = match self.restriction.clone() {
            None => self.node.image_build(self.request(request)).await,
            restriction => {
                // The address of this host's proxy may contain a password.
                let is_login = |name: &str, url: &str| {
                    name.to_lowercase().ends_with("_proxy") && url.contains('@')
                };
                request.args.retain(|name, value| !is_login(name, value));
                let build = Some(request);
                let request = self.request(RestrictedBuildRequest { restriction, build });
                self.node.restricted_build(request).await
            }
        };
        reply.or_refused("cannot build the image")
    }

    /// Makes all further builds those of a restricted source. Fails unless it may use these images.
    pub async fn restrict(&mut self, restriction: Restriction, images: &[&str]) -> Outcome {
        self.restriction = Some(restriction);
        for image in images {
            let (restriction, reference) = (self.restriction.clone(), (*image).to_owned());
            let request = self.request(CheckImageRequest {
                restriction,
                reference,
            });
            let reply = self.node.check_image(request).await;
            reply.map_err(|status| Failure::new(status.message()))?;
        }
        Ok(())
    }

    /// Fails if this node's image lacks the signature that its name needs.
    pub(crate) async fn check_signature(&mut self, reference: String) -> Outcome {
        let request = self.request(CheckImageRequest {
            restriction: None,
            reference,
        });
        let reply = self.node.check_image(request).await;
        reply
            .map(drop)
            .map_err(|status| Failure::new(status.message()))
    }

    /// Pulls an image.
    pub async fn pull(
        &mut self,
        mut request: ImagePullRequest,
    ) -> Outcome<Streaming<ImageProgress>> {
        request.environment = self.environment();
        request.stack.clone_from(&self.logins_of);
        remote::send_logins(
            &self.site,
            &request.reference,
            &mut request.docker_config,
            &mut request.environment,
        )
        .await;
        let doing = format!("cannot pull `{}`", request.reference);
        let reply = self.node.image_pull(self.request(request)).await;
        reply.or_refused(&doing)
    }

    /// Follows the image pulls that run: the first message comes at once, the others after changes.
    pub async fn watch_pulls(&mut self) -> Outcome<Streaming<RunningPulls>> {
        let reply = self
            .node
            .watch_pulls(self.request(WatchPullsRequest {}))
            .await;
        reply.or_refused("cannot watch the image pulls")
    }

    /// Returns the image pulls that run now.
    pub async fn pulls(&mut self) -> Pulls {
        let Ok(mut stream) = self.watch_pulls().await else {
            return Pulls::default();
        };
        let pulls = stream.message().await.ok().flatten();
        pulls.map(Pulls::from).unwrap_or_default()
    }

    /// Returns the full name of an image with its current digest from the registry.
    pub async fn resolve_image(&mut self, request: ImageResolveRequest) -> Outcome<String> {
        Ok(self.resolve(request).await?.pinned)
    }

    pub(crate) async fn resolve(
        &mut self,
        mut request: ImageResolveRequest,
    ) -> Outcome<api::node::ImageResolveReply> {
        request.environment = self.environment();
        request.stack.clone_from(&self.logins_of);
        remote::send_logins(
            &self.site,
            &request.reference,
            &mut request.docker_config,
            &mut request.environment,
        )
        .await;
        let doing = format!("cannot find the digest of `{}`", request.reference);
        let reply = self.node.image_resolve(self.request(request)).await;
        reply.or_refused(&doing)
    }

    /// Returns the images on this host.
    pub async fn images(&mut self, reference: Option<String>) -> Outcome<Vec<Image>> {
        let reply = self
            .node
            .image_list(self.request(ImageListRequest {
                reference,
                with_config: false,
            }))
            .await;
        Ok(reply.or_refused("cannot list images")?.images)
    }

    /// Loads images from an archive.
    pub async fn load_images(
        &mut self,
        archive: impl Stream<Item = ImageBytes> + Send + 'static,
    ) -> Outcome<Vec<Image>> {
        let reply = self.node.image_load(self.request(archive)).await;
        Ok(reply.or_refused("cannot load the images")?.images)
    }

    /// Returns an archive of images.
    pub async fn save_images(&mut self, references: Vec<String>) -> Outcome<Streaming<ImageBytes>> {
        let reply = self
            .node
            .image_save(self.request(ImageSaveRequest { references }))
            .await;
        reply.or_refused("cannot save the images")
    }

    /// Removes images, and returns those that were removed.
    pub async fn remove_images(
        &mut self,
        references: Vec<String>,
        force: bool,
    ) -> Outcome<Vec<Image>> {
        let request = self.request(ImageRemoveRequest {
            references,
            force,
            skips_refused: false,
        });
        let reply = self.node.image_remove(request).await;
        Ok(reply.or_refused("cannot remove the images")?.images)
    }
}
