//! Downloads blobs from the manager: secrets, configs and the parts of bundles.

use std::io::{self, Cursor, Read};
use std::path::PathBuf;

use api::dispatch::BlobRequest;
use api::limits::MAX_BLOB_BYTES;
use images::volume::Volumes;
use tokio::runtime::Handle;
use tonic::transport::Channel;

use crate::core::{Failure, FailureKind};

/// Returns the content of a blob.
pub(crate) async fn fetch(manager: &Channel, digest: &str) -> Result<Vec<u8>, Failure> {
    let failed = |status: tonic::Status| Failure {
        message: format!(
            "cannot get the file {digest} from the manager: {}",
            status.message()
        ),
        kind: FailureKind::Transient,
    };
    let request = BlobRequest {
        digest: digest.to_owned(),
    };
    let mut client = api::dispatch_client(manager.clone());
    let mut parts = client.get_blob(request).await.map_err(failed)?.into_inner();
    let mut content = Vec::new();
    while let Some(part) = parts.message().await.map_err(failed)? {
        content.extend_from_slice(&part.data);
        if content.len() > MAX_BLOB_BYTES {
            return Err(Failure {
                message: format!("the file {digest} is larger than {MAX_BLOB_BYTES} bytes"),
                kind: FailureKind::Permanent,
            });
        }
    }
    Ok(content)
}

/// Creates a volume with the content of a bundle unless it exists, and returns its path. Blocks.
pub(crate) fn copy_bundle(
    volumes: &Volumes,
    manager: Channel,
    name: &str,
    parts: Vec<String>,
) -> images::Result<PathBuf> {
    if let Some(volume) = volumes.get(name)? {
        return Ok(volume.path);
    }
    let archive = Archive {
        manager,
        parts: parts.into_iter(),
        current: Cursor::default(),
    };
    Ok(volumes.unpack(name, archive)?.path)
}

/// Reads a bundle, with one part in memory at a time.
struct Archive {
    manager: Channel,
    parts: std::vec::IntoIter<String>,
    current: Cursor<Vec<u8>>,
}

impl Read for Archive {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.position() == self.current.get_ref().len() as u64
            && let Some(digest) = self.parts.next()
        {
            let part = Handle::current().block_on(fetch(&self.manager, &digest));
            self.current = Cursor::new(part.map_err(|failure| io::Error::other(failure.message))?);
        }
        self.current.read(buffer)
    }
}
