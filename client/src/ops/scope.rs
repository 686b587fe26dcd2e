//! Decides for all commands about existing containers what comes from the file, and what from the stored stack.
//!
//! The file says which services a command is about, how they depend on each other, and which volumes belong to them. The
//! engine says which containers exist. Without a file, the stored stack takes its place.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use cluster::view::{ServiceView, StackView};
use cluster::{Gate, RunState};
use compose_spec::{Condition, Dependency, LoadRequest, Project, Service};

use crate::convergence::Goal;
use crate::project::Stack;
use crate::project::files::DiskFiles;
use crate::project::provider::Providers;

/// A stack, and what its file says about its services.
#[derive(Clone, Debug)]
pub struct Scope {
    pub(crate) stack: Stack,
    file: Option<File>,
    /// Whether the directory has a file with errors, which a command with `COMPOSE_PROJECT_NAME` does without.
    pub(super) has_invalid_file: bool,
    /// Whether `down -v` also deletes the anonymous volumes of services that are not in the file.
    removes_orphans: bool,
}

#[derive(Clone, Debug)]
struct File {
    paths: Vec<PathBuf>,
    /// Whether the command has named the stack, so that its name does not come from the project.
    has_given_name: bool,
    /// The services without a profile, and those of the active profiles.
    enabled: BTreeSet<String>,
    /// All services, or only the enabled ones if the others cannot be loaded.
    project: Project,
}

impl From<Stack> for Scope {
    /// Returns the scope of a command without a file: all services that the engine has stored.
    fn from(stack: Stack) -> Self {
        Self {
            stack,
            file: None,
            has_invalid_file: false,
            removes_orphans: false,
        }
    }
}

impl Scope {
    /// Returns the scope of a command, given the result of [`crate::project::stack`] for its request. As in Docker Compose,
    /// `-p` without `-f` means the stored stack, whatever file the directory has.
    pub fn new(stack: Stack, request: &LoadRequest) -> Self {
        match request.project_name.is_some() && request.files.is_empty() {
            true => stack.into(),
            false => Self::with_file(stack, request),
        }
    }

    /// Like [`Scope::new`], but also reads the directory's file with `-p`.
    pub fn with_file(stack: Stack, request: &LoadRequest) -> Self {
        let mut request = LoadRequest {
            no_env_resolution: true,
            no_requirements: true,
            no_consistency: true,
            ..request.clone()
        };
        let files = DiskFiles::new(&request);
        let loaded = compose_spec::load(&request, &files);
        // With `COMPOSE_PROJECT_NAME`, the file is optional.
        let Some(enabled) = &loaded.project else {
            return Self {
                has_invalid_file: !loaded.files.is_empty(),
                ..stack.into()
            };
        };
        request.profiles = vec!["*".to_owned()];
        let all = (!loaded.disabled.is_empty()).then(|| compose_spec::load(&request, &files));
        let all = all.and_then(|all| all.project);
        let file = File {
            paths: loaded.files.clone(),
            has_given_name: request.project_name.is_some()
                || crate::project::variable("COMPOSE_PROJECT_NAME").is_some(),
            enabled: enabled.services.keys().cloned().collect(),
            project: all.unwrap_or_else(|| enabled.clone()),
        };
        let stack = Stack {
            declared: loaded.named.clone(),
            volumes: Some(cluster::own_volumes(enabled)),
            providers: Providers::of(&loaded),
            ..stack
        };
        Self {
            stack,
            file: Some(file),
            has_invalid_file: false,
            removes_orphans: false,
        }
    }

    /// Applies `--remove-orphans` of `down`.
    pub fn set_removes_orphans(&mut self, removes_orphans: bool) {
        self.removes_orphans = removes_orphans;
    }

    /// Returns the first file of the project, if only the project has selected the stack.
    pub(super) fn selecting_file(&self) -> Option<&PathBuf> {
        let file = self.file.as_ref().filter(|file| !file.has_given_name);
        file?.paths.first()
    }

    /// Returns whether `down -v` deletes the anonymous volumes of a stored service, which may no longer exist. Another file
    /// may describe a service that this one lacks.
    pub(super) fn deletes_volumes_of(&self, service: &str) -> bool {
        // One-offs are named `web-run-1f0c`, and the runs of jobs `web-report-run-1`.
        let is_one_off_of = |name: &String| {
            let rest = service.strip_prefix(name.as_str());
            rest.is_some_and(|rest| rest.starts_with('-') && rest.contains("-run-"))
        };
        let mut enabled = self.file.iter().flat_map(|file| &file.enabled);
        self.includes(service)
            || !self.is_disabled(service) && (self.removes_orphans || enabled.any(is_one_off_of))
    }

    /// Returns the stack.
    pub fn stack(&self) -> &Stack {
        &self.stack
    }

    /// Returns the services of the file, also those of disabled profiles.
    pub(super) fn declared_services(&self) -> impl Iterator<Item = (&str, &Service)> {
        let services = self.file.iter().flat_map(|file| &file.project.services);
        services.map(|(name, service)| (name.as_str(), &**service))
    }

    pub(super) fn project(&self) -> Option<&Project> {
        self.file.as_ref().map(|file| &file.project)
    }

    pub(super) fn has_file(&self) -> bool {
        self.file.is_some()
    }

    /// Returns whether a stack was last applied from the same files.
    pub fn is_source_of(&self, view: &StackView) -> bool {
        let stored = view.config_files.iter().map(PathBuf::from);
        let mut file = self.file.iter();
        file.any(|file| stored.clone().eq(file.paths.iter().cloned()))
    }

