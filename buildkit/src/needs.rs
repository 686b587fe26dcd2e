//! Finds out what a build needs from its client. A client cannot list its secrets, and should send only the files that steps read.

use std::collections::{BTreeMap, BTreeSet};

use api::node::ImageBuildRequest;
use dockerfile::{
    Base, Evaluated, ImageConfig, MountKind, Operation, Plan, Platform, Remote, Source, Step,
};

use crate::options::IMAGE;

/// The configurations of base images, by their names in the Dockerfile.
pub(crate) type Configs = BTreeMap<String, ImageConfig>;

#[derive(Debug, Default)]
pub(crate) struct Needs {
    /// The paths and patterns that steps read from each context. The main context has an empty name.
    pub(crate) paths: BTreeMap<String, BTreeSet<String>>,
    pub(crate) secrets: BTreeSet<String>,
    pub(crate) agents: BTreeSet<String>,
    /// All images that steps use.
    pub(crate) images: BTreeSet<String>,
    /// The base images without a configuration. Their variables and triggers can add to all of the above.
    pub(crate) unknown: BTreeMap<String, Unknown>,
    /// The stages that have ended when a step begins, by its stage and its number.
    pub(crate) waits: BTreeMap<(usize, usize), Vec<usize>>,
}

#[derive(Debug)]
pub(crate) struct Unknown {
    /// The line of its `FROM`.
    pub(crate) line: usize,
    /// Whether the stage is for the processor of this host.
    pub(crate) is_native: bool,
}

/// Returns the needs of the stages that lead to the target. The builder reports mistakes, so they only leave needs out.
pub(crate) fn find(request: &ImageBuildRequest, configs: &Configs) -> Needs {
    let host = Platform::parse(units::ARCHITECTURE);
    let options = dockerfile::Options {
        target: Some(request.target.clone()),
        args: request.args.clone().into_iter().collect(),
        contexts: request.contexts.keys().cloned().collect(),
        target_platform: request
            .platforms
            .first()
            .map_or(host.clone(), |text| Platform::parse(text)),
        build_platform: host,
        ..dockerfile::Options::default()
    };
    let mut needs = Needs::default();
    if let Ok((file, _)) = dockerfile::parse(&request.dockerfile)
        && let Ok(plan) = file.plan(&options)
    {
        needs.add_stages(&plan, request, configs);
    }
    needs
}

/// Returns the image behind a context, if it is one.
fn image_of<'a>(request: &'a ImageBuildRequest, context: &str) -> Option<&'a str> {
    request.contexts.get(context)?.strip_prefix(IMAGE)
}

/// Evaluates the stages up to the target. A stage can only use earlier ones.
fn evaluate(
    plan: &Plan<'_>,
    request: &ImageBuildRequest,
    configs: &Configs,
) -> Vec<Option<Evaluated>> {
    let mut stages: Vec<Option<Evaluated>> = Vec::new();
    for stage in 0..=plan.target {
        let (config, args) = match plan.base(stage) {
            Ok(Base::Stage(base)) => stages[base]
                .as_ref()
                .map(|base| (&base.config, &base.args))
                .unzip(),
            Ok(Base::Image { name, .. }) => (configs.get(&name), None),
            Ok(Base::NamedContext(name)) => (
                image_of(request, &name).and_then(|name| configs.get(name)),
                None,
            ),
            Ok(Base::Scratch) | Err(_) => (None, None),
        };
        let evaluated = plan.evaluate(stage, config.cloned().unwrap_or_default(), args);
        stages.push(evaluated.ok());
    }
    stages
}

