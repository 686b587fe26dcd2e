//! `orc image`: manages all images on this machine.

mod archive;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use client::api::node::{Image, ImagePullRequest};
use client::cluster::Timestamp;
use serde_json::json;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;

use super::images::{bytes, repository_and_tag};
use super::ps::{self, Format};
use crate::cli::Global;
use crate::output::Output;
use crate::output::progress::{Renderer, Status, Step, Widths};
use crate::output::table::Table;
use crate::{limits, project};
use client::Client;
use client::failure::{Context, Failure, Outcome};
use client::nodes::Nodes;
use client::now_ms;
use client::step::Transfer;

/// Steps of pulls that are buffered until they are shown.
const QUEUE: usize = 4;

/// The subcommands of `orc image`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// List the images on this machine
    #[command(alias = "list")]
    Ls {
        /// Only print ids
        #[arg(short, long)]
        quiet: bool,
        /// Output format
        #[arg(long, value_enum, default_value_t)]
        format: Format,
        /// List the images on this node of the cluster, or on `all`
        #[arg(long, value_name = "NODE")]
        node: Option<String>,
        /// Only show images with this name
        reference: Option<String>,
    },
    /// Build an image from a Dockerfile
    Build(Box<super::build::ImageArgs>),
    /// Pull images, even if they are present
    Pull {
        /// Accepted for scripts of the first release; the registry is always asked
        #[arg(long, hide = true)]
        always: bool,
        /// Pull on this node of the cluster, or on `all`
        #[arg(long, value_name = "NODE")]
        node: Option<String>,
        /// Image names
        #[arg(required = true)]
        references: Vec<String>,
    },
    /// Load images from an archive of `docker save` or an OCI archive
    Load {
        /// File to read [default: standard input]
        #[arg(short, long, value_name = "FILE")]
        input: Option<PathBuf>,
    },
    /// Save images to an archive
    Save {
        /// File to write [default: standard output]
        #[arg(short, long, value_name = "FILE")]
        output: Option<PathBuf>,
        /// Image names
        #[arg(required = true)]
        references: Vec<String>,
    },
    /// Push images to their registries
    Push {
        /// Image names
        #[arg(required = true)]
        references: Vec<String>,
    },
    /// Remove unused images without a name
    Prune(super::build::PruneArgs),
    /// Remove images
    #[command(alias = "remove")]
    Rm {
        /// Also remove images that containers use
        #[arg(short, long)]
        force: bool,
        /// Image names or ids
        #[arg(required = true)]
        references: Vec<String>,
    },
}

/// Runs the subcommand.
pub(crate) async fn run(command: &Command, global: &Global, output: &Output) -> Outcome {
    let mut client = Client::connect(&global.dirs()?).await?;
    match command {
        Command::Ls {
            quiet,
            format,
            node,
            reference,
        } => {
            let nodes = Nodes::select(&mut client, node.as_deref()).await?;
            let mut images = Vec::new();
            for (node, mut client) in nodes.clients() {
                let found = client.images(reference.clone()).await?.into_iter();
                images.extend(found.map(|image| (node.to_owned(), image)));
            }
            images.sort_by(|(one, _), (other, _)| one.cmp(other));
            list(&images, *quiet, *format, output);
            output.missing(&nodes.failures("cannot list all images"))
        }
        Command::Build(args) => super::build::run_image(args, &mut client, global, output).await,
        Command::Pull {
            node, references, ..
        } => {
            let nodes = Nodes::select(&mut client, node.as_deref()).await?;
            let pulled = pull(&nodes, references, true, output).await;
            output
                .missing(&nodes.failures("cannot pull on all nodes"))
                .and(pulled)
        }
        Command::Load { input } => archive::load(&mut client, input.as_ref(), output).await,
        Command::Save {
            output: file,
            references,
        } => archive::save(&mut client, references, file.as_ref()).await,
        Command::Push { references } => {
            super::push::push_all(&client, references.clone(), false, output).await
        }
        Command::Prune(args) => super::build::prune(args, &mut client, output).await,
        Command::Rm { force, references } => {
            for image in client.remove_images(references.clone(), *force).await? {
                image
                    .references
                    .iter()
                    .for_each(|reference| output.line(&format!("removed {reference}")));
            }
            Ok(())
        }
    }
}

fn list(images: &[(String, Image)], quiet: bool, format: Format, output: &Output) {
    let now = Timestamp(now_ms());
    let mut table = Table::new(&["NODE", "REPOSITORY", "TAG", "IMAGE ID", "CREATED", "SIZE"]);
    for (node, image) in images {
        if quiet {
            output.line(&image.id);
            continue;
        }
        let created = Timestamp(image.created_at_ms);
        // Not every image has a creation date.
        let dated = image.created_at_ms > 0;
        let since = if dated {
            format!("{} ago", ps::ago(now, created))
        } else {
            "N/A".to_owned()
        };
        let nameless = [String::from("<none>:<none>")];
        let names = if image.references.is_empty() {
            &nameless[..]
        } else {
            &image.references
        };
        for name in names {
            let (repository, tag) = repository_and_tag(name);
            if format == Format::Json {
                let mut object = json!({
                    "ID": image.id, "Repository": repository, "Tag": tag,
                    "Digest": image.digests.first().map_or("<none>", String::as_str),
                    "CreatedAt": dated.then(|| ps::time(created)), "CreatedSince": since,
                    "Size": bytes(image.size_bytes),
                    // Docker has no such field.
                    "SizeBytes": image.size_bytes,
                });
                if !node.is_empty() {
                    object["Node"] = json!(node);
                }
                output.line(&object.to_string());
            } else {
                let (id, size) = (short(&image.id), bytes(image.size_bytes));
                table.row([
                    node.clone(),
                    repository.to_owned(),
                    tag.to_owned(),
                    id,
                    since.clone(),
                    size,
                ]);
            }
        }
    }
    if !quiet && format == Format::Table {
        // Without `--node`, the images have no node.
        output.data(&table.without_empty_columns().render());
    }
}

