//! Reads Docker's `certs.d`, which has one directory per registry.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use outbound::{Identity, Tls, Trust};

use crate::{Credentials, Error, Reference, Result, limits};

/// The content of a registry's directory.
#[derive(Default)]
pub(crate) struct Certificates {
    /// The files `*.crt` (PEM), which are trusted in addition to the certificates of the system (`SSL_CERT_FILE`).
    pub(super) trusted: Vec<Vec<u8>>,
    /// The first file `NAME.cert`, with its `NAME.key`, as one PEM file.
    pub(super) client: Option<Vec<u8>>,
    /// The parsed form of `client`.
    identity: Option<Identity>,
}

impl From<Certificates> for Tls {
    fn from(certificates: Certificates) -> Tls {
        Tls {
            trust: Trust::SystemAnd(certificates.trusted.join(&b'\n')),
            identity: certificates.identity,
        }
    }
}

/// Returns the certificates for a registry, or `None` if it has no directory. Blocking.
///
/// # Errors
/// A certificate or its key cannot be read.
pub(super) fn find(
    reference: &Reference,
    credentials: &Credentials,
) -> Result<Option<Certificates>> {
    let Some(certs_dir) = &credentials.docker_certs else {
        return Ok(None);
    };
    let Ok(entries) = std::fs::read_dir(certs_dir.join(reference.registry())) else {
        return Ok(None);
    };
    let failed = |file: &Path, reason: String| Error::Credentials {
        registry: reference.registry().to_owned(),
        file: file.to_owned(),
        reason,
    };
    let read = |path: &Path| {
        let mut pem = Vec::new();
        File::open(path)
            .and_then(|file| file.take(limits::CERTIFICATE_BYTES).read_to_end(&mut pem))
            .map_err(|error| failed(path, error.to_string()))?;
        Ok::<_, Error>(pem)
    };
    let entries = entries.flatten().take(limits::CERTIFICATES);
    let mut paths = Vec::from_iter(entries.map(|entry| entry.path()));
    paths.sort();
    let mut found = Certificates::default();
    for path in paths {
        match path.extension().and_then(|extension| extension.to_str()) {
            Some("crt") => found.trusted.push(read(&path)?),
            Some("cert") if found.client.is_none() && !credentials.hides_client_certificate => {
                let pem = [read(&path)?, read(&path.with_extension("key"))?].join(&b'\n');
                let identity = Identity::from_pem(&pem, &pem);
                found.identity = Some(identity.map_err(|error| failed(&path, error.to_string()))?);
                found.client = Some(pem);
            }
            _ => {}
        }
    }
    Ok(Some(found))
}
