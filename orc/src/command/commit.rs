//! `orc commit`: creates an image from a container.

use std::collections::BTreeSet;

use clap::ArgAction::Set;
use client::api::convert::to_json;
use client::api::node::CommitRequest;
use dockerfile::{Diagnostic, ImageConfig};
use serde_json::{Map, Value, json};
use tokio_stream::StreamExt;

use crate::global::Global;
use crate::output::Output;
use crate::project;
use client::Client;
use client::failure::{Failure, Outcome};
use client::pick;

/// The instructions that `--change` accepts, with the field of the image's configuration that each one sets.
const INSTRUCTIONS: [(&str, &str); 11] = [
    ("CMD", "Cmd"),
    ("ENTRYPOINT", "Entrypoint"),
    ("ENV", "Env"),
    ("EXPOSE", "ExposedPorts"),
    ("HEALTHCHECK", "Healthcheck"),
    ("LABEL", "Labels"),
    ("ONBUILD", "OnBuild"),
    ("STOPSIGNAL", "StopSignal"),
    ("USER", "User"),
    ("VOLUME", "Volumes"),
    ("WORKDIR", "WorkingDir"),
];

/// Flags of `orc commit`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Author of the image
    #[arg(short, long, default_value = "", hide_default_value = true)]
    author: String,
    /// Apply a Dockerfile instruction that changes the configuration, such as CMD, ENV or LABEL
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
    let stack = project::existing_stack(global, output).await?;
    let mut client = global.connect().await?;
    let view = client.project(&stack.name).await?;
    let task = pick::container(&stack, view.as_ref(), &args.service, args.index)?;
    let mut node = client.at(task).await?;
    let image = match task.task.container() {
        Some(container) => node.image_details(&container.image).await?,
        None => None,
    };
    let base: Value =
        serde_json::from_slice(&image.unwrap_or_default().config_json).unwrap_or_default();
    let config = changes(&args.change, &base["config"])?;
    if global.dry_run {
        output.line(&format!("commit  {}", task.container_name));
        return Ok(());
    }
    let request = CommitRequest {
        task: task.task.id.to_string(),
        reference: args.reference.clone(),
        author: args.author.clone(),
        message: args.message.clone(),
        config_json: to_json(&config),
        pause: args.pause,
        created: jiff::Timestamp::now().to_string(),
    };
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

/// Returns the fields of an image's configuration that Dockerfile instructions change. `base` is the configuration before.
fn changes(lines: &[String], base: &Value) -> Outcome<Map<String, Value>> {
    let mut fields = Map::new();
    for line in lines {
        let word = line.split_whitespace().next().unwrap_or_default();
        let known = INSTRUCTIONS
            .iter()
            .find(|(name, _)| name.eq_ignore_ascii_case(word));
        let Some((_, key)) = known.filter(|_| !line.trim().contains('\n')) else {
            let names = INSTRUCTIONS.map(|(name, _)| name).join(", ");
            return Err(Failure::new(format!("`--change {line}` is not supported"))
                .hint(format!("pass one instruction for each `--change`: {names}")));
        };
        let current = |key: &str| fields.get(key).unwrap_or(&base[key]);
        let config = evaluate(line, current("Env"), current("WorkingDir")).map_err(|errors| {
            Failure::new(format!("`--change {line}` is not valid"))
                .causes(errors.into_iter().map(|error| error.message))
        })?;
        let value = match (current(key).clone(), field(&config, key)) {
            (Value::Object(old), Value::Object(new)) if *key != "Healthcheck" => {
                Value::Object(old.into_iter().chain(new).collect())
            }
            (Value::Array(old), Value::Array(new)) if *key == "OnBuild" => {
                [old, new].concat().into()
            }
            (_, new) => new,
        };
        fields.insert((*key).to_owned(), value);
    }
    Ok(fields)
}

/// Applies one instruction to an image that has only these variables and this working directory.
fn evaluate(line: &str, env: &Value, working_dir: &Value) -> Result<ImageConfig, Vec<Diagnostic>> {
    let variables = env
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str);
    let variables = variables.map(|text| text.split_once('=').unwrap_or((text, "")));
    let base = ImageConfig {
        env: variables
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect(),
        working_dir: working_dir.as_str().unwrap_or_default().to_owned(),
        ..ImageConfig::default()
    };
    let (file, _) = dockerfile::parse(&format!("FROM scratch\n{line}"))?;
    let options = dockerfile::Options::default();
    let plan = file.plan(&options).map_err(|error| vec![error])?;
    Ok(plan.evaluate(0, base, None)?.config)
}

/// Returns a field of a configuration as the OCI image specification writes it.
fn field(config: &ImageConfig, key: &str) -> Value {
    let set =
        |names: &BTreeSet<String>| names.iter().map(|name| (name.clone(), json!({}))).collect();
    match key {
        "Cmd" => json!(config.cmd),
        "Entrypoint" => json!(config.entrypoint),
        "Env" => (config.env.iter()).map(|(name, value)| format!("{name}={value}")).collect(),
        "ExposedPorts" => Value::Object(set(&config.exposed_ports)),
        "Labels" => json!(config.labels),
        "OnBuild" => json!(config.on_build),
        "StopSignal" => json!(config.stop_signal),
        "User" => json!(config.user),
        "Volumes" => Value::Object(set(&config.volumes)),
        "WorkingDir" => json!(config.working_dir),
        _ => config.healthcheck.as_ref().map_or(Value::Null, |check| {
            json!({
                "Test": check.test, "Interval": check.interval, "Timeout": check.timeout, "Retries": check.retries,
                "StartPeriod": check.start_period, "StartInterval": check.start_interval,
            })
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dockerfile_instructions_change_the_configuration() {
        let base = json!({"Env": ["PATH=/bin"], "Labels": {"old": "1"}, "WorkingDir": "/srv"});
        let lines = [
            "cmd [\"a\", \"b\"]",
            "USER 7:8",
            "ENTRYPOINT run it",
            "ENV PATH=/opt:$PATH A=\"b c\"",
            "LABEL new=$A",
            "EXPOSE 80",
            "VOLUME /data",
            "WORKDIR app",
        ];
        let expect = json!({
            "Cmd": ["a", "b"], "User": "7:8", "Entrypoint": ["/bin/sh", "-c", "run it"],
            "Env": ["PATH=/opt:/bin", "A=b c"], "Labels": {"old": "1", "new": "b c"},
            "ExposedPorts": {"80/tcp": {}}, "Volumes": {"/data": {}}, "WorkingDir": "/srv/app",
        });
        let fields = changes(&lines.map(str::to_owned), &base).unwrap();
        assert_eq!(Value::Object(fields), expect);
        for line in ["FROM x", "ENV", "USER a\nRUN b"] {
            assert!(changes(&[line.to_owned()], &base).is_err(), "{line}");
        }
    }
}