/// Returns the first digits of a digest, as Docker shows it.
pub(crate) fn short(id: &str) -> String {
    id.strip_prefix("sha256:")
        .unwrap_or(id)
        .chars()
        .take(12)
        .collect()
}

/// Pulls images side by side. Returns the first failure.
pub(super) async fn pull(
    nodes: &Nodes,
    references: &[String],
    always: bool,
    output: &Output,
) -> Outcome {
    let images = references
        .iter()
        .map(|reference| (reference.clone(), always));
    match pull_all(nodes, images.collect(), output).await?.pop_first() {
        Some((_, failure)) => Err(failure),
        None => Ok(()),
    }
}

/// Pulls images side by side on all nodes; each comes with whether to pull it even if it is present. Returns the failures
/// by image.
pub(super) async fn pull_all(
    nodes: &Nodes,
    images: BTreeMap<String, bool>,
    output: &Output,
) -> Outcome<BTreeMap<String, Failure>> {
    let docker_config =
        project::docker_config().map_or_else(String::new, |path| path.display().to_string());
    let mut renderer = output.progress();
    renderer.reserve(Widths::of(
        images.keys().map(String::as_str),
        std::iter::empty(),
    ));
    let (steps, mut changes) = mpsc::channel(QUEUE);
    let turns = Arc::new(Semaphore::new(limits::PULLS));
    let mut pulls = JoinSet::new();
    let clients: Vec<_> = nodes.clients().collect();
    let each = images
        .into_iter()
        .flat_map(|image| clients.iter().map(move |client| (image.clone(), client)));
    for ((reference, always), (node, client)) in each {
        let request = ImagePullRequest {
            reference: reference.clone(),
            always,
            docker_config: docker_config.clone(),
        };
        let (client, node) = (client.clone(), (*node).to_owned());
        let (steps, turns) = (steps.clone(), turns.clone());
        pulls.spawn(async move {
            // The semaphore is never closed.
            let _turn = turns.acquire_owned().await.ok();
            (reference, pull_one(client, node, request, steps).await)
        });
    }
    drop(steps);
    while let Some(step) = next_step(&mut changes, renderer.as_mut()).await {
        renderer.update(&format!("{} {}", step.label, step.nodes), step);
    }
    renderer.finish();
    let mut failures = BTreeMap::new();
    while let Some(pull) = pulls.join_next().await {
        let (reference, result) = pull.doing(|| "cannot pull the images".to_owned())?;
        if let Err(failure) = result {
            failures.insert(reference, failure);
        }
    }
    Ok(failures)
}

async fn next_step(
    changes: &mut mpsc::Receiver<Step>,
    renderer: &mut dyn Renderer,
) -> Option<Step> {
    loop {
        let Some(interval) = renderer.interval() else {
            return changes.recv().await;
        };
        tokio::select! {
            step = changes.recv() => return step,
            () = tokio::time::sleep(interval) => renderer.tick(),
        }
    }
}

/// Pulls an image, and sends its progress.
async fn pull_one(
    mut client: Client,
    node: String,
    request: ImagePullRequest,
    steps: mpsc::Sender<Step>,
) -> Outcome {
    let reference = request.reference.clone();
    let send = async |text: &str, note: String, transfer, status| {
        let step = Step {
            transfer,
            nodes: node.clone(),
            ..step(&reference, text, note, status)
        };
        // The receiver waits for all pulls.
        let _ = steps.send(step).await;
    };
    let pull = async {
        let doing = format!("cannot pull `{reference}`");
        send("pulling", String::new(), None, Status::Working).await;
        let mut stream = client.pull(request).await?;
        while let Some(progress) = stream
            .message()
            .await
            .map_err(|status| client::refusal(&doing, &status))?
        {
            let transfer = Transfer {
                done_bytes: progress.done_bytes,
                total_bytes: progress.total_bytes,
            };
            let transfer = Some(transfer).filter(|transfer| transfer.total_bytes > 0);
            match &progress.image {
                Some(image) => send("pulled", short(&image.id), None, Status::Done).await,
                None => send(&progress.message, String::new(), transfer, Status::Working).await,
            }
        }
        Ok(())
    };
    let result = pull.await;
    if result.is_err() {
        send("failed", String::new(), None, Status::Failed).await;
    }
    match node.as_str() {
        "" => result,
        node => result.map_err(|failure| failure.while_doing(node)),
    }
}

fn step(label: &str, text: &str, note: String, status: Status) -> Step {
    Step {
        label: label.to_owned(),
        text: text.to_owned(),
        note,
        transfer: None,
        nodes: String::new(),
        status,
    }
}
