//! Limits a user to the images that their stacks may use, and confines the user's builds.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use cluster::access::Role;
use cluster::trust::repository;
use cluster::updates::split_name;
use cluster::{StackName, StackSpec};
use tonic::Status;

use super::call::Call;
use super::denied;
use super::frames::Incoming;
use crate::node::context_part::Kind;
use crate::node::node_client::NodeClient;
use crate::node::{self, Restriction};
use crate::relay::NODE_HEADER;

/// Begins [`Restriction::source`] for a user. No source has a colon in its name.
const USER_PREFIX: &str = "user:";
/// Follows the name of such a user, and precedes the command that gives a permission to their stack.
const COMMAND_SEPARATOR: char = ';';
/// Begins [`Restriction::source`] for a preview. The name of its source follows.
const PREVIEW_PREFIX: &str = "preview:";

impl Restriction {
    /// Returns the value of [`Restriction::source`] for the previews of a source.
    #[must_use]
    pub fn previews_of(source: &str) -> String {
        format!("{PREVIEW_PREFIX}{source}")
    }

    /// Returns whether this is the restriction of a preview.
    #[must_use]
    pub fn is_for_preview(&self) -> bool {
        self.source.starts_with(PREVIEW_PREFIX)
    }

    /// Returns the user whom this restricts, and the start of the command that gives them a permission.
    fn user(&self) -> Option<(&str, String)> {
        let rest = self.source.strip_prefix(USER_PREFIX)?;
        Some(match rest.split_once(COMMAND_SEPARATOR) {
            Some((user, command)) => (user, command.to_owned()),
            None => (rest, format!("orc access grant {rest}")),
        })
    }

    /// Returns the reason for the restriction, as the start of a sentence.
    #[must_use]
    pub fn subject(&self) -> String {
        match self.user() {
            Some((user, _)) => format!("user `{user}` is not an admin"),
            None if self.is_for_preview() => "the stack is a preview".to_owned(),
            None => "the source is restricted".to_owned(),
        }
    }

    /// Returns the start of the command that gives a permit.
    #[must_use]
    pub fn grant_command(&self) -> String {
        match self.user() {
            Some((_, command)) => command,
            None => match self.source.strip_prefix(PREVIEW_PREFIX) {
                Some(source) => format!("orc git grant {source} --previews"),
                None => format!("orc git grant {}", self.source),
            },
        }
    }
}

/// Leaves only the logins that the client has sent. A path could be any file of the host, and credential helpers run
/// as root with the variables.
fn keep_sent_logins(docker_config: &mut String, environment: &mut HashMap<String, String>) {
    docker_config.clear();
    environment.retain(|name, _| name == crate::SENT_LOGINS);
}

/// Returns how the engine remembers that a user's build has given an image this name.
pub(super) fn built_as(name: &str, id: &str) -> String {
    format!("built {} {id}", repository(name))
}

/// Returns whether a reference is the tag of a base image, or a digest in its repository.
fn is_version_of(reference: &str, base: &str) -> bool {
    let (tag, _) = split_name(base);
    reference == tag || reference.contains('@') && repository(reference) == repository(tag)
}

impl Call {
    /// Lets the caller use the stored logins only of a stack that they can deploy.
    fn keep_own_stack(&self, stack: &mut String) {
        if !self
            .caller
            .can(Role::Deploy, Some(&StackName(stack.clone())))
        {
            stack.clear();
        }
    }

    async fn restriction(&self) -> Result<Restriction, Status> {
        let ((given, foreign), command) = self
            .decide(|state, caller| Ok((state.image_lists(caller), state.grant_command(caller))))
            .await?;
        let cache = format!("{USER_PREFIX}{}", self.caller.name);
        Ok(Restriction {
            source: format!("{cache}{COMMAND_SEPARATOR}{command}"),
            cache,
            given: given.into_iter().collect(),
            foreign: foreign.into_iter().collect(),
            is_kept_from_nodes: false,
        })
    }

