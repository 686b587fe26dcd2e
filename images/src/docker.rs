//! Copies images from a Docker daemon on this host, so that the results of `docker build` can run.

use std::io::{self, Read};
use std::path::Path;

use bytes::{Buf, Bytes};
use reqwest::{Client, Response};
use tokio::runtime::Handle;

use crate::registry::client_builder;
use crate::store::is_demo;
use crate::{ARCHITECTURE, Error, ImageStore, Reference, Result, limits};

/// An image that a Docker daemon can export.
#[derive(Debug)]
pub struct DockerExport {
    client: Client,
    reference: Reference,
}

impl DockerExport {
    /// Returns `None` if the daemon does not answer, or lacks the image for this processor.
    pub async fn find(socket: &Path, reference: &str) -> Option<DockerExport> {
        let reference = reference.parse().ok().filter(|name| !is_demo(name))?;
        let client = client_builder()
            .unix_socket(socket)
            .no_proxy()
            .tls_certs_only([]);
        let client = client.read_timeout(limits::DOCKER_EXPORT).build().ok()?;
        let export = DockerExport { client, reference };
        let describe = async { export.get("json").await?.bytes().await };
        let json = tokio::time::timeout(limits::DOCKER_ANSWER, describe)
            .await
            .ok()?
            .ok()?;
        let image: serde_json::Value = serde_json::from_slice(&json).ok()?;
        (image["Architecture"] == ARCHITECTURE).then_some(export)
    }

    /// Copies the image into the store.
    ///
    /// # Errors
    /// The daemon fails, or the errors of [`ImageStore::load`].
    pub async fn copy_to(self, images: ImageStore) -> Result<()> {
        const DOING: &str = "cannot export the image";
        let response = self.get("get").await.map_err(io::Error::other);
        let archive = Body {
            response: response.map_err(Error::io(DOING))?,
            runtime: Handle::current(),
            rest: Bytes::new(),
        };
        let load = move || images.load_first(archive, None, Some(&self.reference));
        tokio::task::spawn_blocking(load)
            .await
            .map_err(Error::io(DOING))?
    }

    async fn get(&self, operation: &str) -> reqwest::Result<Response> {
        let url = format!("http://localhost/images/{}/{operation}", self.reference);
        self.client.get(url).send().await?.error_for_status()
    }
}

/// The body of a response, for a thread that may block.
struct Body {
    response: Response,
    runtime: Handle,
    rest: Bytes,
}

impl Read for Body {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() {
            match self
                .runtime
                .block_on(self.response.chunk())
                .map_err(io::Error::other)?
            {
                Some(chunk) => self.rest = chunk,
                None => return Ok(0),
            }
        }
        (&mut self.rest).reader().read(buffer)
    }
}
