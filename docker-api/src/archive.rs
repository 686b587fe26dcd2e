//! Copies files into and out of containers as tar archives, and lists those that have changed.

use std::collections::BTreeMap;
use std::path::Path;

use api::node::copy_part::Kind;
use api::node::{
    ChangedFile, CopyPart, CopyReplace, CopyRequest, CopyTarget, ImageBytes, TaskRequest,
};
use base64::prelude::{BASE64_STANDARD, Engine};
use client::Client;
use cluster::Timestamp;
use cluster::view::TaskView;
use futures_util::{StreamExt, stream};
use http::{HeaderValue, StatusCode};
use serde_json::{Value, json};
use tar::EntryType;
use tonic::Streaming;

use crate::call::{Call, archive, ok, status, together};
use crate::error::{Answer, Error, Result};
use crate::json::time;

/// Bits of Go's `FileMode`.
const DIRECTORY: u32 = 1 << 31;
const LINK: u32 = 1 << 27;

/// The beginning of an archive, and the description of its first file.
struct Opened {
    stat: Value,
    first: ImageBytes,
    rest: Streaming<ImageBytes>,
}

async fn open(call: &Call, client: &mut Client, request: CopyRequest) -> Result<Opened> {
    let path = request.path.clone();
    let mut rest = client
        .node
        .copy_out(client.request(request))
        .await?
        .into_inner();
    let first =
        rest.message()
            .await
            .map_err(Error::from)
            .map_err(|error| match error.is_not_found() {
                true => Error::not_found(format!(
                    "Could not find the file {path} in container {}",
                    call.name
                )),
                false => error,
            })?;
    let first = first.unwrap_or_default();
    let stat = describe(&path, &first.data)?;
    Ok(Opened { stat, first, rest })
}

fn describe(path: &str, archive: &[u8]) -> std::io::Result<Value> {
    let name = Path::new(path)
        .file_name()
        .map_or("/".into(), |name| name.to_string_lossy());
    let mut archive = tar::Archive::new(archive);
    // The archive of a directory's content does not begin with the directory.
    let is_content = path.ends_with("/.") || Path::new(path).file_name().is_none();
    let Some(entry) = archive
        .entries()?
        .next()
        .filter(|_| !is_content)
        .transpose()?
    else {
        return Ok(
            json!({"name": name, "size": 0, "mode": DIRECTORY | 0o755, "mtime": time(None), "linkTarget": ""}),
        );
    };
    let header = entry.header();
    let kind = match header.entry_type() {
        EntryType::Directory => DIRECTORY,
        EntryType::Symlink => LINK,
        _ => 0,
    };
    let target = entry
        .link_name()?
        .map(|target| Path::new(path).with_file_name("").join(target));
    Ok(json!({
        "name": name, "size": entry.size(), "mode": kind | header.mode()? & 0o777,
        "mtime": time(Timestamp(header.mtime()?.saturating_mul(1000))), "linkTarget": target.unwrap_or_default(),
    }))
}

fn path(call: &Call) -> Result<String> {
    Ok(format!(
        "/{}",
        call.required("path")?.trim_start_matches('/')
    ))
}

/// Also answers `HEAD`, which only needs the header.
pub(crate) async fn get(call: Call) -> Answer {
    let view = call.task()?;
    let request = CopyRequest {
        task: view.task.id.to_string(),
        path: path(&call)?,
        follow: false,
    };
    let Opened { stat, first, rest } =
        open(&call, &mut call.client_at(&view).await?, request).await?;
    let mut response = archive(stream::iter([Ok(first)]).chain(rest));
    let stat = HeaderValue::try_from(BASE64_STANDARD.encode(stat.to_string()))
        .map_err(|error| Error::failed(error.to_string()))?;
    response
        .headers_mut()
        .insert("x-docker-container-path-stat", stat);
    Ok(response)
}

pub(crate) async fn put(call: Call) -> Answer {
    let view = call.task()?;
    let (task, path, mut client) = (
        view.task.id.to_string(),
        path(&call)?,
        call.client_at(&view).await?,
    );
    let request = CopyRequest {
        task: task.clone(),
        path: path.clone(),
        follow: true,
    };
    if open(&call, &mut client, request).await?.stat["mode"]
        .as_u64()
        .is_none_or(|mode| mode & u64::from(DIRECTORY) == 0)
    {
        return Err(Error::invalid("extraction point is not a directory"));
    }
    let target = Kind::Target(CopyTarget {
        task,
        path,
        content: true,
        keep_owner: true,
        to_user: call.flag("copyUIDGID"),
        replace: match call.flag("noOverwriteDirNonDir") {
            true => CopyReplace::SameKind.into(),
            false => CopyReplace::Anything.into(),
        },
        removed: Vec::new(),
    });
    let data = call.body_as(|data| CopyPart {
        kind: Some(Kind::Data(data)),
    });
    let parts = stream::iter([CopyPart { kind: Some(target) }]).chain(data);
    client.node.copy_in(client.request(parts)).await?;
    call.check_body()?;
    call.record(view.task.id, "extract-to-dir", &[]);
    status(StatusCode::OK)
}

pub(crate) async fn export(call: Call) -> Answer {
    let view = call.task()?;
    let mut client = call.client_at(&view).await?;
    let parts = client
        .node
        .export(client.request(TaskRequest {
            task: view.task.id.to_string(),
        }))
        .await?;
    call.record(view.task.id, "export", &[]);
    Ok(archive(parts.into_inner()))
}

impl Call {
    async fn changed_files(&self, view: &TaskView) -> Result<Vec<ChangedFile>> {
        let mut client = self.client_at(view).await?;
        let request = client.request(TaskRequest {
            task: view.task.id.to_string(),
        });
        Ok(client.node.changes(request).await?.into_inner().files)
    }

    /// Returns the size of the files that a container has written; 0 if that is not known.
    pub(crate) async fn written_bytes(&self, view: &TaskView) -> u64 {
        self.changed_files(view)
            .await
            .iter()
            .flatten()
            .map(|file| file.bytes)
            .sum()
    }

    /// Adds `SizeRw` and `SizeRootFs` to the descriptions of containers.
    pub(crate) async fn add_sizes(&self, containers: &mut [Value]) {
        let mut image_sizes = BTreeMap::new();
        let mut measurements = Vec::new();
        for container in containers {
            let id = container["Id"].as_str().unwrap_or_default();
            let Ok((view, image)) = self
                .find(&self.view(), id)
                .map(|found| (found.view.clone(), found.status.image.clone()))
            else {
                continue;
            };
            if !image_sizes.contains_key(&image) {
                let size = self.image(&image).await.map_or(0, |image| image.size_bytes);
                image_sizes.insert(image.clone(), size);
            }
            let image_size = image_sizes[&image];
            measurements.push(async move {
                let written = self.written_bytes(&view).await;
                container["SizeRw"] = json!(written);
                container["SizeRootFs"] = json!(written + image_size);
            });
        }
        together(measurements).await;
    }
}

pub(crate) async fn changes(call: Call) -> Answer {
    let files = call.changed_files(&call.task()?).await?;
    ok(Vec::from_iter(
        files
            .iter()
            .map(|file| json!({"Path": file.path, "Kind": file.kind})),
    ))
}
