//! `orc commit`: creates an image from a container.

use clap::ArgAction::Set;
use client::api::convert::to_json;
use client::api::node::CommitRequest;
use serde_json::{Map, Value, json};
use tokio_stream::StreamExt;

use crate::global::Global;
use crate::output::Output;
use crate::project;
use client::Client;
use client::failure::{Failure, Outcome};
use client::pick;

/// Flags of `orc commit`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Author of the image
    #[arg(short, long, default_value = "", hide_default_value = true)]
    author: String,
    /// Apply a Dockerfile instruction: CMD, ENTRYPOINT, USER or WORKDIR
    #[arg(short, long, value_name = "LINE")]
    change: Vec<String>,
    /// Replica number, if the service has several replicas
    #[arg(long, value_name = "NUMBER")]
    index: Option<u32>,
    /// Commit message
    #[arg(short, long, default_value = "", hide_default_value = true)]
    message: String,
    /// Pause the container during the commit
    #[arg(short, long, action = Set, default_value_t = true, num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_name = "BOOL")]
    pause: bool,
    /// Service whose container becomes the image
    service: String,
    /// Name and optional tag of the new image
    reference: Option<String>,
}

/// Creates the image and prints its id.
pub(crate) async fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    let config = changes(&args.change)?;
    let stack = project::stack(global, output).await?;
    let mut client = global.connect().await?;
    let view = client.project(&stack.name).await?;
    let task = pick::container(&stack, view.as_ref(), &args.service, args.index)?;
    let request = CommitRequest {
        task: task.task.id.to_string(),
        reference: args.reference.clone(),
        author: args.author.clone(),
        message: args.message.clone(),
        config_json: to_json(&config),
        pause: args.pause,
        created: jiff::Timestamp::now().to_string(),
    };
    let mut node = client.at(task).await?;
    let id = node.commit(request).await?;
    if let Some(reference) = &args.reference
        && let Err(failure) = copy_here(reference, &id, &mut node, &mut client).await
    {
        let message = failure.in_one_line();
        output.warning(&format!(
            "`{reference}` runs only on node {}: {message}",
            task.node
        ));
    }
    output.line(&id);
    Ok(())
}

/// Copies an image from another node to this one: other nodes get images by name only from managers.
async fn copy_here(reference: &str, id: &str, node: &mut Client, here: &mut Client) -> Outcome {
    let images = here.images(Some(reference.to_owned())).await?;
    if images.iter().any(|image| image.id == id) {
        return Ok(());
    }
    let archive = node.save_images(vec![reference.to_owned()]).await?;
    here.load_images(archive.map_while(Result::ok))
        .await
        .map(drop)
}

/// Converts Dockerfile instructions to the configuration of an image.
fn changes(lines: &[String]) -> Outcome<Map<String, Value>> {
    let mut config = Map::new();
    for line in lines {
        let (word, rest) = line
            .trim()
            .split_once(char::is_whitespace)
            .unwrap_or((line, ""));
        let rest = rest.trim();
        let (key, value) = match word.to_ascii_uppercase().as_str() {
            "CMD" => ("Cmd", parse_command(rest)),
            "ENTRYPOINT" => ("Entrypoint", parse_command(rest)),
            "USER" => ("User", json!(rest)),
            "WORKDIR" => ("WorkingDir", json!(rest)),
            _ => {
                return Err(Failure::new(format!("`--change {line}` is not supported"))
                    .hint("use CMD, ENTRYPOINT, USER or WORKDIR"));
            }
        };
        config.insert(key.to_owned(), value);
    }
    Ok(config)
}

/// Reads a command: a JSON list, or a text for the shell.
fn parse_command(text: &str) -> Value {
    match serde_json::from_str::<Vec<String>>(text) {
        Ok(words) => json!(words),
        Err(_) => json!(["/bin/sh", "-c", text]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dockerfile_instructions_change_the_configuration() {
        let lines = ["cmd [\"a\", \"b\"]", "USER 7:8", "ENTRYPOINT run it"].map(str::to_owned);
        let expect =
            json!({"Cmd": ["a", "b"], "User": "7:8", "Entrypoint": ["/bin/sh", "-c", "run it"]});
        assert_eq!(Value::Object(changes(&lines).unwrap()), expect);
        assert!(changes(&["FROM x".to_owned()]).is_err());
    }
}