    /// Enables named services, and with them their profiles.
    pub(super) fn enable<'a>(&mut self, names: impl Iterator<Item = &'a str>) {
        let Some(File {
            enabled, project, ..
        }) = &mut self.file
        else {
            return;
        };
        let named = Vec::from_iter(names.filter(|name| !enabled.contains(*name)));
        let known = named.iter().filter_map(|name| project.services.get(*name));
        let profiles = BTreeSet::from_iter(known.flat_map(|service| &service.profiles));
        for (name, service) in &project.services {
            if service.profiles.iter().any(|own| profiles.contains(own)) {
                enabled.insert(name.clone());
            }
        }
        enabled.extend(named.into_iter().map(str::to_owned));
    }

    /// Returns whether a command without names is about a service. It is not about orphans and disabled profiles.
    pub(super) fn includes(&self, service: &str) -> bool {
        let file = self.file.as_ref();
        file.is_none_or(|file| file.enabled.contains(service))
    }

    /// Returns whether the file has a service, but its profile is off.
    pub(super) fn is_disabled(&self, service: &str) -> bool {
        !self.includes(service) && self.stack.declared.contains(service)
    }

    /// Returns the dependencies of a service that are in the scope. Only the stored stack knows those of an orphan.
    pub(super) fn dependencies(
        &self,
        view: &StackView,
        service: &str,
    ) -> BTreeMap<String, Dependency> {
        let file = self.file.as_ref();
        let declared = file.and_then(|file| Some(&**file.project.services.get(service)?));
        let found = declared.or_else(|| Some(&view.services.get(service)?.spec.compose));
        let all = found.into_iter().flat_map(|found| &found.depends_on);
        all.filter(|(name, _)| self.includes(name))
            .map(|(name, dependency)| (name.clone(), *dependency))
            .collect()
    }

    /// Adds the dependencies of services, direct and indirect, whether they exist or not.
    pub fn with_dependencies(&self, view: &StackView, names: &[String]) -> BTreeSet<String> {
        reachable(names, |name| {
            self.dependencies(view, name).into_keys().collect()
        })
    }

    /// Adds the services of the file that restart with these (`depends_on: {NAME: {restart: true}}`), whether they exist or not.
    pub(super) fn with_dependents(&self, view: &StackView, names: &[String]) -> BTreeSet<String> {
        let mut dependents = BTreeMap::<String, Vec<String>>::new();
        for name in self.file.iter().flat_map(|file| &file.enabled) {
            let dependencies = self.dependencies(view, name).into_iter();
            for (dependency, _) in dependencies.filter(|(_, on)| on.restart) {
                dependents.entry(dependency).or_default().push(name.clone());
            }
        }
        reachable(names, |name| dependents.remove(name).unwrap_or_default())
    }

    /// Returns the numbers of replicas that the existing dependencies of services have now. `scale` keeps them.
    pub fn sizes_of_dependencies(&self, view: &StackView, names: &[String]) -> Vec<(String, u32)> {
        let mut scope = self.clone();
        scope.enable(names.iter().map(String::as_str));
        let size = |name: String| {
            let service = view.services.get(&name)?;
            let is_fixed = !service.spec.is_global() && service.spec.autoscale().is_none();
            let size = u32::try_from(slots(service).len()).ok()?;
            (is_fixed && size > 0 && !names.contains(&name)).then_some((name, size))
        };
        let needed = scope.with_dependencies(view, names).into_iter();
        needed.filter_map(size).collect()
    }
}

fn reachable(names: &[String], mut next: impl FnMut(&str) -> Vec<String>) -> BTreeSet<String> {
    let (mut found, mut open) = (BTreeSet::new(), names.to_vec());
    while let Some(name) = open.pop() {
        if !found.contains(&name) {
            open.extend(next(&name));
            found.insert(name);
        }
    }
    found
}

/// Returns the slots of a service that have a container, or wait for one.
pub(super) fn slots(service: &ServiceView) -> BTreeSet<u32> {
    let tasks = service.tasks.values().map(|view| &view.task);
    let tasks = tasks.filter(|task| task.is_wanted()).map(|task| task.slot);
    tasks
        .chain(service.pending.keys().copied())
        .filter(|slot| !service.removing && *service.run_of(*slot) != RunState::Absent)
        .collect()
}

/// Returns whether a service has containers, or waits for some. The engine also remembers services without any.
pub(super) fn has_containers(service: &ServiceView) -> bool {
    !service.removing && service.run != RunState::Absent && service.replicas > 0
}

/// Returns whether the engine starts a new or stopped container of a service as soon as its dependencies are ready.
pub(super) fn awaits_dependencies(service: &ServiceView) -> bool {
    let mut tasks = service.tasks.values().map(|view| &view.task);
    service.run == RunState::Started
        && !service.spec.compose.depends_on.is_empty()
        && tasks.any(|task| task.gate == Gate::Held && task.is_wanted())
}

/// Returns whether a container of a service runs.
pub(super) fn is_alive(service: &ServiceView) -> bool {
    service.tasks.values().any(|view| view.task.is_alive())
}

/// Returns the service of the file that a stored one belongs to. They differ for the containers of `orc run`.
pub(super) fn declared_name<'a>(name: &'a str, service: &'a ServiceView) -> &'a str {
    let one_off = service.spec.one_off.as_ref();
    one_off.map_or(name, |one_off| &one_off.service)
}

/// Returns the state that a dependency must reach before its dependent starts; `None` if it is optional.
pub fn required_goal(dependency: &Dependency) -> Option<Goal> {
    dependency.required.then_some(match dependency.condition {
        Condition::Started => Goal::Started,
        Condition::Healthy => Goal::Healthy,
        Condition::CompletedSuccessfully => Goal::Completed,
    })
}
