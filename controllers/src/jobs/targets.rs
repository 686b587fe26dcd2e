//! Adds targets, and checks that the nodes can use them.

use std::collections::BTreeSet;

use api::convert::to_json;
use cluster::jobs::{Action, JobKey, Repository, Step, Target};
use cluster::{Node, NodeId, Role, State, Task};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tonic::Status;

use super::core::brief_order;
use super::limits::TARGET_BYTES;
use super::{Jobs, refuse};

/// The variables that a target can have, beside those that begin with `AWS_`. Others would let `restic` run programs.
const VARIABLES: [&str; 6] = [
    "RESTIC_CACERT",
    "RESTIC_COMPRESSION",
    "RESTIC_PACK_SIZE",
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "NO_PROXY",
];

impl Jobs {
    /// Sends a new key before anything depends on it.
    pub(super) async fn add_target(
        &self,
        name: String,
        mut target: Repository,
        answer: &mpsc::Sender<Vec<u8>>,
    ) -> Result<(), Status> {
        check_settings(&target).map_err(refuse)?;
        let (own, location) = (name.clone(), target.location.clone());
        let allowed = self
            .context
            .state
            .read(move |state| state.check_target(&own))
            .await?;
        allowed.map_err(|refusal| api::refusal::to_status(&refusal))?;
        if target.key.is_empty() {
            target.key = self
                .target(&name)
                .await
                .map(|old| old.key)
                .unwrap_or_default();
        }
        let new_key = target.key.is_empty().then(manager::Backup::new_key);
        target.key = new_key.clone().unwrap_or(target.key);
        let marker = self.restic(target.marker());
        let opened = match marker.check().await {
            Err(error) if error.is_missing() => {
                self.refuse_in_drill().await?;
                if location.starts_with('/') && !std::path::Path::new(&location).is_dir() {
                    return Err(refuse(format!(
                        "the directory {location} does not exist; create it, or mount its disk"
                    )));
                }
                if let Some(key) = new_key.clone() {
                    answer
                        .send(key.into_bytes())
                        .await
                        .map_err(|_| refuse("the caller has gone"))?;
                }
                marker.create().await
            }
            checked => checked,
        };
        opened.map_err(|error| match error.is_wrong_key() && new_key.is_some() {
            true => refuse(format!(
                "{location} has backups already; give their key with `--key`"
            )),
            false => refuse(error),
        })?;
        let mut client = self.context.client().await?;
        let store = async {
            let digest = client.put_blob(&to_json(&target)).await?;
            client
                .change_jobs(Action::Target(
                    name.clone(),
                    Some(Target { location, digest }),
                ))
                .await
        };
        store.await.map_err(|failure| refuse(failure.in_one_line()))
    }

    /// Returns the problems that nodes have with targets.
    pub(super) async fn check_targets(
        &self,
        names: BTreeSet<String>,
    ) -> Result<Vec<String>, Status> {
        let mut checks = JoinSet::new();
        for name in names {
            let marker = self.target(&name).await?.marker();
            let (target, has_credentials) = (name.clone(), !marker.variables.is_empty());
            let nodes = move |state: &State| nodes_to_check(state, &target, has_credentials);
            for (node, shown) in self.context.state.read(nodes).await? {
                let (this, name, step) = (self.clone(), name.clone(), Step::Check(marker.clone()));
                checks.spawn(async move {
                    let order = brief_order(&JobKey::of_target(&name), String::new(), step);
                    let reason = this.ask(node, &order).await.err()?.reason;
                    Some(format!("{shown} cannot use target `{name}`: {reason}"))
                });
            }
        }
        Ok(Vec::from_iter(BTreeSet::from_iter(
            checks.join_all().await.into_iter().flatten(),
        )))
    }
}

/// Returns nodes with their names for messages. Credentials can delete all backups, so a worker gets them only if it has
/// backups to make.
fn nodes_to_check(state: &State, target: &str, has_credentials: bool) -> Vec<(NodeId, String)> {
    let uses_target = |task: &Task| task.spec.backup().is_some_and(|rule| rule.to == target);
    let nodes = state.nodes.values().filter(|node| {
        let is_trusted = node.member.role == Role::Manager;
        state.is_up(node.id)
            && (!has_credentials || is_trusted || state.tasks_on(node.id).any(uses_target))
    });
    let name = |node: &Node| match state.cluster {
        Some(_) => node.name().to_owned(),
        None => "this machine".to_owned(),
    };
    nodes.map(|node| (node.id, name(node))).collect()
}

pub(super) fn check_settings(target: &Repository) -> Result<(), String> {
    let (location, mut names) = (&target.location, target.variables.keys());
    if !["/", "s3:", "sftp:"]
        .iter()
        .any(|start| location.starts_with(start))
        || location.contains(char::is_control)
    {
        let forms = "an absolute path, `s3:https://HOST/BUCKET` or `sftp:USER@HOST:/PATH`";
        return Err(format!("`{}` is not {forms}", location.escape_debug()));
    }
    if location.starts_with("s3:") && location.contains('@') {
        return Err(
            "read-only clients can see the location, so pass the S3 credentials with `--env-file`"
                .to_owned(),
        );
    }
    if let Some(name) =
        names.find(|name| !name.starts_with("AWS_") && !VARIABLES.contains(&name.as_str()))
    {
        return Err(format!(
            "a target cannot have the environment variable `{name}`; it accepts `AWS_*`, `{}`",
            VARIABLES.join("`, `")
        ));
    }
    match to_json(target).len() > TARGET_BYTES {
        true => Err(format!(
            "the settings of a target can have {TARGET_BYTES} bytes"
        )),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_cannot_make_restic_run_a_program() {
        for (location, variable, is_valid) in [
            ("/mnt/backups", "RESTIC_COMPRESSION", true),
            ("s3:https://s3.example.org/b", "AWS_ACCESS_KEY_ID", true),
            ("sftp:a@b:/c", "NO_PROXY", true),
            ("backups", "NO_PROXY", false),
            ("rclone:a:b", "NO_PROXY", false),
            ("s3:https://a:b@s3.example.org/b", "NO_PROXY", false),
            ("/mnt/a\nb", "NO_PROXY", false),
            ("/mnt/backups", "RESTIC_PASSWORD_COMMAND", false),
            ("/mnt/backups", "LD_PRELOAD", false),
        ] {
            let variables = [(variable.to_owned(), String::new())].into();
            let target = Repository {
                location: location.to_owned(),
                variables,
                ..Repository::default()
            };
            assert_eq!(
                check_settings(&target).is_ok(),
                is_valid,
                "{location} {variable}"
            );
        }
    }
}
