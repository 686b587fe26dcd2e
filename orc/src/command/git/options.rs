//! The options of a source, which `orc git add` and `orc git set` share.

use client::cluster::SourceSettings;
use client::failure::{Failure, Outcome};
use serde_json::json;

use crate::output::Output;

/// The flags that become the options of a source.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Name of the source [default: from the URL]
    #[arg(long)]
    name: Option<String>,
    /// Branch to follow [default: the repository's]
    #[arg(long = "ref", value_name = "BRANCH")]
    branch: Option<String>,
    /// Directory of the Compose file in the repository
    #[arg(long, value_name = "DIR", default_value = "")]
    path: String,
    /// Time between two checks
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = parse_interval)]
    interval: u64,
    /// Allow an unencrypted URL
    #[arg(long)]
    insecure: bool,
    /// Set a variable for the Compose files
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_variable)]
    env: Vec<(String, String)>,
    /// Reject everything that gives a container access to its node
    #[arg(long)]
    restricted: bool,
    /// Take over stacks that `orc up` has started
    #[arg(long)]
    adopt: bool,
}

impl Options {
    /// Returns the name and the options of a new source.
    pub(super) async fn new_source(
        &self,
        url: &str,
        _output: &Output,
    ) -> Outcome<(String, SourceSettings)> {
        client::source::check_url(url, self.insecure).map_err(Failure::new)?;
        let settings = SourceSettings {
            url: url.to_owned(),
            branch: self.branch.clone(),
            path: self.path.trim_matches('/').to_owned(),
            env: self.env.iter().cloned().collect(),
            restricted: self.restricted,
            adopt: self.adopt,
            interval_ms: self.interval,
            ..SourceSettings::default()
        };
        Ok((self.name.clone().unwrap_or_else(|| name_of(url)), settings))
    }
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
        .rsplit('/')
        .next()
        .unwrap_or_default();
    last.strip_suffix(".git").unwrap_or(last).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_is_named_after_its_repository() {
        for url in [
            "https://git.example.org/team/infra.git",
            "https://git.example.org/infra/",
        ] {
            assert_eq!(name_of(url), "infra");
        }
    }
}
