//! `orc why`: explains why a service is not running, with the last lines of its log.

use std::collections::{BTreeMap, BTreeSet};

use client::cluster::load::LoadView;
use client::cluster::view::{Outlook, StackView};
use client::cluster::{NodeState, ServiceKey, TaskId, Timestamp};
use serde_json::json;

use super::ps::Format;
use crate::global::Global;
use crate::output::Output;
use crate::{limits, project};
use client::Client;
use client::failure::Outcome;
use client::logs::{Lines, Query};
use client::now_ms;
use client::pick::{self, Selection, replica_name};
use client::pulls::Pulls;
use client::task_text::span;
use client::why::{Explanation, Unreachable, explain};

/// Flags of `orc why`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    /// Services [default: those that are not running as configured]
    services: Vec<String>,
}

/// Explains each replica of the services, and the services that they wait for.
pub(crate) async fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    let stack = project::existing_stack(global, output).await?;
    let mut client = global.connect().await?;
    let Some(view) = client.stack(&stack.name).await? else {
        pick::services(&stack, None, &args.services)?;
        match args.format {
            Format::Json => output.line("[]"),
            Format::Table => output.line(&format!(
                "stack `{}` is not running; start it with `orc up -d`",
                stack.name
            )),
        }
        return Ok(());
    };
    client.warn_if_stale(output);
    let pulls = client.pulls().await;
    let load = client.load(view.follows_load()).await;
    let of_routes = problems_of_routes(client.clone(), &view, &args.services);
    let of_jobs = problems_of_jobs(client.clone(), &view, &args.services);
    let ((outlook, problems), of_routes, of_jobs) =
        tokio::join!(risks(&mut client, &view), of_routes, of_jobs);
    let ports = Unreachable::find(&client, &view).await;
    let mut found = replicas(args, &stack, &view, (&pulls, &load, &outlook, &ports))?;
    advise_sync(&client, &stack.name, &mut found).await;
    let failed: BTreeSet<TaskId> = found
        .iter()
        .filter(|replica| !replica.is_ok())
        .filter_map(|replica| replica.log)
        .collect();
    let logs = last_lines(&client, &view, &failed).await?;
    let lines = |replica: &Explanation| {
        let lines = replica.log.and_then(|task| logs.get(&task));
        lines.cloned().unwrap_or_default()
    };
    problems
        .iter()
        .chain(&of_routes)
        .chain(&of_jobs)
        .for_each(|problem| output.warning(problem));
    if args.format == Format::Json {
        let object = |replica: &Explanation| {
            let last: Vec<_> = lines(replica)
                .iter()
                .map(|line| String::from_utf8_lossy(line).into_owned())
                .collect();
            json!({"Name": replica.name, "Ok": replica.is_ok(), "Stages": replica.stages, "LastLines": last})
        };
        let objects: serde_json::Value = found.iter().map(object).collect();
        output.line(&objects.to_string());
        return Ok(());
    }
    if found.is_empty() {
        output.line(match (problems.is_empty(), of_routes.is_empty()) {
            (true, true) if !of_jobs.is_empty() => {
                "all containers are running, but jobs have failed"
            }
            (true, true) => "everything is running as configured",
            (true, false) => "all containers are running, but routes have problems",
            (false, _) => "all containers are running, but the cluster has problems",
        });
    }
    for replica in &found {
        output.explanation(replica, &lines(replica));
    }
    let is_shown = |key: &ServiceKey| args.services.is_empty() && key.stack == view.name;
    for (key, text) in load.scaling.iter().filter(|(key, _)| is_shown(key)) {
        output.line(&format!("{} has {text}", key.service));
    }
    Ok(())
}

/// Explains the replicas that the command names, or else those with a problem.
fn replicas(
    args: &Args,
    stack: &client::project::Stack,
    view: &StackView,
    (pulls, load, outlook, ports): (&Pulls, &LoadView, &Outlook, &Unreachable),
) -> Outcome<Vec<Explanation>> {
    let mut names = BTreeSet::new();
    let mut found = Vec::new();
    let selection = Selection::new(Some(view), &args.services);
    for (name, service) in pick::services(stack, Some(view), &selection.services)? {
        let slots = 1..=service.replicas;
        let excluded: BTreeSet<String> = slots
            .filter(|slot| !selection.includes(name, *slot))
            .map(|slot| replica_name(name, slot))
            .collect();
        for mut replica in explain(view, name, pulls, Timestamp(now_ms())) {
            replica.add_load(view, load);
            ports.explain(&mut replica);
            // The explanations include those of the service's dependencies.
            let service = replica
                .name
                .rsplit_once('-')
                .map_or(name.as_str(), |(service, _)| service);
            let ways = outlook.ways.get(&ServiceKey::new(&view.name, service));
            replica.add_ways(ways.map_or(&[], Vec::as_slice));
            let wanted = !args.services.is_empty() || !replica.is_ok();
            if wanted && !excluded.contains(&replica.name) && names.insert(replica.name.clone()) {
                found.push(replica);
            }
        }
    }
    Ok(found)
}

