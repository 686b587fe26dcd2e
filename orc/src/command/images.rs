//! `orc images`: lists the images of a stack's containers.

use std::collections::{BTreeMap, BTreeSet};

use client::api::node::Image;
pub(crate) use client::api::size_text as bytes;
use client::cluster::Timestamp;
use client::cluster::view::TaskView;
use serde_json::{Value, json};

use super::ps;
use crate::global::Global;
use crate::output::Output;
use crate::output::form::Form;
use crate::output::table::Table;
use crate::project;
use client::failure::Outcome;
use client::pick;
use client::status::nodes::Nodes;

/// Flags of `orc images`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Only print image IDs
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    format: Form,
    /// Services whose images to list [default: all]
    services: Vec<String>,
}

/// Prints a line for each container.
pub(crate) async fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    let print = |uses: &[Use<'_>], format: &Form| {
        match format {
            Form::Table => output.table(&table(uses)),
            format => format.array(&Vec::from_iter(uses.iter().map(Use::object)), output)?,
        }
        Ok(())
    };
    list(args, print, global, output).await
}

/// Finds the image of each container, and lets `print` show them in the requested format.
pub(crate) async fn list(
    args: &Args,
    print: impl FnOnce(&[Use<'_>], &Form) -> Outcome,
    global: &Global,
    output: &Output,
) -> Outcome {
    let stack = project::existing_stack(global, output).await?;
    let mut client = global.connect().await?;
    let view = client.project(&stack.name).await?;
    let services = pick::services(&stack, view.as_ref(), &args.services)?;
    let tasks = services
        .iter()
        .flat_map(|(_, service)| service.tasks.values());
    let tasks: Vec<&TaskView> = tasks.collect();
    let nodes = Nodes::of(&client, tasks.iter().copied()).await;
    let mut by_id = BTreeMap::new();
    for (_, mut client) in nodes.clients() {
        let processor = client.version().await?.processor;
        let images = client.images(None).await?.into_iter();
        by_id.extend(images.map(|image| (image.id.clone(), (image, processor.clone()))));
    }
    let missing = nodes.failures_of("cannot show the images of", tasks);
    let mut uses = Vec::new();
    for (_, service) in services {
        for task in service.tasks.values() {
            let Some(container) = task.task.container().filter(|c| !c.image.is_empty()) else {
                continue;
            };
            let name = task.task.spec.compose.image.as_deref().unwrap_or_default();
            let found = by_id.get(&container.image);
            let processor = found.map(|(_, processor)| processor.as_str());
            let of_node = || format!("linux/{}", processor.unwrap_or(client::architecture()));
            uses.push(Use {
                container: &task.container_name,
                id: &container.image,
                name,
                platform: task
                    .task
                    .spec
                    .compose
                    .platform
                    .clone()
                    .unwrap_or_else(of_node),
                image: found.map(|(image, _)| image),
            });
        }
    }
    uses.sort_by_key(|used| used.container);
    if args.quiet {
        let ids: BTreeSet<&str> = uses.iter().map(|used| used.id).collect();
        ids.into_iter()
            .for_each(|id| output.line(id.strip_prefix("sha256:").unwrap_or(id)));
        return output.missing(&missing);
    }
    print(&uses, &args.format)?;
    output.missing(&missing)
}

fn table(uses: &[Use<'_>]) -> Table {
    let mut table = Table::new(&["CONTAINER", "REPOSITORY", "TAG", "IMAGE ID", "SIZE"]);
    for used in uses {
        let (repository, tag) = repository_and_tag(used.name);
        let (id, size) = (client::ops::transfer::short(used.id), bytes(used.size()));
        table.row([
            used.container.to_owned(),
            repository.to_owned(),
            tag.to_owned(),
            id,
            size,
        ]);
    }
    table
}

/// A container and its image.
pub(crate) struct Use<'a> {
    container: &'a str,
    id: &'a str,
    /// The name in the Compose file.
    name: &'a str,
    platform: String,
    /// `None` if the image was removed.
    image: Option<&'a Image>,
}

impl Use<'_> {
    pub(crate) fn size(&self) -> u64 {
        self.image.map_or(0, |image| image.size_bytes)
    }

    pub(crate) fn created_at(&self) -> Option<Timestamp> {
        let at = self.image.map(|image| image.created_at_ms);
        at.filter(|at| *at > 0).map(Timestamp)
    }

    /// Returns an object with the fields of docker compose.
    pub(crate) fn object(&self) -> Value {
        let (repository, tag) = repository_and_tag(self.name);
        json!({
            "ID": self.id,
            "ContainerName": self.container,
            "Repository": repository,
            "Tag": tag,
            "Platform": self.platform,
            "Size": self.size(),
            "Created": self.created_at().map(ps::time),
        })
    }
}

/// Splits `redis:alpine` into `redis` and `alpine`. Digests are ignored, and the default tag is `latest`.
pub(crate) fn repository_and_tag(name: &str) -> (&str, &str) {
    let name = name.split_once('@').map_or(name, |(name, _)| name);
    match name.rsplit_once(':') {
        // A colon before a slash belongs to a port.
        Some((repository, tag)) if !tag.contains('/') => (repository, tag),
        _ => (name, "latest"),
    }
}

#[cfg(test)]
mod tests {
    use super::{bytes, repository_and_tag};

    #[test]
    fn image_names_are_split_into_repository_and_tag() {
        let check = |name: &str, repository: &str, tag: &str| {
            assert_eq!(repository_and_tag(name), (repository, tag), "{name}");
        };
        check("redis", "redis", "latest");
        check("redis:alpine", "redis", "alpine");
        check("localhost:5000/a/b", "localhost:5000/a/b", "latest");
        check("localhost:5000/a/b:1@sha256:00", "localhost:5000/a/b", "1");
    }

    #[test]
    fn sizes_use_the_largest_unit_that_fits() {
        let check = |size: u64, expect: &str| assert_eq!(bytes(size), expect);
        check(0, "0 B");
        check(1023, "1023 B");
        check(1024, "1.0 KiB");
        check(1536, "1.5 KiB");
        check(5 * 1024 * 1024 + 100_000, "5.0 MiB");
        check(u64::MAX, "16383.9 PiB");
    }
}
