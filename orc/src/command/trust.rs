//! `orc trust`: manages the keys that images must be signed with.

use std::path::{Path, PathBuf};

use client::Client;
use client::cluster::limits::KEY_BYTES;
use client::cluster::{ResourceAction, TrustAction, trust};
use client::failure::{Context, Failure, Outcome};
use client::project::files::DiskFiles;
use compose_spec::Files;
use serde_json::json;

use crate::global::Global;
use crate::output::Output;
use crate::output::form::Form;
use crate::output::table::Table;

/// The subcommands of `orc trust`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Require a cosign signature for images whose name starts with a prefix
    ///
    /// orc runs these images only if one of the prefix's keys has signed them. `cosign` must be
    /// installed on every manager.
    Add {
        /// Image name prefix, such as `registry.example/shop`
        ///
        /// The prefix can be a registry, a namespace or a repository.
        #[arg(value_parser = prefix)]
        prefix: String,
        /// Public key file, such as `cosign.pub`; a prefix can have several keys
        #[arg(long, value_name = "FILE")]
        key: PathBuf,
    },
    /// List image name prefixes and their public keys
    #[command(alias = "list")]
    Ls {
        #[command(flatten)]
        format: Form,
    },
    /// Remove the public keys of an image name prefix
    ///
    /// Once a prefix has no keys left, its images do not need a signature.
    #[command(alias = "remove")]
    Rm {
        /// Image name prefix, as shown by `orc trust ls`
        #[arg(value_parser = prefix)]
        prefix: String,
        /// Only remove the public key in this file
        #[arg(long, value_name = "FILE")]
        key: Option<PathBuf>,
    },
}

/// Runs the subcommand.
pub(crate) async fn run(command: &Command, global: &Global, output: &Output) -> Outcome {
    let (prefix, action, doing) = match command {
        Command::Add { prefix, key } => (
            prefix,
            TrustAction::Add(read_key(key)?),
            "cannot add the key",
        ),
        Command::Rm { prefix, key } => {
            let key = key.as_deref().map(read_key).transpose()?;
            (prefix, TrustAction::Remove(key), "cannot remove the key")
        }
        Command::Ls { format } => {
            let mut client = global.connect().await?;
            client.require_cluster_view().await?;
            let (mut table, mut rows) = (Table::new(&["PREFIX", "KEY"]), Vec::new());
            for (prefix, keys) in client.rules().await?.trusted_keys {
                for key in keys {
                    // The start of a key names only its algorithm.
                    let text = String::from_iter(key.lines().filter(|line| !line.starts_with('-')));
                    let end = text
                        .get(text.len().saturating_sub(24)..)
                        .unwrap_or_default();
                    table.row([prefix.clone(), format!("...{end}")]);
                    rows.push(json!({"Prefix": prefix, "Key": key}));
                }
            }
            return format.listing(&rows, &table, output);
        }
    };
    let mut client = global.connect().await?;
    client.restart_if_outdated(output).await?;
    let is_added = matches!(action, TrustAction::Add(_));
    let is_new = is_added && !client.rules().await?.trusted_keys.contains_key(prefix);
    client
        .set_resource(&ResourceAction::Trust(prefix.clone(), action), doing)
        .await?;
    output.line(prefix);
    if is_new {
        warn_about_running(&mut client, prefix, output).await?;
    }
    Ok(())
}

async fn warn_about_running(client: &mut Client, prefix: &str, output: &Output) -> Outcome {
    for stack in client.list(None).await? {
        for (name, service) in &stack.services {
            if let Some(image) = service
                .spec
                .images()
                .find(|image| trust::covers(prefix, image))
            {
                output.warning(&format!(
                    "the containers of `{}/{name}` keep running `{image}` unchecked; new ones, also after the loss of a node, need its signature",
                    stack.name
                ));
            }
        }
    }
    Ok(())
}

fn prefix(text: &str) -> Result<String, String> {
    let is_registry = !text.contains('/') && (text.contains(['.', ':']) || text == "localhost");
    let (registry, path) = if is_registry {
        (text, "")
    } else {
        text.split_once('/').unwrap_or(("", text))
    };
    let has_port = registry
        .rsplit_once(':')
        .is_none_or(|(_, port)| port.ends_with(']') || port.parse::<u16>().is_ok());
    let is_plain = |part: &str, more: &str| {
        part.chars()
            .all(|c| c.is_ascii_alphanumeric() || "._-".contains(c) || more.contains(c))
    };
    match !text.is_empty() && !text.contains("//") && has_port && is_plain(registry, ":[]") && is_plain(path, "/") {
        true => Ok(trust::repository(&if is_registry { format!("{text}/") } else { text.to_owned() })),
        false => Err("expected the start of an image's name, without a tag or `*`, such as `registry.example/shop`".to_owned()),
    }
}

/// Reads a key. The spaces around its lines do not count, so that a copy is the same key.
fn read_key(path: &Path) -> Outcome<String> {
    let doing = || format!("cannot read the key `{}`", path.display());
    let text = DiskFiles::default().read(path, KEY_BYTES).doing(doing)?;
    let text = units::decode_text(&text).doing(doing)?;
    let key = Vec::from_iter(text.trim().lines().map(str::trim)).join("\n");
    let problem = if key.contains("PRIVATE KEY") {
        "it is a private key"
    } else {
        "it is not one public key"
    };
    let body = key.strip_prefix("-----BEGIN PUBLIC KEY-----\n");
    match body.and_then(|body| body.strip_suffix("\n-----END PUBLIC KEY-----")) {
        Some(body) if !body.contains('-') => Ok(key + "\n"),
        _ => Err(Failure::new(format!("{}: {problem}", doing()))
            .hint("use the file `cosign.pub` that `cosign generate-key-pair` writes")),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_prefix_is_a_registry_a_namespace_or_a_repository() {
        for (text, expect) in [
            ("registry.example", Some("registry.example")),
            ("localhost:5000", Some("localhost:5000")),
            ("[::1]:5000/shop/", Some("[::1]:5000/shop")),
            ("shop", Some("docker.io/shop")),
            ("nginx:latest", None),
            ("registry.example/shop:1", None),
            ("registry.example/*", None),
            ("https://registry.example", None),
            ("", None),
        ] {
            assert_eq!(super::prefix(text).ok().as_deref(), expect, "{text}");
        }
    }
}
