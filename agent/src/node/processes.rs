//! Acts on the processes of containers directly, without the manager: signals, pauses, lists and
//! statistics.

use api::node::{
    Done, PauseRequest, Process, SignalRequest, StatsReply, StatsRequest, TaskRequest, TopReply,
    Usage,
};
use cluster::TaskId;
use tokio::sync::mpsc;
use tonic::Status;

use super::command::task_id;
use super::status;
use crate::backend::Backend;
use crate::limits::LOG_TASKS;
use crate::machine;
use crate::run::Event;

/// Sends a signal to the main process of a container, and reports it.
pub(super) async fn signal(
    runtime: &dyn Backend,
    events: &mpsc::Sender<Event>,
    request: &SignalRequest,
) -> Result<Done, Status> {
    let task = task_id(&request.task)?;
    runtime
        .signal(&task, request.signal)
        .await
        .map_err(|error| status(&error))?;
    if let Ok(id) = task.parse::<TaskId>() {
        // An agent that is stopping reports nothing more.
        let _ = events.send(Event::Signalled(id, request.signal)).await;
    }
    Ok(Done {})
}

/// Pauses or unpauses a container, and reports it.
pub(super) async fn pause(
    runtime: &dyn Backend,
    events: &mpsc::Sender<Event>,
    request: &PauseRequest,
) -> Result<Done, Status> {
    let task = task_id(&request.task)?;
    let done = if request.paused {
        runtime.pause(&task).await
    } else {
        runtime.unpause(&task).await
    };
    done.map_err(|error| status(&error))?;
    if let Ok(id) = task.parse::<TaskId>() {
        // If this agent is stopping, the next one finds the container paused.
        let _ = events.send(Event::Paused(id, request.paused)).await;
    }
    Ok(Done {})
}

/// Returns the processes of a container.
pub(super) async fn top(runtime: &dyn Backend, request: &TaskRequest) -> Result<TopReply, Status> {
    let task = task_id(&request.task)?;
    let processes = runtime
        .processes(&task)
        .await
        .map_err(|error| status(&error))?;
    let process = |process: runtime::ProcessStatus| Process {
        pid: process.pid,
        parent: process.parent,
        uid: process.uid,
        terminal: process.terminal.unwrap_or_default(),
        started_at_ms: process.started_at_ms,
        cpu_ms: process.cpu_ms,
        command: process.command,
    };
    Ok(TopReply {
        processes: processes.into_iter().map(process).collect(),
    })
}

/// Returns the resource usage of containers.
pub(super) async fn stats(
    runtime: &dyn Backend,
    request: &StatsRequest,
) -> Result<StatsReply, Status> {
    if request.tasks.len() > LOG_TASKS {
        return Err(Status::invalid_argument(format!(
            "more than {LOG_TASKS} tasks at once"
        )));
    }
    let mut tasks = Vec::with_capacity(request.tasks.len());
    for task in &request.tasks {
        // A container that has exited meanwhile uses nothing.
        let Ok(stats) = runtime.stats(&task_id(task)?).await else {
            continue;
        };
        tasks.push(Usage {
            task: task.clone(),
            at_ms: api::now_ms(),
            cpu_nanos: stats.cpu_nanos,
            memory_bytes: stats.memory_bytes,
            memory_limit_bytes: stats.memory_limit_bytes,
            pids: stats.pids,
            read_bytes: stats.read_bytes,
            written_bytes: stats.written_bytes,
            received_bytes: stats.received_bytes,
            sent_bytes: stats.sent_bytes,
        });
    }
    Ok(StatsReply {
        tasks,
        machine_memory_bytes: machine::memory_bytes(),
        processors: machine::processors(),
    })
}
