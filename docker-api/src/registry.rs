//! Pulls and pushes images with the credentials that a client sends.

use std::path::PathBuf;

use api::node::{
    ImageProgress, ImagePullRequest, ImagePushRequest, ImageResolveRequest, LoginRequest,
};
use base64::prelude::{BASE64_STANDARD_NO_PAD, BASE64_URL_SAFE_NO_PAD, Engine};
use http::StatusCode;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::call::{Call, json_stream, ok};
use crate::error::{Answer, Error, Result};
use crate::fields::Fields;
use crate::image::{join, split, tags};
use crate::{Object, object};

/// A `config.json` with the credentials of one request. Without any, the engine uses its own.
pub(crate) struct Logins(Option<TempDir>);

impl Logins {
    /// Stores credentials by their registry.
    pub(crate) fn of(call: &Call, mut auths: Object) -> Result<Self> {
        auths.retain(|_, login| {
            ["password", "auth", "identitytoken"]
                .iter()
                .any(|name| login[name].as_str().is_some_and(|text| !text.is_empty()))
        });
        if auths.is_empty() {
            return Ok(Self(None));
        }
        let logins = Self(Some(call.api.temporary_directory()?));
        std::fs::write(logins.path(), json!({"auths": auths}).to_string())?;
        Ok(logins)
    }

    fn for_image(call: &Call, name: &str) -> Result<Self> {
        let first = name.split_once('/').map(|(first, _)| first);
        let registry = first.filter(|first| first.contains(['.', ':']) || *first == "localhost");
        let login = header(call, "x-registry-auth")
            .into_iter()
            .map(|(name, value)| (name.to_lowercase(), value))
            .collect();
        Self::of(
            call,
            Object::from_iter([(registry.unwrap_or("docker.io").to_owned(), login)]),
        )
    }

    /// Returns the path of the file; empty if there is none.
    pub(crate) fn path(&self) -> String {
        self.0
            .as_ref()
            .map_or_else(PathBuf::new, |directory| {
                directory.path().join("config.json")
            })
            .display()
            .to_string()
    }
}

/// Reads a header with JSON in base64. As in Docker, an invalid one is ignored.
pub(crate) fn header(call: &Call, name: &str) -> Object {
    let text = call
        .head
        .headers
        .get(name)
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default()
        .trim_end_matches('=');
    let json = BASE64_URL_SAFE_NO_PAD
        .decode(text)
        .or_else(|_| BASE64_STANDARD_NO_PAD.decode(text));
    object(serde_json::from_slice(&json.unwrap_or_default()).unwrap_or_default())
}

pub(crate) fn check_platform(call: &Call) -> Result {
    let Some(platform) = call.text("platform") else {
        return Ok(());
    };
    match platform
        .strip_prefix("linux/")
        .unwrap_or(platform)
        .split('/')
        .next()
        .map(units::architecture)
    {
        Some("linux" | units::ARCHITECTURE) => Ok(()),
        _ => Err(Error::unsupported(&format!(
            "the platform `{platform}` on a node with linux/{}",
            units::ARCHITECTURE
        ))),
    }
}

fn progress(status: &str, id: &str, message: &ImageProgress) -> Value {
    json!({"status": status, "id": id, "progressDetail": {"current": message.done_bytes, "total": message.total_bytes}})
}

