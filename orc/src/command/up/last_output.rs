//! Shows the last lines that failed services wrote, so that the reason is often visible without another command.

use client::Client;
use client::api::node::LogsRequest;
use client::cluster::Rollout;
use client::cluster::view::TaskView;
use client::status::watch::StackWatch;

use crate::output::Output;
use crate::output::escape::printable;
use client::ops::wait::WaitCondition;

/// Lines of each service.
const LINES: u64 = 5;
/// Services. Those beyond have their own `orc logs`.
const SERVICES: usize = 5;

/// Prints the last lines of the services that have not reached the goal. Services without output are left out.
pub(super) async fn print(
    client: &Client,
    watch: &StackWatch,
    condition: &WaitCondition,
    output: &Output,
) {
    let Some(view) = watch.view() else { return };
    for (name, _) in condition.unfinished(Some(view)).into_iter().take(SERVICES) {
        let tasks = view
            .services
            .get(name)
            .into_iter()
            .flat_map(|service| service.tasks.values());
        // The container that a failed update has left running says nothing about that failure.
        let mut tasks = tasks.filter(|task| task.current);
        let exited = |task: &&TaskView| task.task.container().is_some_and(|c| c.exit.is_some());
        let task = tasks.clone().find(exited).or(tasks.next());
        let Some(task) = task else { continue };
        let lines = last_lines(client, task).await;
        if !lines.is_empty() {
            output.note(&format!("last output of `{name}`:\n{}", lines.join("\n")));
        }
    }
}

/// Names the command for the logs of an update that was rolled back, because its containers are gone.
pub(super) async fn name_logs(client: &mut Client, watch: &StackWatch, output: &Output) {
    if let Some(view) = watch.view()
        && let Ok(Some(history)) = client.history(&view.name.0).await
        && let [.., failed, _] = &history.revisions[..]
        && matches!(failed.rollout, Rollout::RolledBack(_))
    {
        let (number, command) = (failed.number, view.name.logs_command(failed.number));
        output.note(&format!(
            "r{number} was rolled back; `{command}` prints its logs"
        ));
    }
}

/// Returns the last lines of a container. A node that does not answer has been reported already.
async fn last_lines(client: &Client, task: &TaskView) -> Vec<String> {
    let Ok(mut client) = client.at(task).await else {
        return Vec::new();
    };
    let request = LogsRequest {
        tasks: vec![task.task.id.to_string()],
        tail: Some(LINES),
        ..LogsRequest::default()
    };
    let mut lines = Vec::new();
    if let Ok(mut stream) = client.logs(request).await {
        while let Ok(Some(line)) = stream.message().await {
            let text = String::from_utf8_lossy(&line.line);
            lines.push(format!("  {}", printable(text.trim_end())));
        }
    }
    lines
}
