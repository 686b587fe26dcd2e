//! The options of a source, which `orc git add` and `orc git set` share.

use std::path::Path;

use client::Client;
use client::cluster::{SourceCredentials, SourceHome, SourceSettings};
use client::engine::identity::engine_id;
use client::failure::{Context, Failure, Outcome};
use client::source::{Remote, check_url, split_credentials};
use semver::{Op, VersionReq};
use serde_json::json;

use super::credentials::Credentials;
use crate::global::Global;
use crate::output::Output;

const DEFAULT_INTERVAL_MS: u64 = 60_000;

/// The flags that become the options of a source.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Name of the source [default: the last part of the URL]
    #[arg(long)]
    pub(super) name: Option<String>,
    /// Branch, tag or full commit ID to deploy [default: the default branch]
    ///
    /// A version range such as `semver:>=1.2, <2` selects the highest matching tag.
    #[arg(long = "ref", value_name = "REF")]
    reference: Option<String>,
    /// Directory in the repository that contains `orc.yaml` or the Compose file
    #[arg(long, value_name = "DIR")]
    path: Option<String>,
    /// How often to check for new commits [default: 1m]
    #[arg(long, value_name = "TIME", value_parser = parse_interval)]
    interval: Option<u64>,
    /// Allow an unencrypted `http://` URL
    #[arg(long)]
    insecure: bool,
    /// Set a variable for interpolation in the Compose files
    ///
    /// For sensitive values, use `--env-file FILE`, which stores each variable of the file as a
    /// secret.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_variable)]
    env: Vec<(String, String)>,
    /// Restrict the source: reject anything that gives a container host access
    ///
    /// The stacks of a restricted source can use only the resources that they own or that you allow
    /// with `orc git grant`.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", hide_possible_values = true)]
    restricted: Option<bool>,
    /// Take over existing stacks that were started with `orc up`
    ///
    /// This also takes over stacks that another source no longer defines.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", hide_possible_values = true)]
    adopt: Option<bool>,
    #[command(flatten)]
    pub(super) credentials: Credentials,
}

impl Options {
    /// Returns the name and the options of a new source.
    pub(super) async fn new_source(
        &self,
        url: &str,
        global: &Global,
        client: &mut Client,
        output: &Output,
    ) -> Outcome<(String, SourceSettings)> {
        let mut settings = SourceSettings {
            interval_ms: DEFAULT_INTERVAL_MS,
            ..SourceSettings::default()
        };
        store_variables(&mut settings, global, client, output).await?;
        self.apply(Some(url), &mut settings, client, output).await?;
        Ok((
            self.name.clone().unwrap_or_else(|| name_of(&settings.url)),
            settings,
        ))
    }

    /// Changes the options that the flags name, and stores new credentials in the engine.
    pub(super) async fn apply(
        &self,
        url: Option<&str>,
        settings: &mut SourceSettings,
        client: &mut Client,
        output: &Output,
    ) -> Outcome {
        let mut login = (None, None);
        if let Some((url, user, password)) = url.map(split_credentials) {
            self.set_url(url, settings, client).await?;
            login = (user, password);
        }
        if let Some(reference) = &self.reference {
            if let Some(range) = reference.strip_prefix("semver:")
                && let Some(warning) = check_range(range)?
            {
                output.warning(&warning);
            }
            settings.reference =
                Some(reference.clone()).filter(|name| !name.is_empty() && name != "HEAD");
        }
        if let Some(path) = &self.path {
            let parts: Vec<&str> = path
                .split('/')
                .filter(|part| !matches!(*part, "" | "."))
                .collect();
            settings.path = parts.join("/");
        }
        for (name, value) in &self.env {
            settings.secret_env.remove(name);
            settings.env.insert(name.clone(), value.clone());
        }
        settings.interval_ms = self.interval.unwrap_or(settings.interval_ms);
        settings.restricted = self.restricted.unwrap_or(settings.restricted);
        settings.adopt = self.adopt.unwrap_or(settings.adopt);
        let remote = Remote::parse(&settings.url).map_err(Failure::new)?;
        if matches!(remote, Remote::Directory(_)) && self.reference.is_some() {
            return Err(Failure::new(format!(
                "cannot use `--ref`: `{}` is not a repository",
                settings.url
            )));
        }
        self.credentials
            .apply(remote, login, &mut settings.credentials, client)
            .await
    }

    async fn set_url(
        &self,
        url: String,
        settings: &mut SourceSettings,
        client: &mut Client,
    ) -> Outcome {
        let remote = check_url(&url, self.insecure).and_then(|()| Remote::parse(&url));
        let remote =
            remote.map_err(|cause| Failure::new(format!("cannot use the URL: {cause}")))?;
        // Credentials must not reach another server.
        if Remote::parse(&settings.url) != Ok(remote) {
            let SourceCredentials {
                age_key, signers, ..
            } = std::mem::take(&mut settings.credentials);
            settings.credentials = SourceCredentials {
                age_key,
                signers,
                ..Default::default()
            };
        }
        (settings.url, settings.home) = match remote {
            Remote::Http { .. } | Remote::Ssh { .. } => (url, None),
            _ if client.site().host().is_some() => {
                return Err(Failure::new(format!(
                    "the engine cannot deploy from `{url}`, which is on this machine"
                ))
                .hint("push it to a server, and use its URL"));
            }
            Remote::Repository(path) | Remote::Directory(path) => {
                let (engine, node) = (engine_id(client.data_dir())?, node_name(client).await?);
                (local_url(path)?, Some(SourceHome { engine, node }))
            }
        };
        Ok(())
    }
}