    pub(super) async fn check_image(&self, name: &str) -> Result<(), Status> {
        let request = node::CheckImageRequest {
            restriction: Some(self.restriction().await?),
            reference: name.to_owned(),
        };
        NodeClient::new(self.services.clone())
            .check_image(request)
            .await
            .map(drop)
    }

    /// Checks that some node has an image with this id in the repository of `name`. The id could otherwise select any image.
    pub(super) async fn check_image_id(&self, id: &str, name: &str) -> Result<(), Status> {
        if self.memory.has_uploaded(&built_as(name, id)) {
            return Ok(());
        }
        let others = self.guard.read(|state| {
            let nodes = state.nodes.values().filter(|node| !node.state.is_down());
            Vec::from_iter(nodes.map(|node| Some(node.id)))
        });
        for node in [None].into_iter().chain(others.await?) {
            let mut request = tonic::Request::new(node::ImageListRequest {
                reference: Some(id.to_owned()),
                with_config: false,
            });
            if let Some(node) = node.and_then(|node| node.to_string().parse().ok()) {
                request.metadata_mut().insert(NODE_HEADER, node);
            }
            let reply = NodeClient::new(self.services.clone())
                .image_list(request)
                .await;
            let images = reply
                .map(|reply| reply.into_inner().images)
                .unwrap_or_default();
            let mut names = images
                .iter()
                .filter(|image| image.id == id)
                .flat_map(|image| &image.references);
            if names.any(|known| repository(known) == repository(name)) {
                return Ok(());
            }
        }
        Err(Status::permission_denied(format!(
            "no node has image `{name}` with the requested id"
        )))
    }

    /// `up` tries to pull an image before it builds it, so the user's own names are allowed, too.
    async fn check_pulled(&self, reference: &str) -> Result<(), Status> {
        let name = reference.split('#').next().unwrap_or(reference).to_owned();
        let asked = name.clone();
        match self
            .decide(move |state, caller| Ok(state.admit_build(caller, &asked).is_ok()))
            .await?
        {
            true => Ok(()),
            false => self.check_image(&name).await,
        }
    }

    pub(super) async fn check_pull(&self, incoming: &mut Incoming) -> Result<(), Status> {
        let mut request: node::ImagePullRequest = incoming.decode()?;
        keep_sent_logins(&mut request.docker_config, &mut request.environment);
        self.keep_own_stack(&mut request.stack);
        incoming.replace(&request);
        self.check_pulled(&request.reference).await
    }

    /// Also lets the user look up the base images of their stack, which they may be unable to pull.
    pub(super) async fn check_resolve(&self, incoming: &mut Incoming) -> Result<(), Status> {
        let mut request: node::ImageResolveRequest = incoming.decode()?;
        keep_sent_logins(&mut request.docker_config, &mut request.environment);
        self.keep_own_stack(&mut request.stack);
        incoming.replace(&request);
        let reference = &request.reference;
        if !request.stack.is_empty() {
            let bases = self.recorded_bases(StackName(request.stack)).await?;
            if bases.iter().any(|base| is_version_of(reference, base)) {
                return Ok(());
            }
        }
        self.check_pulled(reference).await
    }

    async fn recorded_bases(&self, stack: StackName) -> Result<BTreeSet<String>, Status> {
        self.guard
            .read(move |state| state.recorded_bases(&stack))
            .await
    }

    /// Removes the base images that neither the stack nor a build on this node has recorded. A user could otherwise look
    /// up any private image by calling it a base.
    pub(super) async fn keep_real_bases(&self, spec: &mut StackSpec) -> Result<(), Status> {
        let known = self.recorded_bases(spec.name.clone()).await?;
        for service in spec.services.values_mut() {
            if service.base_images.keys().all(|name| known.contains(name)) {
                continue;
            }
            let name = service.compose.image.clone().unwrap_or_default();
            let build = NodeClient::new(self.services.clone())
                .build_sources(node::BuildSourcesRequest { name })
                .await?
                .into_inner();
            Arc::make_mut(service)
                .base_images
                .retain(|name, _| known.contains(name) || build.bases.contains_key(name));
        }
        Ok(())
    }

