//! Builds images at the same time, and shows their progress.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use api::node::{BuildResult, BuildStep};
use futures_util::stream::{FuturesUnordered, StreamExt};

use crate::Client;
use crate::build::{BuildEvent, BuildOptions, Finished, plain_line};
use crate::failure::Outcome;
use crate::limits::{BUILD_LINE_BYTES, BUILDS};
use crate::project::files::DiskFiles;
use crate::report::event::{Action, Object};
use crate::report::progress::{Board, Quiet, Status, Step, step};
use crate::report::{Messages, Report};
use crate::step::Transfer;

/// The output that all builds share.
struct Screen {
    board: Board,
    /// Messages wait until the progress is complete, because a redraw would erase them.
    messages: Messages,
    /// The service whose command failed, and the image with its state.
    failed: OnceLock<(String, String)>,
}

/// The running step of a stage.
struct RunningStep {
    step: Step,
    /// Output after the last line break.
    rest: Vec<u8>,
}

impl RunningStep {
    /// Shows the lines that these bytes complete.
    fn print(&mut self, bytes: &[u8], screen: &Screen) {
        self.rest.extend(bytes);
        let end = match bytes.iter().rposition(|byte| matches!(byte, b'\n' | b'\r')) {
            Some(last) => self.rest.len() - bytes.len() + last + 1,
            None if self.rest.len() > BUILD_LINE_BYTES => self.rest.len(),
            None => return,
        };
        let text = String::from_utf8_lossy(&self.rest[..end]);
        let lines = text
            .lines()
            .flat_map(|line| line.split('\r'))
            .map(plain_line)
            .filter(|line| !line.is_empty());
        screen
            .board
            .renderer()
            .output(&self.step.label, self.step.clone(), lines.collect());
        self.rest.drain(..end);
    }
}

/// Builds images. A build waits for those whose images it uses. After a failure, no other build begins.
///
/// Also returns the service whose command failed, and the image with the state before it. `quiet` hides progress and notes.
pub async fn build_all(
    client: &Client,
    builds: Vec<BuildOptions>,
    quiet: bool,
    output: &dyn Report,
) -> (Outcome<Vec<Finished>>, Option<(String, String)>) {
    let (built, failed) = build_services(client, builds, quiet, output).await;
    let built = built.map(|built| built.into_iter().map(|(_, result)| result).collect());
    (built, failed)
}

/// The result of each build with the services that it is for, in the order in which the builds have ended.
pub(super) type ServiceBuilds = Vec<(Vec<String>, Finished)>;

/// Does the same, and says which services each result is for.
pub(super) async fn build_services(
    client: &Client,
    mut builds: Vec<BuildOptions>,
    quiet: bool,
    output: &dyn Report,
) -> (Outcome<ServiceBuilds>, Option<(String, String)>) {
    builds
        .iter_mut()
        .for_each(|build| client.site.rename_build(build));
    let mut renderer = match quiet || builds.iter().any(|build| build.dry_run) {
        false => output.progress(),
        true => Box::new(Quiet),
    };
    renderer.show_times();
    let screen = Screen {
        board: Board::new(renderer, builds.iter().map(|build| build.name.as_str())),
        messages: Messages::default(),
        failed: OnceLock::new(),
    };
    let images = builds.iter().filter_map(|build| build.names.first());
    let images = Vec::from_iter(images.cloned());
    let report = |status| {
        for image in &images {
            output.event(Object::Image.event(image, Action::Build, status));
        }
    };
    report(Status::Working);
    let jobs = build_in_order(client, merge(builds), &screen);
    let result = screen.board.during(jobs).await;
    if result.is_ok() {
        report(Status::Done);
    }
    screen.messages.replay(output, !quiet);
    (result, screen.failed.get().cloned())
}

/// Joins builds with the same result. Their image gets all names.
fn merge(builds: Vec<BuildOptions>) -> Vec<(BuildOptions, Vec<String>)> {
    let mut merged: Vec<(BuildOptions, Vec<String>)> = Vec::new();
    let mut positions = BTreeMap::new();
    for build in builds {
        let position = *positions.entry(build.identity()).or_insert(merged.len());
        match merged.get_mut(position) {
            Some((known, also)) => {
                known.names.extend(build.names);
                also.push(build.name);
            }
            None => merged.push((build, Vec::new())),
        }
    }
    merged
}

async fn build_in_order(
    client: &Client,
    mut waiting: Vec<(BuildOptions, Vec<String>)>,
    screen: &Screen,
) -> Outcome<ServiceBuilds> {
    let (mut running, mut busy) = (FuturesUnordered::new(), BTreeMap::new());
    let mut finished = Vec::new();
    loop {
        while running.len() < BUILDS
            && let Some(next) = waiting.iter().enumerate().position(|(index, (build, _))| {
                let earlier = waiting[..index].iter().flat_map(|(build, _)| &build.names);
                let mut unfinished = busy.values().flatten().chain(earlier);
                !unfinished.any(|name| needs(build, name))
            })
        {
            let (build, also) = waiting.remove(next);
            busy.insert(build.name.clone(), build.names.clone());
            running.push(async move {
                let built = build_one(client.clone(), &build, &also, screen).await;
                (build.name, also, built)
            });
        }
        let Some((name, mut services, built)) = running.next().await else {
            return Ok(finished);
        };

        busy.remove(&name);
        // Returning stops the other builds.
        for other in busy.keys().filter(|_| built.is_err()) {
            screen
                .board
                .show(other, "cancelled", String::new(), Status::Failed);
        }
        services.push(name);
        finished.push((services, built?));
    }
}

