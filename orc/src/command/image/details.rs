//! `orc image inspect`, `history` and `tag`: commands for single images.

use client::Client;
use client::api::node::Image;
use client::cluster::Timestamp;
use client::docker::{ago, cut, image, rfc3339};
use client::failure::{Failure, Outcome};
use client::ops::transfer::short;
use client::status::nodes::Nodes;
use serde_json::json;

use crate::command::images::bytes;
use crate::output::Output;
use crate::output::form::Form;
use crate::output::table::Table;

/// The characters of a step's command in `history`.
const COMMAND_WIDTH: usize = 45;

/// Flags of `orc image inspect`.
#[derive(Debug, clap::Args)]
pub(crate) struct InspectArgs {
    /// Output format: `json`, `jsonl`, or a Go template such as `{{.Config.Cmd}}`
    #[arg(short, long, value_name = "FORMAT", default_value = "json", value_parser = Form::parse)]
    format: Form,
    /// Cluster node to look on, or `all`
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Image names or IDs
    #[arg(required = true)]
    references: Vec<String>,
}

/// Flags of `orc image history`.
#[derive(Debug, clap::Args)]
pub(crate) struct HistoryArgs {
    #[command(flatten)]
    format: Form,
    /// Print human-readable sizes and times; `--human=false` prints bytes and dates
    #[arg(long, value_name = "BOOL", default_value_t = true, default_missing_value = "true", num_args = 0..=1, require_equals = true, action = clap::ArgAction::Set)]
    human: bool,
    /// Do not truncate IDs and commands
    #[arg(long)]
    no_trunc: bool,
    /// Only print IDs
    #[arg(short, long)]
    quiet: bool,
    /// Cluster node to look on, or `all` for the first node that has the image
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Image name or ID
    reference: String,
}

/// Flags of `orc image tag`.
#[derive(Debug, clap::Args)]
pub(crate) struct TagArgs {
    /// Cluster node to tag the image on, or `all` for every node that has it
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Name or ID of the existing image
    source: String,
    /// New name and optional tag
    target: String,
}

/// Returns the nodes that have an image, with the image. Fails if there is no such node.
async fn find<'a>(nodes: &'a Nodes, reference: &str) -> Outcome<Vec<(&'a str, Client, Image)>> {
    let mut found = Vec::new();
    for (node, mut client) in nodes.clients() {
        let image = client.image_details(reference).await?;
        found.extend(image.map(|image| (node, client, image)));
    }
    if found.is_empty() {
        let hint = "`orc image ls` lists the images; in a cluster, add `--node all`";
        return Err(Failure::new(format!("there is no image `{reference}`")).hint(hint));
    }
    Ok(found)
}

/// Prints the images that exist, and fails for the others, as Docker does.
pub(super) async fn inspect(args: &InspectArgs, client: &mut Client, output: &Output) -> Outcome {
    let nodes = Nodes::select(client, args.node.as_deref()).await?;
    let (mut objects, mut failures) = (Vec::new(), Vec::new());
    for reference in &args.references {
        let found = find(&nodes, reference).await;
        for (node, _, image) in found
            .map_err(|failure| failures.push(failure))
            .unwrap_or_default()
        {
            let mut object = image::inspect(&image);
            if !node.is_empty() {
                object["Node"] = json!(node);
            }
            objects.push(object);
        }
    }
    args.format.details(&objects, output)?;
    failures.extend(nodes.failures("cannot look on all nodes"));
    output.missing(&failures)
}

/// Lists the steps that created an image.
pub(super) async fn history(args: &HistoryArgs, client: &mut Client, output: &Output) -> Outcome {
    let nodes = Nodes::select(client, args.node.as_deref()).await?;
    let steps = find(&nodes, &args.reference)
        .await
        .map(|found| image::history(&found[0].2));
    let missing = output.missing(&nodes.failures("cannot look on all nodes"));
    let (mut table, mut rows) = (
        Table::new(&["IMAGE", "CREATED", "CREATED BY", "SIZE", "COMMENT"]),
        Vec::new(),
    );
    for step in steps? {
        let text = |name: &str| {
            step[name]
                .as_str()
                .unwrap_or_default()
                .replace(['\t', '\n'], " ")
        };
        let number = |name: &str| step[name].as_u64().unwrap_or_default();
        let (id, command) = match args.no_trunc {
            true => (text("Id"), text("CreatedBy")),
            false => (short(&text("Id")), cut(&text("CreatedBy"), COMMAND_WIDTH)),
        };
        if args.quiet {
            output.line(&id);
            continue;
        }
        let (created, size) = (Timestamp(number("Created") * 1000), number("Size"));
        let (since, size) = match (args.human, created.0) {
            (false, _) => (rfc3339(created), size.to_string()),
            (true, 0) => ("N/A".to_owned(), bytes(size)),
            (true, _) => (
                format!("{} ago", ago(Timestamp(client::now_ms()), created)),
                bytes(size),
            ),
        };
        rows.push(json!({"ID": id, "CreatedSince": since, "CreatedAt": rfc3339(created), "CreatedBy": command, "Size": size, "Comment": text("Comment")}));
        table.row([id, since, command, size, text("Comment")]);
    }
    match args.format {
        _ if args.quiet => {}
        Form::Table if args.no_trunc => output.data(&table.render()),
        _ => args.format.listing(&rows, &table, output)?,
    }
    missing
}

/// Gives an image a further name.
pub(super) async fn tag(args: &TagArgs, client: &mut Client, output: &Output) -> Outcome {
    let nodes = Nodes::select(client, args.node.as_deref()).await?;
    let tagged = async {
        for (_, mut client, _) in find(&nodes, &args.source).await? {
            client.tag_image(&args.source, &args.target).await?;
        }
        Ok(())
    };
    let tagged = tagged.await;
    output
        .missing(&nodes.failures("cannot tag on all nodes"))
        .and(tagged)
}
