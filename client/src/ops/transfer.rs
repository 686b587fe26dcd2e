//! Pulls and pushes several images at the same time.

use std::collections::{BTreeMap, BTreeSet};

use api::node::{ImagePullRequest, ImagePushRequest};
use futures_util::{StreamExt, stream};
use tokio::sync::watch;

use crate::Client;
use crate::failure::{Failure, Outcome};
use crate::limits::TRANSFERS;
use crate::project::docker_config_text;
use crate::refusal;
use crate::report::Report;
use crate::report::event::{Action, Object};
use crate::report::progress::{Board, Status, step};
use crate::status::nodes::Nodes;
use crate::step::Transfer;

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
    if images.is_empty() {
        return BTreeMap::new();
    }
    let board = Board::new(
        output.progress_or_events(),
        images.keys().map(String::as_str),
    );
    let warnings = watch::Sender::new(BTreeSet::new());
    let mut jobs = Vec::new();
    for (image, &always) in &images {
        for (node, client) in nodes.clients() {
            jobs.push(transfer(
                client,
                node,
                image,
                Direction::Pull { always },
                (&board, &warnings, output),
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
    let board = Board::new(
        output.progress_or_events(),
        images.iter().map(String::as_str),
    );
    let warnings = watch::Sender::default();
    let jobs = images.iter().map(|image| {
        transfer(
            client.clone(),
            "",
            image,
            Direction::Push,
            (&board, &warnings, output),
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
    (board, warnings, output): (&Board, &watch::Sender<BTreeSet<String>>, &dyn Report),
) -> (String, Outcome<String>) {
    let (verb, action, key) = match direction {
        Direction::Pull { .. } => ("pull", Action::Pull, format!("{image} {node}")),
        Direction::Push => ("push", Action::Push, image.to_owned()),
    };
    let event = |action, status| Object::Image.event(image, action, status);
    let show = |text: &str, id: &str, transfer, status| {
        let mut step = step(image, text, short(id), status);
        (step.transfer, step.nodes) = (transfer, node.to_owned());
        board.renderer().update(&key, step);
    };
    let found = client.images(Some(image.to_owned())).await;
    let old_id = found.ok().and_then(|mut found| Some(found.pop()?.id));
    let is_present = direction == (Direction::Pull { always: false }) && old_id.is_some();
    if !is_present {
        show(&format!("{verb}ing"), "", None, Status::Working);
        output.event(event(action, Status::Working));
    }
    let doing = format!("cannot {verb} `{image}`");
    let on_progress = |text: &str, bytes| show(text, "", bytes, Status::Working);
    let mut result = follow(client, (image, direction), doing, warnings, on_progress).await;
    if (result.as_ref()).is_ok_and(|id| action == Action::Pull && old_id.as_ref() != Some(id)) {
        output.event(event(Action::Download, Status::Done));
    }
    output.event(match &result {
        Ok(_) if is_present => event(action, Status::Skipped).with_details("already present"),
        Ok(_) => event(action, Status::Done),
        Err(_) => event(action, Status::Failed),
    });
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

/// Starts a transfer, and passes its progress on until it has a result.
async fn follow(
    mut client: Client,
    (image, direction): (&str, Direction),
    doing: String,
    warnings: &watch::Sender<BTreeSet<String>>,
    on_progress: impl Fn(&str, Option<Transfer>),
) -> Outcome<String> {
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
        on_progress(&progress.message, bytes);
    }
    Err(Failure::new(doing))
}

/// Returns the first digits of a digest, as Docker shows it.
pub fn short(id: &str) -> String {
    id.strip_prefix("sha256:")
        .unwrap_or(id)
        .chars()
        .take(12)
        .collect()
}
