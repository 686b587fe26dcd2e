//! Pulls and pushes several images at the same time.

use std::collections::{BTreeMap, BTreeSet};

use api::node::{ImagePullRequest, ImagePushRequest};
use futures_util::{StreamExt, stream};
use tokio::sync::watch;

use crate::failure::{Failure, Outcome};
use crate::limits::TRANSFERS;
use crate::nodes::Nodes;
use crate::progress::{Board, Status, step};
use crate::project::docker_config_text;
use crate::report::Report;
use crate::step::Transfer;
use crate::{Client, refusal};

#[derive(Clone, Copy, PartialEq)]
enum Direction {
    Pull { always: bool },
    Push,
}

/// Pulls images. Returns the first failure.
pub async fn pull(
    nodes: &Nodes,
    references: &[String],
    always: bool,
    output: &dyn Report,
) -> Outcome {
    let images = references
        .iter()
        .map(|name| (name.clone(), always))
        .collect();
    let first = pull_all(nodes, images, output).await.pop_first();
    first.map_or(Ok(()), |(_, failure)| Err(failure))
}

/// Pulls images on all nodes; each comes with whether to pull it even if it is present. Returns the failures by image.
pub async fn pull_all(
    nodes: &Nodes,
    images: BTreeMap<String, bool>,
    output: &dyn Report,
) -> BTreeMap<String, Failure> {
    let board = Board::new(output.progress(), images.keys().map(String::as_str));
    let warnings = watch::Sender::new(BTreeSet::new());
    let mut jobs = Vec::new();
    for (image, &always) in &images {
        for (node, client) in nodes.clients() {
            jobs.push(transfer(
                client,
                node,
                image,
                Direction::Pull { always },
                (&board, &warnings),
            ));
        }
    }
    let results = run(jobs, &board).await.into_iter();
    warnings
        .borrow()
        .iter()
        .for_each(|text| output.warning(text));
    results
        .filter_map(|(image, result)| Some((image, result.err()?)))
        .collect()
}

/// Pushes images. Returns the digest or the failure of each.
pub async fn push_all(
    client: &Client,
    images: Vec<String>,
    output: &dyn Report,
) -> BTreeMap<String, Outcome<String>> {
    let images = BTreeSet::from_iter(images);
    let board = Board::new(output.progress(), images.iter().map(String::as_str));
    let warnings = watch::Sender::default();
    let jobs = images.iter().map(|image| {
        transfer(
            client.clone(),
            "",
            image,
            Direction::Push,
            (&board, &warnings),
        )
    });
    BTreeMap::from_iter(run(jobs.collect(), &board).await)
}

async fn run<F: Future>(jobs: Vec<F>, board: &Board) -> Vec<F::Output> {
    let results = stream::iter(jobs).buffer_unordered(TRANSFERS);
    board.during(results.collect()).await
}

/// Returns the name of the image with its id after a pull, or its digest after a push.
async fn transfer(
    mut client: Client,
    node: &str,
    image: &str,
    direction: Direction,
    (board, warnings): (&Board, &watch::Sender<BTreeSet<String>>),
) -> (String, Outcome<String>) {
    let (verb, key) = match direction {
        Direction::Pull { .. } => ("pull", format!("{image} {node}")),
        Direction::Push => ("push", image.to_owned()),
    };
    let show = |text: &str, id: &str, transfer, status| {
        let mut step = step(image, text, short(id), status);
        (step.transfer, step.nodes) = (transfer, node.to_owned());
        board.renderer().update(&key, step);
    };
    let is_present = direction == (Direction::Pull { always: false })
        && (client.images(Some(image.to_owned())).await).is_ok_and(|found| !found.is_empty());
    if !is_present {
        show(&format!("{verb}ing"), "", None, Status::Working);
    }
    let job = async {
        let (reference, docker_config) = (image.to_owned(), docker_config_text());
        let mut stream = match direction {
            Direction::Pull { always } => {
                let request = ImagePullRequest {
                    reference,
                    always,
                    docker_config,
                    ..Default::default()
                };
                client.pull(request).await?
            }
            Direction::Push => {
                let request = ImagePushRequest {
                    reference,
                    docker_config,
                    ..Default::default()
                };
                client.push(request).await?
            }
        };
        let doing = format!("cannot {verb} `{image}`");
        let failed = |status| refusal(&doing, &status);
        while let Some(progress) = stream.message().await.map_err(failed)? {
            if !progress.warning.is_empty() {
                warnings.send_modify(|all| _ = all.insert(progress.warning));
            }
            let pulled = progress.image.filter(|_| direction != Direction::Push);
            let id = pulled.map_or(progress.digest, |image| image.id);
            if !id.is_empty() {
                return Ok(id);
            }
            let bytes = (progress.total_bytes > 0).then_some(Transfer {
                done_bytes: progress.done_bytes,
                total_bytes: progress.total_bytes,
            });
            show(&progress.message, "", bytes, Status::Working);
        }
        Err(Failure::new(doing))
    };
    let mut result = job.await;
    match &result {
        Ok(id) if is_present => show("already present", id, None, Status::Done),
        Ok(id) => show(&format!("{verb}ed"), id, None, Status::Done),
        Err(_) => show("failed", "", None, Status::Failed),
    }
    if !node.is_empty() {
        result = result.map_err(|failure| failure.while_doing(node));
    }
    (image.to_owned(), result)
}

/// Returns the first digits of a digest, as Docker shows it.
pub fn short(id: &str) -> String {
    id.strip_prefix("sha256:")
        .unwrap_or(id)
        .chars()
        .take(12)
        .collect()
}