    /// Allows only the check of a signature, because the answer for a made-up restriction would describe any image.
    pub(super) async fn check_image_request(&self, incoming: &mut Incoming) -> Result<(), Status> {
        let mut request: node::CheckImageRequest = incoming.decode()?;
        if request.restriction.is_some() {
            request.restriction = Some(self.restriction().await?);
            incoming.replace(&request);
        }
        Ok(())
    }

    pub(super) async fn check_build_log(
        &self,
        request: node::BuildLogRequest,
    ) -> Result<(), Status> {
        self.decide(move |state, caller| {
            match state.visible_images(caller).has_image(&request.name) {
                true => Ok(()),
                false => Err(caller.lacks(
                    "the role `read` on the stack that builds this image",
                    "read STACK",
                )),
            }
        })
        .await
    }

    /// Gives the user's build contexts their own keys, so that they cannot replace the files of another user's build.
    pub(super) fn separate_context(&self, incoming: &mut Incoming) -> Result<(), Status> {
        let mut part: node::ContextPart = incoming.decode()?;
        match &mut part.kind {
            Some(Kind::Start(start)) if !start.key.is_empty() => {
                start.key = crate::hex::sha256(format!("{}\0{}", self.caller.name, start.key));
            }
            _ => return Err(self.needs_admin("a context that is not a directory")),
        }
        incoming.replace(&part);
        Ok(())
    }

    fn needs_admin(&self, what: &str) -> Status {
        denied(
            self.caller
                .lacks(&format!("the role `admin` to build with {what}"), "admin"),
        )
    }

    /// Turns a build into a restricted one.
    pub(super) async fn check_build(&self, incoming: &mut Incoming) -> Result<(), Status> {
        let mut build: node::ImageBuildRequest = incoming.decode()?;
        keep_sent_logins(&mut build.docker_config, &mut build.environment);
        self.keep_own_stack(&mut build.stack);
        let further = build
            .contexts
            .values()
            .filter(|context| !context.starts_with("docker-image://"));
        let is_uploaded = |path: &String| path.starts_with('/') && self.memory.has_uploaded(path);
        let has_only_uploads = further.chain([&build.context]).all(is_uploaded);
        let is_priority = |name: &str| {
            ["nice", "rtprio"].contains(&name.to_lowercase().trim_start_matches("rlimit_"))
        };
        let refused = [
            ("a context of the server", !has_only_uploads),
            (
                "`entitlements` or `privileged`",
                !build.entitlements.is_empty(),
            ),
            (
                "a `network`",
                !matches!(build.network.as_str(), "" | "none" | "default"),
            ),
            ("an SSH agent", !build.ssh.is_empty()),
            (
                "`nice` or `rtprio`",
                build.limits.iter().any(|limit| is_priority(&limit.name)),
            ),
        ];
        if let Some((what, _)) = refused.into_iter().find(|(_, is_used)| *is_used) {
            return Err(self.needs_admin(what));
        }
        let names = build.names.clone();
        let changes = self.decide(move |state, caller| {
            let changes = names.iter().map(|name| state.admit_build(caller, name));
            changes.collect::<Result<Vec<_>, _>>()
        });
        let changes = changes.await?.into_iter().flatten();
        for change in changes.filter(|_| !build.check && !build.dry_run) {
            self.guard.change(change).await?;
        }
        let restriction = Some(self.restriction().await?);
        incoming.replace(&node::RestrictedBuildRequest {
            restriction,
            build: Some(build),
        });
        let mut uri = incoming.head.uri.clone().into_parts();
        uri.path_and_query = Some(http::uri::PathAndQuery::from_static(
            "/orc.node.v1.Node/RestrictedBuild",
        ));
        incoming.head.uri = uri
            .try_into()
            .map_err(|_| Status::invalid_argument("the URI is invalid"))?;
        Ok(())
    }
}
