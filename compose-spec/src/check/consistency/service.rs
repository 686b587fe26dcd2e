//! Checks one service: its references and its conflicting attributes.

use std::collections::{BTreeMap, BTreeSet};

use super::Declared;
use crate::diagnostic::report::Report;
use crate::diagnostic::source::Span;
use crate::diagnostic::suggest;
use crate::diagnostic::{Code, Diagnostic};
use crate::project::{MountKind, Project, Service};
use crate::yaml::node::Node;

/// Checks one service; `tree` contains the locations.
pub(super) struct Checker<'a> {
    pub(super) project: &'a Project,
    pub(super) declared: &'a Declared,
    pub(super) disabled: &'a BTreeSet<String>,
    pub(super) name: &'a str,
    pub(super) service: &'a Service,
    pub(super) node: &'a Node,
    pub(super) tree: &'a Node,
    pub(super) report: &'a mut Report,
}

impl Checker<'_> {
    /// Returns the location of an attribute, or of the service if the attribute is not in the file.
    pub(super) fn place(&self, attribute: &str) -> Span {
        let entry = self.node.as_map().and_then(|map| map.get(attribute));
        entry.map_or_else(|| self.whole(), |entry| entry.key)
    }

    fn whole(&self) -> Span {
        let services = self.tree.get("services").and_then(Node::as_map);
        services
            .and_then(|services| services.get(self.name))
            .map_or(self.node.span, |entry| entry.key)
    }

    /// Returns the location of an entry of a mapping in an attribute.
    pub(super) fn entry(&self, attribute: &str, key: &str) -> Span {
        let map = self.node.get(attribute).and_then(Node::as_map);
        map.and_then(|map| map.get(key))
            .map_or_else(|| self.place(attribute), |entry| entry.key)
    }

    /// Returns the location of an item of a list in an attribute, or of a part of that item.
    pub(super) fn item(&self, attribute: &str, index: usize, part: &str) -> Span {
        let item = self
            .node
            .get(attribute)
            .and_then(Node::as_seq)
            .and_then(|items| items.get(index));
        item.map_or_else(
            || self.place(attribute),
            |item| item.get(part).map_or(item.span, |node| node.span),
        )
    }

    fn error(&mut self, span: Span, message: String) {
        self.report.error(Code::Consistency, span, message);
    }

    pub(super) fn check_image(&mut self) {
        let (name, service) = (self.name, self.service);
        if service.image.is_none() && service.build.is_none() && service.provider.is_none() {
            self.report.add(
                Diagnostic::error(
                    Code::Consistency,
                    self.whole(),
                    format!("service `{name}` has neither `image` nor `build`"),
                )
                .hint("add the `image` to run"),
            );
        }
        let Some(build) = &service.build else { return };
        if build.dockerfile.is_some() && build.dockerfile_inline.is_some() {
            let span = self.place("build");
            self.error(
                span,
                format!(
                    "service `{name}`: `dockerfile` and `dockerfile_inline` cannot be used together"
                ),
            );
        }
        if let Some(platform) = &service.platform
            && !build.platforms.is_empty()
            && !build.platforms.contains(platform)
        {
            let span = self.place("platform");
            self.error(
                span,
                format!("service `{name}`: `build.platforms` does not contain `{platform}`"),
            );
        }
        for (key, context) in &build.additional_contexts {
            if let Some(target) = context.strip_prefix("service:") {
                let built = self
                    .project
                    .services
                    .get(target)
                    .is_some_and(|service| service.build.is_some());
                if !built {
                    let span = self.place("build");
                    self.error(
                        span,
                        format!(
                            "service `{name}`: the build context `{key}` needs `{target}`, which has no `build`"
                        ),
                    );
                }
            }
        }
    }

    pub(super) fn check_networks(&mut self) {
        let (name, service) = (self.name, self.service);
        if service.network_mode.is_some() && !service.networks.is_empty() {
            let finding = Diagnostic::error(
                Code::Consistency,
                self.place("networks"),
                format!("service `{name}`: `networks` and `network_mode` cannot be used together"),
            )
            .related(self.place("network_mode"), "the mode is set here");
            self.report.add(finding);
            return;
        }
        for network in service.networks.keys() {
            if !self.project.networks.contains_key(network) {
                let span = self.entry("networks", network);
                self.undefined(
                    span,
                    "is in network",
                    network,
                    "networks",
                    self.project.networks.keys(),
                );
            }
        }
    }

    fn undefined<'k>(
        &mut self,
        span: Span,
        verb: &str,
        target: &str,
        kind: &str,
        known: impl Iterator<Item = &'k String> + Clone,
    ) {
        if self.declared.has(kind, target) {
            return;
        }
        let message = format!(
            "service `{}` {verb} `{target}`, which is not defined",
            self.name
        );
        let known = known
            .map(String::as_str)
            .filter(|known| *known != self.name || kind != "services");
        if self.report.is_full() {
            self.error(span, message);
            return;
        }
        let is_none_known = known.clone().next().is_none();
        let hint = match kind {
            "services" if is_none_known => "no other service is defined".to_owned(),
            "volumes" if target.contains('/') => {
                "to mount a path of the host, begin it with `./` or `/`".to_owned()
            }
            "volumes" if is_none_known => {
                format!("declare it under the top-level `volumes`, or mount the path `./{target}`")
            }
            _ => suggest::unknown_name_hint(kind, target, known),
        };
        self.report
            .add(Diagnostic::error(Code::Consistency, span, message).hint(hint));
    }

    pub(super) fn check_dependencies(&mut self) {
        for (target, dependency) in &self.service.depends_on {
            if self.project.services.contains_key(target) {
                continue;
            }
            let span = self.entry("depends_on", target);
            if !self.disabled.contains(target) {
                self.undefined(
                    span,
                    "depends on",
                    target,
                    "services",
                    self.project.services.keys(),
                );
            } else if dependency.required {
                let message = format!(
                    "service `{}` depends on `{target}`, whose profile is not enabled",
                    self.name
                );
                self.report.add(
                    Diagnostic::error(Code::Consistency, span, message)
                        .hint("enable one of its profiles, or add `required: false`"),
                );
            }
        }
    }

    pub(super) fn check_references(&mut self) {
        let (project, service) = (self.project, self.service);
        for (index, mount) in service.volumes.iter().enumerate() {
            if let (MountKind::Volume, Some(source)) = (mount.kind, &mount.source)
                && !project.volumes.contains_key(source)
            {
                let span = self.item("volumes", index, "source");
                self.undefined(
                    span,
                    "mounts volume",
                    source,
                    "volumes",
                    project.volumes.keys(),
                );
            }
        }
        for (index, reference) in service.secrets.iter().enumerate() {
            if !project.secrets.contains_key(&reference.source) {
                let span = self.item("secrets", index, "source");
                self.undefined(
                    span,
                    "uses secret",
                    &reference.source,
                    "secrets",
                    project.secrets.keys(),
                );
            }
        }
        for (index, reference) in service.configs.iter().enumerate() {
            if !project.configs.contains_key(&reference.source) {
                let span = self.item("configs", index, "source");
                self.undefined(
                    span,
                    "uses config",
                    &reference.source,
                    "configs",
                    project.configs.keys(),
                );
            }
        }
        for model in service.models.keys() {
            if !project.models.contains_key(model) {
                let span = self.entry("models", model);
                self.undefined(span, "uses model", model, "models", project.models.keys());
            }
        }
        for reference in service.build.iter().flat_map(|build| &build.secrets) {
            if !project.secrets.contains_key(&reference.source) {
                let span = self.place("build");
                self.undefined(
                    span,
                    "builds with secret",
                    &reference.source,
                    "secrets",
                    project.secrets.keys(),
                );
            }
        }
    }

    pub(super) fn check_health_check(&mut self) {
        let Some(check) = &self.service.healthcheck else {
            return;
        };
        if let Some(kind) = check.test.first()
            && !matches!(kind.as_str(), "CMD" | "CMD-SHELL" | "NONE")
        {
            let test = self
                .node
                .get("healthcheck")
                .and_then(|check| check.get("test"));
            let span = test.map_or_else(|| self.place("healthcheck"), |test| test.span);
            self.report.add(
                Diagnostic::error(
                    Code::Consistency,
                    span,
                    format!(
                        "service `{}`: `healthcheck.test` begins with `{kind}`",
                        self.name
                    ),
                )
                .hint("expected `CMD`, `CMD-SHELL` or `NONE` first"),
            );
        }
    }

    pub(super) fn check_scale(&mut self) {
        let service = self.service;
        let replicas = service.deploy.as_ref().and_then(|deploy| deploy.replicas);
        let count = service.scale.or(replicas).unwrap_or(1);
        if count > 1 && service.container_name.is_some() {
            let span = self.place("container_name");
            let message = format!(
                "service `{}` has {count} containers, which cannot share one `container_name`",
                self.name
            );
            self.error(span, message);
        }
    }

    pub(super) fn check_watch(&mut self) {
        for rule in self
            .service
            .develop
            .iter()
            .flat_map(|develop| &develop.watch)
        {
            if rule.target.is_none() && !matches!(rule.action.as_str(), "rebuild" | "restart") {
                let span = self.place("develop");
                let message = format!(
                    "service `{}`: to watch `{}`, add a `target` to copy to",
                    self.name, rule.path
                );
                self.error(span, message);
            }
        }
    }

    /// Reports two mounts at the same path.
    pub(super) fn check_mount_targets(&mut self) {
        let mut taken: BTreeMap<&str, Span> = BTreeMap::new();
        let mut found = Vec::new();
        for (index, mount) in self.service.tmpfs.iter().enumerate() {
            let target = mount
                .split_once(':')
                .map_or(mount.as_str(), |(target, _)| target);
            found.push((target, self.item("tmpfs", index, "")));
        }
        for (index, mount) in self.service.volumes.iter().enumerate() {
            found.push((mount.target.as_str(), self.item("volumes", index, "target")));
        }
        for (target, span) in found {
            if let Some(first) = taken.insert(target, span) {
                let message = format!("service `{}` has two mounts at `{target}`", self.name);
                self.report.add(
                    Diagnostic::error(Code::Consistency, span, message)
                        .related(first, "the first mount"),
                );
            }
        }
    }
}
