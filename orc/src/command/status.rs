//! `orc status`: says whether everything on a machine or cluster is all right.

use anstyle::AnsiColor;
use client::cluster::problems::{Kind, Problem, Severity, Subject};
use client::cluster::view::{ClusterView, StackView};
use client::cluster::{NodeState, Timestamp};
use client::failure::{Failure, Outcome};
use client::status::task_text::span;
use serde_json::{Value, json};

use crate::global::Global;
use crate::limits::{STATUS_PROBLEMS, STATUS_STACKS};
use crate::output::form::Form;
use crate::output::hints;
use crate::output::table::{Table, wrap_lines};
use crate::output::{Output, paint};

/// Flags of `orc status`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// List all stacks and problems, even if they do not fit on one screen
    #[arg(short, long)]
    all: bool,
    #[command(flatten)]
    format: Form,
}

/// Prints the stacks and the problems. Fails if a problem is an error.
pub(crate) async fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    let mut client = global.connect().await?;
    if client.site().is_node() && client.is_worker().await {
        let doing = "cannot show the status of the cluster";
        return Err(client.explain_refusal(doing, Failure::new(doing)).await);
    }
    let problems = client.problems().await?;
    let views = client.projects().await?;
    let mut stacks = Vec::from_iter(views.iter().map(|view| StackSummary::of(view, &problems)));
    stacks.sort_by_key(|stack| (stack.worst.is_none(), stack.worst, !stack.is_in_maintenance));
    let cluster = match client.site().is_node() {
        true => Some(client.cluster().await?),
        false => None,
    };
    let memory = super::node::memory::Usage::of_nodes(&mut client, cluster.as_ref()).await;
    let is_ok = !problems.iter().any(Problem::is_error);
    match &args.format {
        format if !format.is_table() => {
            let stacks = Value::from_iter(stacks.iter().map(StackSummary::to_json));
            let problems = Value::from_iter(problems.iter().map(problem_json));
            let cluster = cluster.map(|cluster| cluster.id);
            let status = json!({"Ok": is_ok, "Cluster": cluster, "Stacks": stacks, "Memory": memory.to_json(), "Problems": problems});
            format.objects(&[status], output)?;
        }
        _ => {
            let limit = |usual| if args.all { usize::MAX } else { usual };
            output.line(
                &cluster
                    .as_ref()
                    .map_or("single machine".to_owned(), headline),
            );
            print_stacks(&stacks, limit(STATUS_STACKS), output);
            memory.print(limit(STATUS_STACKS), output);
            print_problems(&problems, limit(STATUS_PROBLEMS), output);
        }
    }
    is_ok.then_some(()).ok_or(Failure::Exit(1))
}

/// Returns a problem as all commands print it with `--format json`.
pub(super) fn problem_json(problem: &Problem) -> Value {
    json!({
        "Kind": problem.kind,
        "Severity": problem.severity,
        "SubjectType": problem.subject.type_name(),
        "Subject": problem.subject.to_string(),
        "Since": client::docker::rfc3339(problem.since),
        "Message": problem.description(),
        "Hint": problem.hint,
    })
}

struct StackSummary<'a> {
    name: &'a str,
    ready: usize,
    wanted: usize,
    worst: Option<Severity>,
    /// Without a leader, nodes cannot report what happens to their containers.
    is_stale: bool,
    is_in_maintenance: bool,
}

