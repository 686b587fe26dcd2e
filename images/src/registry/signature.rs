//! Checks the signatures of an image with `cosign`. Its formats change, so orc does not read them itself.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Stdio;

use super::{Access, Registry, certificates, credentials};
use crate::{Credentials, Reference, chain, limits};

/// The types of a signature in cosign's new and old format. `cosign verify` also accepts attestations, such as the report
/// of a failed scan.
const SIGNATURE_TYPES: [&str; 2] = [
    "https://sigstore.dev/cosign/sign/v1",
    "cosign container image signature",
];

/// An image whose signature is in question.
pub struct Signed<'a> {
    pub name: &'a str,
    pub id: &'a str,
    /// The digest that it was pulled by, or an empty text. Nothing depends on its truth.
    pub digest: &'a str,
    pub architecture: &'a str,
}

/// How a registry in `insecure-registries` is reached.
#[derive(Clone, Copy, PartialEq)]
enum TlsException {
    Unverified,
    PlainHttp,
}

impl Signed<'_> {
    /// Returns the key that has signed the image.
    ///
    /// # Errors
    /// The reason why the image does not count as signed.
    pub async fn signer(
        &self,
        keys: Vec<String>,
        credentials: &Credentials,
    ) -> Result<String, String> {
        let (pinned, exception) = self.in_registry(credentials).await?;
        let home = tempfile::Builder::new()
            .permissions(PermissionsExt::from_mode(0o700))
            .tempdir()
            .map_err(|error| format!("cannot create a directory for `cosign`: {error}"))?;
        let logins = credentials::export_logins(self.name, credentials).await;
        let trusted = certificates::find(&pinned, credentials).map_err(|error| chain(&error))?;
        let write = |name: &str, content: &[u8]| {
            fs::write(home.path().join(name), content)
                .map_err(|error| format!("cannot write a file for `cosign`: {error}"))
        };
        write("config.json", logins.as_deref().unwrap_or("{}").as_bytes())?;
        let mut flags = Vec::new();
        // This flag applies to every host that cosign contacts, so it is passed only if necessary.
        if exception == Some(TlsException::Unverified) {
            flags.push("--allow-insecure-registry");
        }
        if exception == Some(TlsException::PlainHttp) || pinned.is_loopback() && trusted.is_none() {
            flags.push("--allow-http-registry");
        }
        if let Some(pem) = trusted.as_ref().and_then(|all| all.client.as_ref()) {
            write("client.pem", pem)?;
            flags.extend([
                "--registry-client-cert=client.pem",
                "--registry-client-key=client.pem",
            ]);
        }
        let authorities = trusted.unwrap_or_default().trusted.join(&b'\n');
        if !authorities.is_empty() {
            write("ca.pem", &authorities)?;
            flags.push("--registry-cacert=ca.pem");
        }
        // cosign 3 ignores the old format once an image has anything in the new one, even from another key.
        let old_format = [&flags[..], &["--new-bundle-format=false"]].concat();
        let mut refusal = String::new();
        for key in keys {
            write("key.pem", key.as_bytes())?;
            match cosign(home.path(), &flags, &pinned).await? {
                Ok(()) => return Ok(key),
                Err(said) => refusal = said,
            }
            if cosign(home.path(), &old_format, &pinned).await?.is_ok() {
                return Ok(key);
            }
        }
        Err(format!("no trusted key has signed it (cosign: {refusal})"))
    }

    /// Returns a digest under which the registry has exactly this image. A signature is for a digest, but the image may come from
    /// an archive, from Docker or from another node. Also returns how `insecure-registries` has applied.
    async fn in_registry(
        &self,
        credentials: &Credentials,
    ) -> Result<(Reference, Option<TlsException>), String> {
        let name: Reference = self.name.parse().map_err(|error| chain(&error))?;
        let hint = self.digest.parse().ok().filter(|_| name.digest().is_none());
        let mut reason = String::new();
        for candidate in hint
            .map(|digest| name.clone().pinned(digest))
            .into_iter()
            .chain([name.clone()])
        {
            let resolve = async {
                let registry =
                    Registry::connect(&candidate, Access::Pull, credentials, &|_| {}).await?;
                let found = registry.resolve(self.architecture).await;
                let exception =
                    registry
                        .http
                        .allows_insecure()
                        .then(|| match registry.base.scheme() {
                            "http" => TlsException::PlainHttp,
                            _ => TlsException::Unverified,
                        });
                found.map(|found| (found, exception))
            };
            reason = match resolve.await {
                Ok((found, exception)) if found.manifest.config.digest.to_string() == self.id => {
                    return Ok((name.pinned(found.digest), exception));
                }
                Ok(_) => "its registry has another image under this name".to_owned(),
                Err(error) => format!("cannot look for its signature: {}", chain(&error)),
            };
        }
        Err(reason)
    }
}

/// Runs `cosign verify`. The inner error is its reason for a refusal.
async fn cosign(
    home: &Path,
    flags: &[&str],
    image: &Reference,
) -> Result<Result<(), String>, String> {
    let output = tokio::process::Command::new("cosign")
        // The trust is in the key, so an entry in a public log would add nothing.
        .args(["verify", "--key=key.pem", "--insecure-ignore-tlog"])
        .args(flags)
        .arg(image.to_string())
        .current_dir(home)
        .envs([("HOME", home), ("DOCKER_CONFIG", home)])
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    let output = match tokio::time::timeout(limits::COSIGN_TIMEOUT, output).await {
        Ok(Ok(output)) => output,
        Ok(Err(error)) if error.kind() == ErrorKind::NotFound => {
            return Err(
                "cannot check its signature: `cosign` is missing; install it on each manager"
                    .to_owned(),
            );
        }
        Ok(Err(error)) => return Err(format!("cannot run `cosign`: {error}")),
        Err(_) => {
            return Err(format!(
                "`cosign` did not finish within {:?}",
                limits::COSIGN_TIMEOUT
            ));
        }
    };
    let said = String::from_utf8_lossy(&output.stderr);
    let reason = said.lines().find_map(|line| line.strip_prefix("Error: "));
    let reason = reason.or(said.lines().last()).unwrap_or_default();
    Ok(match output.status.success() {
        true if lists_signature(&output.stdout) => Ok(()),
        true => Err("found only attestations".to_owned()),
        false => Err(reason.chars().take(200).collect()),
    })
}

/// Returns whether the output of `cosign verify` contains a signature.
fn lists_signature(output: &[u8]) -> bool {
    let verified: serde_json::Value = serde_json::from_slice(output).unwrap_or_default();
    let entries = verified.as_array().into_iter().flatten();
    entries
        .filter_map(|entry| entry["critical"]["type"].as_str())
        .any(|kind| SIGNATURE_TYPES.contains(&kind))
}
