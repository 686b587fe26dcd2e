//! Tells users that a container does not have the data that they expect in a mount.

use std::collections::BTreeMap;
use std::path::Path;

use api::node::{HostFileRequest, InspectReply, InspectRequest};
use cluster::problems::{Kind, Problem, Subject};
use cluster::view::{StackView, TaskView};
use cluster::{ServiceKey, ServiceSpec, Task};
use compose_spec::MountKind;
use futures_util::StreamExt;
use tokio::time::{Instant, timeout_at};

use crate::Client;
use crate::limits::{CHECK_ANSWER, INSPECTED_TASKS};
use crate::ops::lifecycle::Target;
use crate::ops::wait::WaitCondition;
use crate::report::Report;

impl Client {
    /// Returns whether [`Client::replaced_mounts`] asks about a task.
    #[must_use]
    pub fn checks_mounts_of(task: &Task) -> bool {
        let stack = &task.service.stack;
        task.is_running()
            && task.is_wanted()
            && task.spec.one_off.is_none()
            && !(stack.is_standalone() || stack.is_system() || stack.is_copy())
            && checked_mounts(&task.spec).next().is_some()
    }

    /// Asks the nodes which running containers have other files than those at their host paths. Returns one problem for
    /// each such service, and one for all containers that could not be checked.
    pub async fn replaced_mounts(&self, mut tasks: Vec<Task>) -> Vec<Problem> {
        tasks.retain(Self::checks_mounts_of);
        let requests = tasks
            .into_iter()
            .map(|task| self.on(task.node).inspect_mounts(task));
        collect_problems(Vec::from_iter(requests)).await
    }

    async fn inspect_mounts(mut self, task: Task) -> Answer {
        let request = self.request(InspectRequest {
            task: task.id.to_string(),
            with_mounts: true,
            ..InspectRequest::default()
        });
        match self.node.inspect(request).await {
            Ok(reply) => Ok(Self::replaced_mount(task, reply.get_ref())),
            // The task has just been removed.
            Err(status) if status.code() == tonic::Code::NotFound => Ok(None),
            Err(status) => Err(status),
        }
    }

    fn replaced_mount(task: Task, reply: &InspectReply) -> Option<(Task, Problem)> {
        let is_replaced = |(target, _): &(&str, Option<&str>)| {
            let mut replaced = reply.replaced_mounts.iter();
            replaced.any(|replaced| Path::new(replaced) == Path::new(target))
        };
        let mounts = Vec::from_iter(checked_mounts(&task.spec).filter(is_replaced));
        let (target, path) = mounts.first()?;
        let ServiceKey { stack, service } = &task.service;
        let mut declared = task.spec.compose.volumes.iter();
        let mut hint = match declared.any(|mount| {
            !mount.read_only && mounts.iter().any(|(target, _)| mount.target == *target)
        }) {
            true => task.service.replaced_mount_hint(target),
            false => format!("`orc -p {stack} restart {service}` switches to what is there now"),
        };
        if path.is_none() {
            // A volume's device stays mounted while any container uses it.
            hint += "; if other containers share the volume, stop them before the restart";
        } else if task.spec.relative_paths {
            hint = format!("{}; otherwise {hint}", stack.moved_project_hint());
        }
        let places = mounts.iter().map(|(target, path)| match path {
            Some(path) => format!("`{path}`"),
            None => format!("the host path of its volume for `{target}`"),
        });
        let places = Vec::from_iter(places).join(", ");
        let key = task.service.clone();
        let message = format!("{key} still uses the files that were at {places} when it started");
        let problem = Problem::new(
            Kind::MountReplaced,
            Subject::Service { key },
            api::now(),
            message,
        );
        Some((task, problem.hint(hint)))
    }

    /// Returns whether a service mounts a missing path of this machine whose data is on a disk that is not mounted.
    /// The service then waits for that disk instead of starting empty.
    pub(crate) async fn lacks_disk_of(&mut self, spec: &ServiceSpec) -> bool {
        for (_, path) in spec
            .host_mounts()
            .filter(|(_, path)| !Path::new(path).exists())
        {
            let path = path.to_owned();
            let request = self.request(HostFileRequest { path });
            let reply = self.node.list_host_files(request).await;
            if reply.is_err_and(|status| status.code() == tonic::Code::FailedPrecondition) {
                return true;
            }
        }
        false
    }