/// Returns whether a build uses an image as a context.
fn needs(build: &BuildOptions, image: &str) -> bool {
    let mut contexts = build.contexts.values();
    contexts.any(|context| context.strip_prefix("docker-image://") == Some(image))
}

async fn build_one(
    mut client: Client,
    build: &BuildOptions,
    also: &[String],
    screen: &Screen,
) -> Outcome<Finished> {
    let (name, board) = (&build.name, &screen.board);
    let mut stages: BTreeMap<u32, RunningStep> = BTreeMap::new();
    board.show(name, "building", String::new(), Status::Working);
    let mut observe = |event: BuildEvent<'_>| match event {
        BuildEvent::Step(_, next) if build.dry_run => screen.messages.line(&planned(name, next)),
        BuildEvent::Step(stage, next) => {
            let line = next.text.lines().next().unwrap_or_default().to_owned();
            let step = step(
                name,
                &format!("building {}", position(next)),
                line,
                Status::Working,
            );
            let running = RunningStep {
                step: step.clone(),
                rest: Vec::new(),
            };
            if let Some(mut previous) = stages.insert(stage, running) {
                previous.print(b"\n", screen);
            }
            board.renderer().update(name, step);
        }
        BuildEvent::Output(stage, bytes) => {
            if let Some(running) = stages.get_mut(&stage) {
                running.print(bytes, screen);
            }
        }
        BuildEvent::Pull(pull) if pull.total_bytes > 0 => {
            let mut step = step(
                name,
                "building",
                format!("FROM {}", pull.reference),
                Status::Working,
            );
            step.transfer = Some(Transfer {
                done_bytes: pull.done_bytes,
                total_bytes: pull.total_bytes,
            });
            board.renderer().update(name, step);
        }
        BuildEvent::Pull(_) => {}
        BuildEvent::Failed(image) => _ = screen.failed.set((name.clone(), image.to_owned())),
    };
    let files = DiskFiles::default();
    let built = build
        .run(&mut client, &files, &screen.messages, &mut observe)
        .await;
    stages
        .values_mut()
        .for_each(|running| running.print(b"\n", screen));
    for name in [name].into_iter().chain(also) {
        match &built {
            Ok(_) if build.check => board.show(name, "checked", String::new(), Status::Done),
            Ok(built) => board.show(name, "built", summary(&built.result), Status::Done),
            Err(_) => board.show(name, "failed", String::new(), Status::Failed),
        }
    }
    built
}

/// Returns `4/9`, after the name of the stage if it has one.
fn position(step: &BuildStep) -> String {
    match step.stage.parse::<u32>() {
        Ok(_) => format!("{}/{}", step.number, step.total),
        Err(_) => format!("{} {}/{}", step.stage, step.number, step.total),
    }
}

/// Returns the line of a dry run for a step.
fn planned(name: &str, step: &BuildStep) -> String {
    let what = match (step.cached, step.reason.as_str()) {
        (true, _) => "unchanged".to_owned(),
        (false, "") => "would run".to_owned(),
        (false, reason) => format!("would run: {reason}"),
    };
    let text = step.text.lines().next().unwrap_or_default();
    format!("{name}  {} {text}   {what}", position(step))
}

fn summary(result: &BuildResult) -> String {
    match (result.steps, result.cached) {
        (0, _) => "files unchanged".to_owned(),
        (1, cached) => format!("1 step{}", if cached == 1 { ", unchanged" } else { "" }),
        (steps, 0) => format!("{steps} steps"),
        (steps, cached) if steps == cached => format!("{steps} steps, all unchanged"),
        (steps, cached) => format!("{steps} steps, {cached} unchanged"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_summary_says_what_ran() {
        let summary = |steps, cached| {
            summary(&BuildResult {
                id: String::new(),
                steps,
                cached,
            })
        };
        assert_eq!(summary(1, 0), "1 step");
        assert_eq!(summary(3, 0), "3 steps");
        assert_eq!(summary(7, 5), "7 steps, 5 unchanged");
        assert_eq!(summary(7, 7), "7 steps, all unchanged");
    }

    #[test]
    fn the_same_build_runs_once() {
        let build = |name: &str, target: &str| BuildOptions {
            name: name.to_owned(),
            names: vec![format!("shop-{name}")],
            target: Some(target.to_owned()),
            ..BuildOptions::default()
        };
        let merged = merge(vec![build("a", "x"), build("b", "y"), build("c", "x")]);
        let names: Vec<_> = merged
            .iter()
            .map(|(build, also)| (&build.names, also))
            .collect();
        let text = |names: &[&str]| {
            names
                .iter()
                .map(|name| (*name).to_owned())
                .collect::<Vec<_>>()
        };
        let (first, second) = (text(&["shop-a", "shop-c"]), text(&["shop-b"]));
        assert_eq!(names, [(&first, &text(&["c"])), (&second, &text(&[]))]);
    }
}