impl Needs {
    fn add_stages(&mut self, plan: &Plan<'_>, request: &ImageBuildRequest, configs: &Configs) {
        let (stages, mut needed) = (
            evaluate(plan, request, configs),
            BTreeSet::from([plan.target]),
        );
        while let Some(stage) = needed.pop_last() {
            let mut earlier = Vec::new();
            let (image, platform) = match plan.base(stage) {
                Ok(Base::Image { name, platform }) => (Some(name), platform),
                Ok(Base::NamedContext(name)) => {
                    self.add_source(&Source::NamedContext(name.clone()), ".", request);
                    (image_of(request, &name).map(str::to_owned), None)
                }
                Ok(Base::Stage(base)) => {
                    earlier.push(base);
                    (None, None)
                }
                Ok(Base::Scratch) | Err(_) => (None, None),
            };
            self.images.extend(image.clone());
            if let Some(image) = image.filter(|image| !configs.contains_key(image)) {
                let platform = platform.map_or(plan.target_platform().clone(), |text| {
                    Platform::parse(&text)
                });
                let (line, is_native) = (
                    plan.location(stage).line,
                    platform.architecture == units::ARCHITECTURE,
                );
                self.unknown.insert(image, Unknown { line, is_native });
            }
            needed.extend(&earlier);
            for (index, step) in stages[stage]
                .iter()
                .flat_map(|stage| &stage.steps)
                .enumerate()
            {
                self.add_step(step, request);
                earlier.extend(step.sources().filter_map(|source| match source {
                    Source::Stage(stage) => Some(*stage),
                    _ => None,
                }));
                if !earlier.is_empty() {
                    needed.extend(&earlier);
                    self.waits
                        .insert((stage, index + 1), std::mem::take(&mut earlier));
                }
            }
        }
    }

    fn add_step(&mut self, step: &Step, request: &ImageBuildRequest) {
        match &step.operation {
            Operation::Copy(copy) => {
                for (path, _) in &copy.paths {
                    match Remote::parse(path).filter(|_| copy.add) {
                        Some(_) => _ = self.agents.insert("default".to_owned()),
                        None => self.add_source(&copy.source, path, request),
                    }
                }
            }
            Operation::Run(run) => {
                for mount in &run.mounts {
                    match &mount.kind {
                        MountKind::Bind { source, path }
                        | MountKind::Cache {
                            source: Some((source, path)),
                            ..
                        } => {
                            self.add_source(source, path, request);
                        }
                        MountKind::Secret { id, .. } => _ = self.secrets.insert(id.clone()),
                        MountKind::Ssh { id, .. } => _ = self.agents.insert(id.clone()),
                        MountKind::Cache { .. } | MountKind::Tmpfs { .. } => {}
                    }
                }
            }
            Operation::Configure | Operation::Workdir { .. } => {}
        }
    }

    fn add_source(&mut self, source: &Source, path: &str, request: &ImageBuildRequest) {
        let context = match source {
            Source::Stage(_) => return,
            Source::Image(name) => {
                self.images.insert(name.clone());
                return;
            }
            Source::Context => "",
            Source::NamedContext(name) => {
                self.images
                    .extend(image_of(request, name).map(str::to_owned));
                name
            }
        };
        self.paths
            .entry(context.to_owned())
            .or_default()
            .insert(path.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_stages_of_the_target_have_needs() {
        let config = ImageConfig {
            env: vec![("DIR".to_owned(), "src".to_owned())],
            on_build: vec!["RUN --mount=type=secret,id=trigger true".to_owned()],
            ..ImageConfig::default()
        };
        let configs = Configs::from([("known".to_owned(), config)]);
        for (text, expect) in [
            (
                "FROM scratch\nCOPY a /\nFROM scratch\nCOPY b* /",
                r#"paths: {"": {"b*"}}"#,
            ),
            (
                "FROM known AS a\nFROM a\nCOPY $DIR /",
                r#"{"": {"src"}}, secrets: {"trigger"}"#,
            ),
            (
                "FROM scratch\nRUN --mount=from=more,source=x,target=/x true",
                r#"{"more": {"/x"}}"#,
            ),
            (
                "FROM scratch\nRUN --mount=type=ssh,id=key true",
                r#"agents: {"key"}"#,
            ),
            ("FROM scratch\nADD https://host.example/a /", "paths: {}"),
            (
                "FROM scratch\nCOPY --from=tool /a /",
                r#"images: {"tool"}, unknown: {}"#,
            ),
            (
                "FROM --platform=linux/s390x other",
                "line: 1, is_native: false",
            ),
            (
                "FROM scratch\nFROM scratch\nUSER a\nCOPY --from=0 /a /",
                "waits: {(1, 2): [0]}",
            ),
        ] {
            let request = ImageBuildRequest {
                dockerfile: text.to_owned(),
                contexts: [("more".to_owned(), "local:more".to_owned())].into(),
                ..ImageBuildRequest::default()
            };
            let found = format!("{:?}", find(&request, &configs));
            assert!(found.contains(expect), "{text}: {found}");
        }
    }
}