/// Stores the variables of `--env-file` as secrets. They replace those of `--env` from earlier commands.
pub(super) async fn store_variables(
    settings: &mut SourceSettings,
    global: &Global,
    client: &mut Client,
    output: &Output,
) -> Outcome {
    let request = client::project::request(Default::default())?;
    for line in client::one_off::variables(&global.env_files, &request, output)? {
        let (name, value) = parse_variable(&line).map_err(Failure::new)?;
        settings.env.remove(&name);
        settings
            .secret_env
            .insert(name, client.put_blob(value.as_bytes()).await?);
    }
    Ok(())
}

/// Returns the name of this node, or the host name outside a cluster.
async fn node_name(client: &mut Client) -> Outcome<String> {
    let name = Some(client.describe().await?.name).filter(|name| !name.is_empty());
    Ok(name.unwrap_or_else(|| {
        rustix::system::uname()
            .nodename()
            .to_string_lossy()
            .into_owned()
    }))
}

/// Returns `file://PATH` for a repository, and the absolute path of a plain directory.
fn local_url(path: &Path) -> Outcome<String> {
    let full = path.read_dir().and_then(|_| path.canonicalize());
    let full = full.doing(|| format!("cannot deploy from `{}`", path.display()))?;
    let is_bare = full.join("HEAD").is_file() && full.join("objects").is_dir();
    Ok(match is_bare || full.join(".git").exists() {
        true => format!("file://{}", full.display()),
        false => full.display().to_string(),
    })
}

/// Refuses an invalid range. Returns a warning for a bare version that looks like a pin but also matches later releases.
///
/// A bare version keeps the meaning `^`, because another one would roll running stacks back.
fn check_range(range: &str) -> Outcome<Option<String>> {
    let parsed = VersionReq::parse(range).map_err(|error| {
        Failure::new(format!("`{range}` is not a range of versions: {error}"))
            .hint("write it like `--ref 'semver:>=1.2, <2'`")
    })?;
    for (text, comparator) in range.split(',').map(str::trim).zip(&parsed.comparators) {
        let is_bare = comparator.op == Op::Caret && !text.starts_with('^');
        // `^` fixes the numbers up to the first one that is not zero.
        let is_wider_than_written = match (comparator.major, comparator.minor) {
            (_, None) | (0, Some(0)) => false,
            (0, Some(_)) => comparator.patch.is_some(),
            (_, Some(_)) => true,
        };
        if is_bare && is_wider_than_written {
            return Ok(Some(format!(
                "`{text}` means `^{text}`, which also matches later releases; write `={text}` for only that version"
            )));
        }
    }
    Ok(None)
}

fn parse_variable(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected `KEY=VALUE`")?;
    Ok((name.to_owned(), value.to_owned()))
}

/// Reads a time such as `30s` or `1m`, and returns it in milliseconds.
pub(super) fn parse_interval(text: &str) -> Result<u64, String> {
    let duration: Result<compose_spec::Duration, _> = serde_json::from_value(json!(text));
    let nanos = duration.map(|duration| duration.as_nanos()).unwrap_or(0);
    match u64::try_from(nanos / 1_000_000) {
        Ok(ms) if ms >= 1_000 => Ok(ms),
        _ => Err("expected a time of at least one second, such as `30s` or `1m`".to_owned()),
    }
}

/// Returns the last part of a URL without `.git`.
fn name_of(url: &str) -> String {
    let last = url
        .trim_end_matches('/')
        .trim_end_matches("/.git")
        .rsplit(['/', ':'])
        .next()
        .unwrap_or_default();
    last.strip_suffix(".git").unwrap_or(last).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_ranges_are_refused_and_ambiguous_ones_get_a_warning() {
        for range in [
            ">=1.2, <2",
            "=1.2.3",
            "^1.2.3",
            "~1.2",
            "1.2.x",
            "1",
            "0.2",
            "*",
        ] {
            assert!(matches!(check_range(range), Ok(None)), "{range}");
        }
        for (range, expected) in [
            ("1.2.3", "`=1.2.3`"),
            ("<2, 1.2", "`^1.2`"),
            ("0.2.3", "later releases"),
        ] {
            let warning = check_range(range).ok().flatten().unwrap_or_default();
            assert!(warning.contains(expected), "{range}: {warning}");
        }
        assert!(check_range(">=1.2 <2").is_err());
    }

    #[test]
    fn a_source_is_named_after_its_repository() {
        for url in [
            "https://git.example.org/team/infra.git",
            "https://git.example.org/infra/",
            "git@git.example.org:infra.git",
            "file:///srv/infra/.git",
        ] {
            assert_eq!(name_of(url), "infra");
        }
    }
}