/// Corrects the advice for a followed stack, which refuses `orc up`.
async fn advise_sync(client: &Client, stack: &str, replicas: &mut [Explanation]) {
    let stages = replicas.iter_mut().flat_map(|replica| &mut replica.stages);
    let advice = Vec::from_iter(stages.filter(|stage| stage.text.contains("`orc up")));
    if advice.is_empty() {
        return;
    }
    let followed = tokio::time::timeout(client::limits::NODE_ANSWER, client.followed(stack));
    if let Ok(Some((source, _))) = followed.await {
        let sync = format!("`orc git sync {source}`");
        for stage in advice {
            let text = stage
                .text
                .replace("fix the Compose file, then", "push a fix, then");
            stage.text = text
                .replace("`orc up -d`", &sync)
                .replace("`orc up`", &sync);
        }
    }
}

/// Returns the leader's judgement, and the problems of the nodes. Requests can fail although all containers run.
async fn risks(client: &mut Client, view: &StackView) -> (Outlook, Vec<String>) {
    if !client.site().is_node() || client.is_worker().await {
        return Default::default();
    }
    let (mut other, silent) = (client.clone(), silent_nodes(client.clone(), view));
    let (outlook, problems, silent) = tokio::join!(client.outlook(), other.node_problems(), silent);
    let outlook = outlook.unwrap_or_default();
    let problems = problems.into_iter().flatten().map(|problem| problem.text);
    // The stack's own jobs are reported by themselves.
    let others = outlook
        .problems
        .iter()
        .filter(|text| !text.starts_with("job `"));
    let problems = problems.chain(silent).chain(others.cloned()).collect();
    (outlook, problems)
}

/// Names the suspect nodes of a stack. Until they are down, their tasks keep the last reported state.
async fn silent_nodes(mut client: Client, view: &StackView) -> Vec<String> {
    let tasks = || view.services.values().flat_map(|own| own.tasks.values());
    let nodes = client.cluster().await.map(|cluster| cluster.nodes);
    let nodes = nodes.into_iter().flatten().map(|view| view.node);
    nodes
        .filter_map(|node| match node.state {
            NodeState::Suspect { since, .. } if tasks().any(|own| own.task.node == node.id) => {
                Some(format!(
                    "{} has not answered for {}, so the state of its containers may be out of date",
                    node.name(),
                    span(Timestamp(now_ms()), since)
                ))
            }
            _ => None,
        })
        .collect()
}

/// Returns the problems of the routes of some services, or of all. Without a leader, none are known.
async fn problems_of_routes(mut client: Client, view: &StackView, names: &[String]) -> Vec<String> {
    // A reader does not see the routes in the specs, so only the leader can tell whether there are any.
    let Ok(Ok(routes)) =
        tokio::time::timeout(2 * client::limits::NODE_ANSWER, client.routes(false)).await
    else {
        return Vec::new();
    };
    let services = view
        .services
        .keys()
        .filter(|name| names.is_empty() || names.contains(name));
    let keys = Vec::from_iter(services.map(|name| ServiceKey::new(&view.name, name)));
    routes.problems_for(&keys, Timestamp(now_ms()))
}

/// Returns the failures of the jobs of some services, or of all.
async fn problems_of_jobs(mut client: Client, view: &StackView, names: &[String]) -> Vec<String> {
    let Ok(Ok(overview)) = tokio::time::timeout(client::limits::NODE_ANSWER, client.jobs()).await
    else {
        return Vec::new();
    };
    let jobs = overview
        .of(&view.name)
        .filter(|own| names.is_empty() || names.contains(&own.key.service.service));
    jobs.filter_map(|own| own.job.problem(&own.key, Timestamp(now_ms())))
        .collect()
}

/// Returns the last lines of the logs of some tasks.
async fn last_lines(
    client: &Client,
    view: &StackView,
    tasks: &BTreeSet<TaskId>,
) -> Outcome<BTreeMap<TaskId, Vec<Vec<u8>>>> {
    let query = Query {
        tail: Some(limits::WHY_LINES),
        ..Query::default()
    };
    let mut lines = Lines::new(client.clone(), query);
    lines.add_tasks(view, |_, task| tasks.contains(&task.id));
    let mut found: BTreeMap<TaskId, Vec<Vec<u8>>> = BTreeMap::new();
    while lines.is_open() {
        if let Some(line) = lines.next().await?
            && let Ok(task) = line.task.parse()
        {
            found.entry(task).or_default().push(line.line);
        }
    }
    Ok(found)
}