    /// Prints the warnings about the containers that `up` has started or left running.
    pub(crate) async fn warn_of_containers(
        &self,
        condition: &WaitCondition,
        now: Option<&StackView>,
        output: &dyn Report,
    ) {
        let mut unchanged = Vec::new();
        let services = now.into_iter().flat_map(|view| &view.services);
        for (name, service) in services.filter(|(name, _)| condition.names.contains(*name)) {
            for view in service.tasks.values() {
                let is_unchanged = had_started(condition.before.as_ref(), name, view);
                // The command that caused this one has printed it.
                let known = view
                    .task
                    .status
                    .warnings
                    .data
                    .as_deref()
                    .filter(|_| is_unchanged);
                for text in view
                    .task
                    .warnings()
                    .filter(|text| known != Some(text.as_str()))
                {
                    output.warning(&format!("{}: {text}", view.container_name));
                }
                if is_unchanged && !view.is_node_down {
                    unchanged.push(view.task.clone());
                }
            }
        }
        for problem in self.replaced_mounts(unchanged).await {
            output.warning(&problem.to_string());
        }
    }
}

impl Target {
    /// Names the containers that a start or restart has started without their data.
    pub(crate) fn warn_of_lost_data(&self, before: Option<&StackView>, output: &dyn Report) {
        for (name, service) in self.views() {
            for view in service.tasks.values() {
                if let Some(text) = view.task.status.warnings.data.as_deref()
                    && !had_started(before, name, view)
                {
                    output.warning(&format!("{}: {text}", view.container_name));
                }
            }
        }
    }
}

/// The problem of a task's mounts, if it has one.
type Answer = Result<Option<(Task, Problem)>, tonic::Status>;

/// Runs the requests for as long as answers keep arriving.
async fn collect_problems(requests: Vec<impl Future<Output = Answer>>) -> Vec<Problem> {
    let total = requests.len();
    let mut unchecked = total;
    let mut reason = format!("no answer within {} seconds", CHECK_ANSWER.as_secs());
    let mut answers = futures_util::stream::iter(requests).buffer_unordered(INSPECTED_TASKS);
    let mut problems = BTreeMap::<ServiceKey, Problem>::new();
    let mut end = Instant::now() + CHECK_ANSWER;
    while let Ok(Some(answer)) = timeout_at(end, answers.next()).await {
        match answer {
            Ok(found) => {
                unchecked -= 1;
                end = Instant::now() + CHECK_ANSWER;
                if let Some((task, problem)) = found {
                    let problem = problems.entry(task.service).or_insert(problem);
                    problem.tasks.push(task.id);
                }
            }
            Err(status) => status.message().clone_into(&mut reason),
        }
    }
    let mut problems = Vec::from_iter(problems.into_values());
    if unchecked > 0 {
        let message =
            format!("the mounts of {unchecked} of {total} containers were not checked: {reason}");
        let problem = Problem::new(Kind::CheckIncomplete, Subject::Cluster, api::now(), message);
        problems.push(problem.hint("run `orc status` to check again"));
    }
    problems
}

/// Returns the target of each mount that nodes compare with the host, and its host path unless it is a volume.
fn checked_mounts(spec: &ServiceSpec) -> impl Iterator<Item = (&str, Option<&str>)> {
    let mounts = spec.compose.volumes.iter();
    let volumes = mounts.filter(|mount| mount.kind == MountKind::Volume);
    let binds = spec
        .host_mounts()
        .map(|(target, path)| (target, Some(path)));
    binds.chain(volumes.map(|mount| (mount.target.as_str(), None)))
}

/// Returns whether the last start of a service's container is already in an earlier view.
pub(crate) fn had_started(before: Option<&StackView>, service: &str, view: &TaskView) -> bool {
    let started_at = |view: &TaskView| view.task.container()?.started_at;
    let old = before.and_then(|stack| stack.services.get(service)?.tasks.get(&view.task.id));
    old.and_then(started_at)
        .is_some_and(|at| started_at(view) == Some(at))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn containers_that_could_not_be_checked_are_a_problem() {
        let messages = async |answers: Vec<Answer>| {
            let requests = Vec::from_iter(answers.into_iter().map(std::future::ready));
            let problems = collect_problems(requests).await.into_iter();
            Vec::from_iter(problems.map(|problem| problem.message))
        };
        assert!(messages(vec![Ok(None), Ok(None)]).await.is_empty());
        assert_eq!(
            messages(vec![Err(tonic::Status::unavailable("it hangs")), Ok(None)]).await,
            ["the mounts of 1 of 2 containers were not checked: it hangs"]
        );
    }
}
