//! The resource usage and the processes of a container.

use api::node::{Process, StatsReply, StatsRequest, TaskRequest};
use bytes::Bytes;
use cluster::Timestamp;
use cluster::view::TaskView;
use serde_json::{Value, json};

use crate::call::{Call, ok, produce, stream};
use crate::error::{Answer, Error, Result};
use crate::json::time;
use crate::limits::{SAMPLE_PAUSE, STREAM_PARTS};
use crate::model::ids;

pub(crate) async fn stats(call: Call) -> Answer {
    let (view, repeats, is_one_shot) = (
        call.task()?,
        call.flag_or("stream", true),
        call.flag("one-shot"),
    );
    if repeats && is_one_shot {
        return Err(Error::invalid("cannot have stream=true and one-shot=true"));
    }
    let mut client = call.client_at(&view).await?;
    stream(
        "application/json",
        produce(
            STREAM_PARTS,
            |_| Bytes::new(),
            |sink| async move {
                let mut before = None;
                while call.view().container(view.task.id).is_some() {
                    let request = client.request(StatsRequest {
                        tasks: vec![view.task.id.to_string()],
                    });
                    let now = client.node.stats(request).await?.into_inner();
                    // Clients compute the load from two samples.
                    if repeats || is_one_shot || before.is_some() || now.tasks.is_empty() {
                        sink.json(sample(&view, &now, &before.unwrap_or_default()))
                            .await?;
                        if !repeats {
                            break;
                        }
                    }
                    before = Some(now);
                    // Clients compute rates from two samples.
                    tokio::time::sleep(SAMPLE_PAUSE).await;
                }
                Ok(())
            },
        ),
    )
}

fn sample(view: &TaskView, now: &StatsReply, before: &StatsReply) -> Value {
    let processors = |reply: &StatsReply| {
        let usage = reply.tasks.first().cloned().unwrap_or_default();
        // Only the difference between two samples counts, and that is the time of all processors.
        let system = usage.at_ms.saturating_sub(view.task.created_at.0)
            * 1_000_000
            * u64::from(reply.processors);
        json!({
            "cpu_usage": {"total_usage": usage.cpu_nanos, "usage_in_kernelmode": 0, "usage_in_usermode": 0},
            "system_cpu_usage": system, "online_cpus": reply.processors,
            "throttling_data": {"periods": 0, "throttled_periods": 0, "throttled_time": 0},
        })
    };
    let read = |reply: &StatsReply| time(reply.tasks.first().map(|usage| Timestamp(usage.at_ms)));
    let usage = now.tasks.first().cloned().unwrap_or_default();
    let disk = |op, value| json!({"major": 0, "minor": 0, "op": op, "value": value});
    json!({
        "id": ids::container(view.task.id), "name": format!("/{}", view.container_name), "read": read(now), "preread": read(before),
        "cpu_stats": processors(now), "precpu_stats": processors(before), "num_procs": 0, "storage_stats": {}, "pids_stats": {"current": usage.pids},
        // The usage is without the cache already, which clients would subtract.
        "memory_stats": {"usage": usage.memory_bytes, "limit": usage.memory_limit_bytes.unwrap_or(now.machine_memory_bytes), "stats": {"inactive_file": 0}},
        "blkio_stats": {"io_service_bytes_recursive": [disk("read", usage.read_bytes), disk("write", usage.written_bytes)]},
        "networks": {"eth0": {"rx_bytes": usage.received_bytes, "tx_bytes": usage.sent_bytes}},
    })
}

pub(crate) async fn top(call: Call) -> Answer {
    let view = call.running_task()?;
    let mut client = call.client_at(&view).await?;
    let reply = client
        .node
        .top(client.request(TaskRequest {
            task: view.task.id.to_string(),
        }))
        .await?;
    if let Some(options) = call.text("ps_args").filter(|options| *options != "-ef") {
        if view.task.node != call.api.config.node {
            return Err(Error::unsupported(
                "ps_args for a container of another node",
            ));
        }
        let (options, processes) = (options.to_owned(), reply.into_inner().processes);
        let table = host_ops::task::spawn_blocking(move || run_ps(&options, &processes)).await;
        return ok(table.map_err(std::io::Error::other)??);
    }
    let row = |process: &Process| {
        let user = if process.uid == 0 {
            "root".to_owned()
        } else {
            process.uid.to_string()
        };
        let load =
            process.cpu_ms * 100 / api::now_ms().saturating_sub(process.started_at_ms).max(1);
        let (seconds, started) = (
            process.cpu_ms / 1000,
            time(Timestamp(process.started_at_ms)),
        );
        let used = format!(
            "{:02}:{:02}:{:02}",
            seconds / 3600,
            seconds / 60 % 60,
            seconds % 60
        );
        let terminal = if process.terminal.is_empty() {
            "?"
        } else {
            &process.terminal
        };
        json!([
            user,
            process.pid.to_string(),
            process.parent.to_string(),
            load.to_string(),
            started.get(11..16),
            terminal,
            used,
            process.command
        ])
    };
    let processes = Vec::from_iter(reply.get_ref().processes.iter().map(row));
    ok(
        json!({"Titles": ["UID", "PID", "PPID", "C", "STIME", "TTY", "TIME", "CMD"], "Processes": processes}),
    )
}

/// Runs the host's `ps`, as Docker does. Returns its titles, and the rows of these processes.
fn run_ps(options: &str, processes: &[Process]) -> Result<Value> {
    let pids = Vec::from_iter(processes.iter().map(|process| process.pid.to_string()));
    let run = |selection: &[&str]| {
        let output = std::process::Command::new("ps")
            .args(options.split_whitespace())
            .args(selection)
            .env_remove("COLUMNS")
            .output();
        output.map_err(|error| {
            Error::failed(format!("cannot run `ps` of the package procps: {error}"))
        })
    };
    // Some options exclude `-q`.
    let output = match run(&["-q", &pids.join(",")])? {
        output if output.status.success() => output,
        _ => run(&[])?,
    };
    let text = String::from_utf8_lossy(&output.stdout);
    let mut lines = text
        .lines()
        .map(|line| Vec::from_iter(line.split_whitespace()));
    let titles = lines.next().unwrap_or_default();
    let column = titles.iter().position(|title| *title == "PID");
    let column =
        column.ok_or_else(|| Error::invalid(format!("`ps {options}` prints no column PID")))?;
    let own = lines.filter(|words| {
        words
            .get(column)
            .is_some_and(|word| pids.iter().any(|pid| pid == word))
    });
    // The last column can contain spaces.
    let row = |words: Vec<&str>| {
        let (first, last) = words.split_at(words.len().min(titles.len() - 1));
        Vec::from_iter(
            first
                .iter()
                .map(|word| (*word).to_owned())
                .chain([last.join(" ")]),
        )
    };
    Ok(json!({"Processes": Vec::from_iter(own.map(row)), "Titles": titles}))
}
