//! Gets the configurations of base images, and the client's logins for their registries.

use api::node::{Image, ImageBuildRequest, ImageListRequest, ImagePullRequest};
use dockerfile::ImageConfig;
use futures_util::future::try_join_all;
use serde_json::{Map, Value, json};

use crate::control::Job;
use crate::needs::{self, Configs, Needs};
use crate::session::Session;
use crate::{Result, findings, while_doing};

/// Returns the needs of a build, and adds the logins to its request. Pulls base images, because their triggers can have needs.
pub(crate) async fn resolve(
    job: &Job,
    session: &Session,
    request: &mut ImageBuildRequest,
) -> Result<Needs> {
    let (mut configs, mut logins) = (Configs::new(), Logins::default());
    loop {
        let (needs, known) = (needs::find(request, &configs), configs.len());
        let mut missing = Vec::new();
        for name in &needs.images {
            let is_current =
                |image: Image| !request.pull || image.digests.is_empty() || image.id == *name;
            let (is_local, base) = (
                local(job, name).await.is_some_and(is_current),
                needs.unknown.get(name),
            );
            if !is_local
                || !request.platforms.is_empty()
                || base.is_some_and(|base| !base.is_native)
            {
                logins.add(session, name, request).await?;
            }
            missing.extend(
                base.filter(|base| !is_local && base.is_native && !request.check)
                    .map(|base| (name, base.line)),
            );
        }
        try_join_all(
            missing
                .into_iter()
                .map(|(name, line)| pull(job, name, line, request)),
        )
        .await?;
        for name in needs.unknown.keys() {
            configs.extend(
                local(job, name)
                    .await
                    .map(|image| (name.clone(), config(&image))),
            );
        }
        if configs.len() == known {
            return Ok(needs);
        }
    }
}

async fn local(job: &Job, name: &str) -> Option<Image> {
    let request = ImageListRequest {
        reference: Some(name.to_owned()),
        with_config: true,
    };
    // The pull or the builder reports an invalid name.
    let found = job.server.client.node.clone().image_list(request).await;
    found.ok()?.into_inner().images.pop()
}

/// Returns the parts of a configuration that can change the steps of a stage.
fn config(image: &Image) -> ImageConfig {
    let json: Value = serde_json::from_slice(&image.config_json).unwrap_or_default();
    let texts = |name: &str| {
        let items = json["config"][name].as_array().into_iter().flatten();
        items.filter_map(Value::as_str)
    };
    let variables = texts("Env").filter_map(|text| text.split_once('='));
    ImageConfig {
        env: variables
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect(),
        on_build: texts("OnBuild").map(str::to_owned).collect(),
        ..ImageConfig::default()
    }
}

async fn pull(job: &Job, name: &str, line: usize, build: &ImageBuildRequest) -> Result {
    let request = ImagePullRequest {
        reference: name.to_owned(),
        always: build.pull,
        docker_config: String::new(),
        stack: String::new(),
        environment: build.environment.clone(),
    };
    let mut step = job.progress.begin(&format!("[internal] load image {name}"));
    let pulled = async {
        let mut updates = job
            .server
            .client
            .node
            .clone()
            .image_pull(request)
            .await?
            .into_inner();
        while let Some(update) = updates.message().await? {
            if update.total_bytes > 0 {
                step.count("downloading", update.done_bytes, update.total_bytes);
            }
        }
        Ok(())
    };
    let pulled = pulled.await;
    step.end_with(pulled)
        .map_err(|status| findings::at_line(build, line, status.message()))
}

/// The `auths` of a `config.json`. A registry without a login has an empty entry, so that the client gets each question once.
#[derive(Default)]
struct Logins(Map<String, Value>);

impl Logins {
    async fn add(
        &mut self,
        session: &Session,
        image: &str,
        request: &mut ImageBuildRequest,
    ) -> Result {
        let (registry, host) = registry(image);
        if self.0.contains_key(registry) {
            return Ok(());
        }
        let login = session.login(host).await;
        let entry = match login.map_err(while_doing(format!(
            "cannot read the login for `{registry}`"
        )))? {
            None => json!({}),
            Some(login) if login.user.is_empty() => json!({"identitytoken": login.secret}),
            Some(login) => json!({"username": login.user, "password": login.secret}),
        };
        self.0.insert(registry.to_owned(), entry);
        let text = json!({"auths": self.0}).to_string();
        request
            .environment
            .insert(api::SENT_LOGINS.to_owned(), text);
        Ok(())
    }
}

/// Returns the registry of an image, as the engine and as the client name it.
fn registry(image: &str) -> (&str, &str) {
    match image.split_once('/') {
        Some((first, _))
            if (first.contains(['.', ':']) || first == "localhost")
                && !matches!(first, "docker.io" | "index.docker.io") =>
        {
            (first, first)
        }
        _ => ("docker.io", "registry-1.docker.io"),
    }
}
