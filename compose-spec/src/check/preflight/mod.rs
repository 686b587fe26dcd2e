//! Finds values that docker compose loads, but with which a container cannot start. `up` rejects them before it starts
//! anything.

pub(crate) mod error_page;
mod image;
mod network;
mod process;
mod resources;
mod routes;

use std::fmt::Display;

use crate::Metric;
use crate::diagnostic::{Code, Diagnostic};
use crate::project::{BACKUP, Project, RuleError, Service};
use crate::yaml::node::Node;

pub use resources::cpu_numbers;

/// Checks the services of a project; `tree` contains the locations.
pub(crate) fn check(project: &Project, tree: &Node) -> Vec<Diagnostic> {
    let mut findings = Vec::new();
    let mut routes = routes::Seen::default();
    for (name, service) in project
        .services
        .iter()
        .filter(|(_, service)| service.provider.is_none())
    {
        let mut checker = Checker {
            name,
            service,
            tree,
            findings: &mut findings,
        };
        checker.check_names();
        checker.check_image();
        checker.check_process();
        checker.check_targets();
        checker.check_health_check();
        checker.check_capabilities();
        checker.check_ulimits();
        checker.check_devices();
        checker.check_memory();
        checker.check_cpus();
        checker.check_disks();
        checker.check_addresses();
        checker.check_expose();
        checker.check_mac_addresses();
        checker.check_sysctls();
        checker.check_logging();
        checker.check_load_rules();
        checker.check_jobs(project);
        checker.check_routes(project, &mut routes);
    }
    findings.extend(routes.lone_shares(project, tree));
    findings
}

/// Passes the top-level `x-update` on to the services, unless it is invalid.
pub(crate) fn share_update_rule(project: &mut Project, tree: &Node) -> Option<Diagnostic> {
    if project.has_mistyped_update_rule() {
        let message = "`x-update` has no `schedule`, so orc checks for no image updates";
        let warning = Diagnostic::warning(Code::Suspicious, tree.locate(&["x-update"]), message);
        return Some(warning.hint("write `x-update: {schedule: \"@daily\"}`"));
    }
    let error = project.share_update_rule().err()?;
    let path = Vec::from_iter(error.path.iter().map(String::as_str));
    Some(Diagnostic::error(
        Code::Value,
        tree.locate(&path),
        error.to_string(),
    ))
}

/// Checks one service.
struct Checker<'a> {
    name: &'a str,
    service: &'a Service,
    tree: &'a Node,
    findings: &'a mut Vec<Diagnostic>,
}

impl Checker<'_> {
    /// Reports an invalid value. `path` leads to it: names of attributes, and indexes of list entries.
    fn refuse(
        &mut self,
        path: &[&str],
        value: impl Display,
        reason: impl Display,
        hint: impl Into<String>,
    ) {
        let message = format!("`{}` cannot be `{value}`: {reason}", self.attribute(path));
        self.add(path, message, hint);
    }

    /// Adds an error with a complete message.
    fn add(&mut self, path: &[&str], message: String, hint: impl Into<String>) {
        let full: Vec<&str> = ["services", self.name]
            .iter()
            .chain(path)
            .copied()
            .collect();
        let finding = Diagnostic::error(Code::Value, self.tree.locate(&full), message);
        let hint = hint.into();
        self.findings.push(if hint.is_empty() {
            finding
        } else {
            finding.hint(hint)
        });
    }

    fn attribute(&self, path: &[&str]) -> String {
        let mut text = format!("services.{}", self.name);
        for step in path {
            text.push_str(&match step.parse::<usize>() {
                Ok(index) => format!("[{index}]"),
                Err(_) => format!(".{step}"),
            });
        }
        text
    }

    fn add_rule_error(&mut self, error: &RuleError) {
        let path = Vec::from_iter(error.path.iter().map(String::as_str));
        let message = format!("`{}` {}", self.attribute(&path), error.reason);
        self.add(&path, message, "");
    }

    fn check_jobs(&mut self, project: &Project) {
        let (service, backup) = (self.service, self.service.backup());
        let errors = [
            service.jobs().err(),
            service.update_rule().err(),
            service.workload().err(),
            service.on_rollback().err(),
        ];
        for error in errors.iter().flatten().chain(backup.as_ref().err()) {
            self.add_rule_error(error);
        }
        let has_device = |key: &&String| {
            let options = project.volumes.get(*key).map(|own| &own.driver_opts);
            options.is_some_and(|own| own.contains_key("device"))
        };
        let written = service.volumes.iter().filter(|mount| !mount.read_only);
        let mut sources = written.filter_map(|mount| mount.source.as_ref());
        if let (Ok(Some(_)), Some(key)) = (backup, sources.find(has_device)) {
            let message = format!("`x-backup` cannot restore volume `{key}`, which has a `device`");
            self.add(&[BACKUP], message, "mount its directory as a host path");
        }
    }

    fn check_load_rules(&mut self) {
        for error in [self.service.autoscale().err(), self.service.balance().err()]
            .into_iter()
            .flatten()
        {
            let path = Vec::from_iter(error.path.iter().map(String::as_str));
            self.add(&path, format!("service `{}`: {error}", self.name), "");
        }
        let metrics = [
            self.service
                .autoscale()
                .ok()
                .flatten()
                .map(|rule| rule.metric),
            self.service.balance().ok().flatten(),
        ];
        if self.service.network_mode.as_deref() == Some("host")
            && metrics.contains(&Some(Metric::Connections))
        {
            let message = format!(
                "service `{}` cannot use the `connections` metric, because it shares the host's network",
                self.name
            );
            self.add(
                &["network_mode"],
                message,
                "use `cpu`, `memory` or a custom metric",
            );
        }
    }

    fn check_logging(&mut self) {
        let logging = self
            .service
            .logging
            .as_ref()
            .filter(|logging| logging.has_known_driver());
        let Some(error) = logging.and_then(|logging| logging.read().err()) else {
            return;
        };
        let message = format!("service `{}`: {error}", self.name);
        self.add(&["logging", "options", &error.option], message, "");
    }
}