pub(crate) async fn pull(call: Call) -> Answer {
    check_platform(&call)?;
    let Some(repository) = call.text("fromImage") else {
        return crate::build::import(call).await;
    };
    let name = join(repository, call.text("tag"));
    let (logins, before) = (
        Logins::for_image(&call, &name)?,
        call.image(&name).await.ok().map(|image| image.id),
    );
    let request = ImagePullRequest {
        reference: name.clone(),
        always: true,
        docker_config: logins.path(),
        ..Default::default()
    };
    let mut messages = call.client().node.image_pull(request).await?.into_inner();
    // The status code must say whether the registry has the image.
    let mut next = loop {
        match messages.message().await.map_err(Error::from) {
            Ok(Some(message)) if message.total_bytes == 0 && message.image.is_none() => {}
            Err(error) if error.is_not_found() => {
                return Err(Error::not_found(format!(
                    "No such image: {name}: {}",
                    error.message
                )));
            }
            Err(error) if error.status != StatusCode::BAD_REQUEST => {
                return Err(Error::failed(error.message));
            }
            first => break first?,
        }
    };
    json_stream(|sink| async move {
        let (_logins, (repository, tag)) = (logins, split(&name));
        sink.json(json!({"status": format!("Pulling from {repository}"), "id": tag}))
            .await?;
        while let Some(message) = next {
            if let Some(image) = &message.image {
                call.record_image("pull", &name, repository);
                for digest in &image.digests {
                    sink.json(json!({"status": format!("Digest: {digest}")}))
                        .await?;
                }
                let result = if before.as_ref() == Some(&image.id) {
                    "Image is up to date"
                } else {
                    "Downloaded newer image"
                };
                return sink
                    .json(json!({"status": format!("Status: {result} for {name}")}))
                    .await;
            }
            sink.json(progress("Downloading", "layers", &message))
                .await?;
            next = messages.message().await?;
        }
        Err(Error::failed("the pull has ended without an image"))
    })
}

pub(crate) async fn push(call: Call) -> Answer {
    let names = match call.text("tag").or(split(&call.name).1) {
        Some(tag) => vec![join(&call.name, Some(tag))],
        None => call
            .images(None)
            .await?
            .iter()
            .flat_map(tags)
            .filter(|tag| split(tag).0 == call.name)
            .collect(),
    };
    call.image(names.first().unwrap_or(&call.name)).await?;
    let logins = Logins::for_image(&call, &call.name)?;
    json_stream(|sink| async move {
        sink.json(
            json!({"status": format!("The push refers to repository [{}]", split(&call.name).0)}),
        )
        .await?;
        for name in &names {
            let request = ImagePushRequest {
                reference: name.clone(),
                docker_config: logins.path(),
                ..Default::default()
            };
            let (mut messages, tag) = (
                call.client().node.image_push(request).await?.into_inner(),
                split(name).1.unwrap_or_default(),
            );
            while let Some(message) = messages.message().await? {
                if message.digest.is_empty() {
                    sink.json(progress("Pushing", "layers", &message)).await?;
                } else {
                    sink.json(json!({"status": format!("{tag}: digest: {}", message.digest)}))
                        .await?;
                    sink.json(json!({"progressDetail": {}, "aux": {"Tag": tag, "Digest": message.digest, "Size": 0}})).await?;
                }
            }
            call.record_image("push", name, split(name).0);
        }
        Ok(())
    })
}

pub(crate) async fn describe(call: Call) -> Answer {
    let logins = Logins::for_image(&call, &call.name)?;
    let request = ImageResolveRequest {
        reference: call.name.clone(),
        docker_config: logins.path(),
        ..Default::default()
    };
    let pinned = call
        .client()
        .node
        .image_resolve(request)
        .await?
        .into_inner()
        .pinned;
    let platform = json!({"os": "linux", "architecture": units::ARCHITECTURE});
    ok(json!({"Descriptor": {"digest": pinned.rsplit('@').next()}, "Platforms": [platform]}))
}

/// Checks credentials. The client stores them.
pub(crate) async fn log_in(call: Call) -> Answer {
    let (mut fields, directory): (Fields, _) =
        (call.fields().await?, call.api.temporary_directory()?);
    let address = fields.text("serveraddress")?;
    let registry = address
        .rsplit("://")
        .next()
        .and_then(|rest| rest.split('/').next())
        .filter(|host| *host != "index.docker.io");
    let request = LoginRequest {
        registry: registry.unwrap_or_default().to_owned(),
        user: Some(fields.text("username")?)
            .filter(|user| !user.is_empty())
            .ok_or_else(|| Error::invalid("username is missing"))?,
        password: fields.text("password")?,
        docker_config: directory.path().join("config.json").display().to_string(),
        ..Default::default()
    };
    call.client()
        .node
        .login(request)
        .await
        .map_err(|status| Error::new(StatusCode::UNAUTHORIZED, status.message()))?;
    ok(json!({"Status": "Login Succeeded", "IdentityToken": ""}))
}
