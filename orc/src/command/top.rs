//! `orc top`: lists the processes in a stack's containers.

use client::api::node::Process;

use crate::global::Global;
use crate::output::Output;
use crate::output::table::Table;
use crate::project;
use client::failure::Outcome;
use client::now_ms;
use client::pick::{self, Selection};
use client::status::nodes::Nodes;

/// Flags of `orc top`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Services whose processes to list [default: all]
    services: Vec<String>,
}

/// Prints a line for each process, with the columns of docker compose.
pub(crate) async fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    let stack = project::existing_stack(global, output).await?;
    let mut client = global.connect().await?;
    let view = client.project(&stack.name).await?;
    let mut table = Table::new(&[
        "SERVICE", "#", "UID", "PID", "PPID", "C", "STIME", "TTY", "TIME", "CMD",
    ]);
    let now = now_ms();
    let mut tasks = Vec::new();
    let selection = Selection::new(view.as_ref(), &args.services);
    for (name, service) in pick::with_one_offs(&stack, view.as_ref(), &selection.services)? {
        let running = service.tasks.values().filter(|task| task.task.is_alive());
        let selected = running.filter(|task| selection.includes(name, task.task.slot));
        tasks.extend(selected.map(|task| (name, task)));
    }
    let nodes = Nodes::of(&client, tasks.iter().map(|(_, task)| *task)).await;
    let mut any = false;
    for (name, task) in &tasks {
        if let Some(mut client) = nodes.client(task) {
            for process in client.top(&task.task.id.to_string()).await? {
                let [uid, share, began, time] = describe(&process, now);
                let terminal = if process.terminal.is_empty() {
                    "?".to_owned()
                } else {
                    process.terminal.clone()
                };
                table.row([
                    (*name).clone(),
                    task.task.slot.to_string(),
                    uid,
                    process.pid.to_string(),
                    process.parent.to_string(),
                    share,
                    began,
                    terminal,
                    time,
                    process.command,
                ]);
                any = true;
            }
        }
    }
    if any {
        output.table(&table);
    }
    let tasks = tasks.into_iter().map(|(_, task)| task);
    output.missing(&nodes.failures_of("cannot list the processes in", tasks))
}

/// Returns the owner, the average CPU usage in percent, the start time and the CPU time, as ps(1) formats them.
fn describe(process: &Process, now_ms: u64) -> [String; 4] {
    let uid = if process.uid == 0 {
        "root".to_owned()
    } else {
        process.uid.to_string()
    };
    let lived = now_ms.saturating_sub(process.started_at_ms).max(1);
    let share = process.cpu_ms.saturating_mul(100) / lived;
    let seconds = process.cpu_ms / 1000;
    let time = format!(
        "{:02}:{:02}:{:02}",
        seconds / 3600,
        seconds / 60 % 60,
        seconds % 60
    );
    let day = 24 * 3600 * 1000;
    let format = if lived < day { "%H:%M" } else { "%b%d" };
    let began = i64::try_from(process.started_at_ms)
        .ok()
        .and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    let began = began.map_or_else(
        || "?".to_owned(),
        |time| {
            time.to_zoned_datetime(jiff::tz::TimeZone::system())
                .strftime(format)
                .to_string()
        },
    );
    [uid, share.to_string(), began, time]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processes_are_described_as_by_ps() {
        let process = Process {
            uid: 0,
            cpu_ms: 3_725_000,
            started_at_ms: 1_000,
            ..Process::default()
        };
        let [uid, share, _, time] = describe(&process, 7_451_000);
        assert_eq!(
            (uid.as_str(), share.as_str(), time.as_str()),
            ("root", "50", "01:02:05")
        );
        let young = Process {
            uid: 7,
            started_at_ms: 5,
            ..Process::default()
        };
        assert_eq!(describe(&young, 5)[1], "0");
        assert_eq!(describe(&young, 5)[0], "7");
    }
}
