//! Compares the sources on this machine with a build on another host, whose engine cannot see them.

use std::fs::Metadata;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use api::node::NewerFilesRequest;
use dockerfile::{IgnoreFile, Pattern};

use crate::Client;
use crate::build::read_ignore_file;
use crate::project::files::DiskFiles;

/// Counts the sources that have changed since the last build began. This is only advice, so a failure counts as none.
pub(crate) async fn count(client: &mut Client, request: NewerFilesRequest) -> u64 {
    let question = NewerFilesRequest {
        name: request.name,
        ..Default::default()
    };
    let reply = client.node.newer_files(client.request(question)).await;
    let Some(build) = reply
        .ok()
        .map(tonic::Response::into_inner)
        .filter(|build| build.started_at_ms > 0)
    else {
        return 0;
    };
    let (context, dockerfile) = (
        PathBuf::from(request.context),
        PathBuf::from(request.dockerfile),
    );
    let count = move || {
        let started_at = UNIX_EPOCH + Duration::from_millis(build.started_at_ms + 1);
        let is_newer =
            |file: &Metadata| !file.is_dir() && file.modified().is_ok_and(|time| time > started_at);
        let patterns = Vec::from_iter(build.sources.iter().map(|source| Pattern::new(source)));
        let reads_all = patterns
            .iter()
            .any(|pattern| matches!(pattern.as_str(), "" | "."));
        let sources = IgnoreFile::from_patterns(&patterns);
        let is_source = |path: &Path| {
            let is_read = reads_all || sources.excluded_by(&path.to_string_lossy()).is_some();
            is_read && !path.starts_with(".git") && context.join(path) != dockerfile
        };
        let ignore = IgnoreFile::parse(&read_ignore_file(
            &context,
            &dockerfile,
            &DiskFiles::default(),
        ));
        let files = super::files::list(&context, &ignore).unwrap_or_default();
        let newer = files
            .iter()
            .filter(|(path, file)| is_newer(file) && is_source(path));
        newer.count() as u64 + u64::from(dockerfile.metadata().is_ok_and(|file| is_newer(&file)))
    };
    host_ops::task::spawn_blocking(count).await.unwrap_or(0)
}
