//! Downloads single files, for builds.

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::time::SystemTime;

use reqwest::{StatusCode, Url, header};

use crate::digest::Hasher;
use crate::registry::{Attempts, Auth, Body, Failure, Http, check};
use crate::{Digest, Error, Result, limits};

/// A file that was downloaded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Download {
    pub digest: Digest,
    /// Identifies the content, if the server supports that. A later download only happens if it has changed.
    pub tag: Option<String>,
}

/// Downloads a file, and gives it the time that the server reports. Returns `None` if it still has the `known` tag.
///
/// # Errors
/// [`Error::Download`], or the file cannot be written.
pub async fn download(url: &str, known: Option<&str>, to: &Path) -> Result<Option<Download>> {
    let failed = |reason: String| Error::Download {
        url: url.to_owned(),
        reason,
    };
    let address: Url = url
        .parse()
        .map_err(|_| failed("the URL is not valid".to_owned()))?;
    let http = Http::new(outbound::Tls::default()).map_err(|error| failed(error.to_string()))?;
    let mut attempts = Attempts::default();
    loop {
        let mut file = File::create(to).map_err(Error::file("cannot write", to))?;
        let failure = match receive(&http, address.clone(), known, &mut file).await {
            Ok(download) => return Ok(download),
            Err(failure) => failure,
        };
        let next = attempts.wait(failure, |_| {}).await;
        next.map_err(|failure| failed(failure.reason))?;
    }
}

async fn receive(
    http: &Http,
    url: Url,
    known: Option<&str>,
    file: &mut File,
) -> Result<Option<Download>, Failure> {
    let headers = known.map(|tag| (header::IF_NONE_MATCH, tag));
    let response = http.get(url, &Auth::Anonymous, headers.as_slice()).await?;
    if response.status() == StatusCode::NOT_MODIFIED {
        return Ok(None);
    }
    let response = check(response).await?;
    let text = |name| {
        response
            .headers()
            .get(name)?
            .to_str()
            .ok()
            .map(str::to_owned)
    };
    let (tag, modified) = (text(header::ETAG), text(header::LAST_MODIFIED));
    let disk = |error: std::io::Error| Failure::permanent(format!("cannot store it: {error}"));
    let (mut hasher, mut bytes, mut body) = (Hasher::default(), 0, Body::of(response));
    while let Some(chunk) = body.next().await? {
        bytes += chunk.len() as u64;
        if bytes > limits::BLOB_BYTES {
            return Err(Failure::permanent(format!(
                "it is larger than the limit of {} GiB",
                limits::BLOB_BYTES >> 30
            )));
        }
        hasher.update(&chunk);
        file.write_all(&chunk).map_err(disk)?;
    }
    // Docker does the same. Without it, the layer would differ each time.
    let modified = modified.and_then(|time| httpdate::parse_http_date(&time).ok());
    let time = modified.unwrap_or(SystemTime::UNIX_EPOCH);
    file.set_modified(time).map_err(disk)?;
    Ok(Some(Download {
        digest: hasher.finish(),
        tag,
    }))
}