impl<'a> StackSummary<'a> {
    fn of(stack: &'a StackView, problems: &[Problem]) -> Self {
        let stack_problems = problems
            .iter()
            .filter(|problem| problem.subject.belongs_to(&stack.name));
        // The stacks of a broken source keep working, although they get no new commits.
        let severity = |problem: &Problem| match problem.subject {
            Subject::Source { .. } => Severity::Warning,
            _ => problem.severity,
        };
        let worst = stack_problems.map(severity).min();
        let mut summary = Self {
            name: &stack.name.0,
            ready: 0,
            wanted: 0,
            worst,
            is_in_maintenance: stack.maintenance.is_some(),
            is_stale: problems
                .iter()
                .any(|problem| matches!(problem.kind, Kind::QuorumLost | Kind::NoLeader)),
        };
        let health = client::cluster::health::StackHealth::of(stack);
        for service in stack
            .services
            .values()
            .filter(|service| service.spec.one_off.is_none() && !service.removing)
        {
            let replicas = health.replicas(service);
            summary.ready += replicas.working();
            summary.wanted += replicas.wanted;
        }
        summary
    }

    fn status(&self) -> String {
        match self.worst {
            Some(severity) => severity.to_string(),
            None if self.is_stale => "unknown".to_owned(),
            None if self.wanted == 0 => "stopped".to_owned(),
            None => "ok".to_owned(),
        }
    }

    fn to_json(&self) -> Value {
        json!({
            "Name": self.name, "Status": self.status(), "ReadyReplicas": self.ready, "Replicas": self.wanted,
            "Maintenance": self.is_in_maintenance,
        })
    }
}

fn headline(cluster: &ClusterView) -> String {
    let leader = match cluster.group.reachable_leader() {
        Some(leader) => format!("leader {}", cluster.group.names([leader])),
        None => "no leader".to_owned(),
    };
    let ready = cluster
        .nodes
        .iter()
        .filter(|view| view.node.state == NodeState::Ready)
        .count();
    format!(
        "cluster {}   {leader}   {ready} of {} nodes ready",
        cluster.id,
        cluster.nodes.len()
    )
}

fn print_stacks(stacks: &[StackSummary<'_>], limit: usize, output: &Output) {
    output.line("");
    if stacks.is_empty() {
        return output.line("There are no stacks.");
    }
    let mut table = Table::new(&["STACK", "STATUS", "REPLICAS"]);
    for stack in stacks.iter().take(limit) {
        table.row([
            stack.name.to_owned(),
            match stack.is_in_maintenance {
                true => format!("{}, in maintenance", stack.status()),
                false => stack.status(),
            },
            format!("{}/{}", stack.ready, stack.wanted),
        ]);
    }
    output.table(&table);
    print_omitted(stacks.len(), limit, output);
}

fn print_problems(problems: &[Problem], limit: usize, output: &Output) {
    output.line("");
    if problems.is_empty() {
        return output.painted_line(
            &paint("✔", AnsiColor::Green, output.color()),
            " No problems.",
        );
    }
    let width = output
        .width()
        .map_or(usize::MAX, |width| width.saturating_sub(2).max(20));
    for problem in problems.iter().take(limit) {
        let sign = match problem.severity {
            Severity::Error => paint("✘", AnsiColor::Red, output.color()),
            Severity::Warning => paint("!", AnsiColor::Yellow, output.color()),
        };
        let age = span(Timestamp(client::now_ms()), problem.since);
        let separator = if problem.hint.is_empty() { "" } else { "; " };
        let text = format!(
            "{}\n{} for {age}{separator}{}",
            problem.description(),
            problem.kind,
            problem.hint
        );
        output.painted_line(
            &sign,
            &format!(" {}", wrap_lines(&hints::adapt(&text), width).join("\n  ")),
        );
    }
    print_omitted(problems.len(), limit, output);
    let errors = problems.iter().filter(|problem| problem.is_error()).count();
    let counted =
        |count: usize, noun: &str| format!("{count} {noun}{}", if count == 1 { "" } else { "s" });
    output.line(&format!(
        "\n{}, {}",
        counted(errors, "error"),
        counted(problems.len() - errors, "warning")
    ));
}

fn print_omitted(count: usize, limit: usize, output: &Output) {
    if count > limit {
        output.line(&format!(
            "… and {} more; use `--all` to list them",
            count - limit
        ));
    }
}
