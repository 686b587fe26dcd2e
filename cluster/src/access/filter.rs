//! Removes from responses and messages whatever a caller must not see.

use std::sync::Arc;

use super::{Caller, Role, Visible};
use crate::jobs;
use crate::load::LoadView;
use crate::problems::{Problem, Subject};
use crate::routes::{self, ProxyStatus};
use crate::view::{
    ClusterView, Move, Object, Outlook, Resources, Rules, ServiceView, StackView, TaskView,
};
use crate::{Conceal, History, ServiceKey, ServiceSpec, SourceView, StackName};

/// A response with parts from many stacks.
pub trait View {
    /// Removes the stacks that a limited user has no role on.
    fn narrow(&mut self, caller: &Caller, visible: &Visible);
}

impl Caller {
    /// Returns whether the caller gets the specs of a stack with their secret values.
    fn sees_secrets(&self, stack: &StackName) -> bool {
        self.can(Role::Deploy, Some(stack))
    }

    fn conceal_spec(&self, spec: &mut Arc<ServiceSpec>) {
        let mut concealed = spec.concealed();
        concealed.hash = crate::sha256(format!("{} {}", self.hash_key, concealed.hash));
        *spec = concealed.into();
    }

    /// Returns whether the caller may get a stack at all. Commands for any stack wait for the reverse proxy.
    #[must_use]
    pub fn gets(&self, stack: &StackName) -> bool {
        self.sees(stack) || stack.is_proxy()
    }

    /// Prepares a stack that the caller [gets](Caller::gets).
    pub fn filter_stack(&self, view: &mut StackView) {
        for service in view.services.values_mut() {
            self.filter_service(&view.name, service);
        }
        if !self.sees_secrets(&view.name) {
            (view.volumes.values_mut()).for_each(|volume| volume.spec.conceal());
        }
    }

    /// Prepares a service of such a stack.
    pub fn filter_service(&self, stack: &StackName, view: &mut ServiceView) {
        if !self.sees_secrets(stack) {
            self.conceal_spec(&mut view.spec);
        }
        view.pending
            .values_mut()
            .for_each(|wait| self.scrub(&mut wait.reason));
        view.tasks
            .values_mut()
            .for_each(|task| self.filter_task(task));
    }

    /// Prepares a task of such a stack.
    pub fn filter_task(&self, view: &mut TaskView) {
        if !self.sees_secrets(&view.task.service.stack) {
            self.conceal_spec(&mut view.task.spec);
        }
        let reason = view.waits.iter_mut().map(|wait| &mut wait.reason);
        view.task
            .status
            .texts_mut()
            .chain(reason)
            .for_each(|text| self.scrub(text));
    }

    /// Prepares the history of such a stack.
    pub fn filter_history(&self, stack: &StackName, history: &mut History) {
        if !self.sees_secrets(stack) {
            // The command of an image can hold a password.
            history.images.clear();
            history
                .specs
                .values_mut()
                .for_each(|spec| self.conceal_spec(spec));
            let revisions = history.revisions.iter_mut();
            let volumes = revisions.flat_map(|revision| revision.volumes.values_mut());
            volumes.for_each(Conceal::conceal);
        }
    }

    /// Prepares the networks, volumes and nodes of a watch.
    pub fn filter_objects(&self, objects: &mut Vec<Object>) {
        objects.retain(|object| match object {
            Object::Network(_, Some(network)) => self.sees(&network.stack),
            Object::Volume(_, Some(volume)) => self.sees(&volume.stack),
            Object::Network(_, None) | Object::Volume(_, None) => self.limited().is_none(),
            Object::Node(..) => true,
        });
        objects.conceal();
    }

    /// Returns whether the caller may know of a source, and prepares its view.
    pub fn filter_source(&self, view: &mut SourceView) -> bool {
        view.conceal();
        if self.limited().is_none() {
            return true;
        }
        let count = view.stacks.len();
        view.stacks.retain(|stack, _| self.sees(stack));
        for followed in view.stacks.values_mut() {
            followed.depends_on.retain(|stack| self.sees(stack));
            self.scrub(&mut followed.detail);
            followed
                .warnings
                .iter_mut()
                .for_each(|text| self.scrub(text));
        }
        if view.stacks.len() < count {
            view.permits.clear();
            view.preview_settings = Default::default();
            view.settings.env.clear();
            view.settings.secret_env.clear();
            // It can quote any file of the repository.
            view.mistake = view
                .mistake
                .take()
                .map(|_| "the commit is invalid".to_owned());
        }
        // A preview has no stack until its commit is read.
        !view.stacks.is_empty()
            || view.preview.is_some() && self.sees(&StackName(view.name.clone()))
    }

    /// Replaces each mention of a stack that the caller has no role on, or of one of its services.
    pub fn scrub(&self, text: &mut String) {
        if self.hidden.iter().all(|stack| !text.contains(&stack.0)) {
            return;
        }
        let mut words = Vec::<String>::new();
        for word in text.split(' ') {
            let name = word.trim_matches(|c: char| !c.is_ascii_alphanumeric());
            let (stack, is_key) = name
                .split_once('/')
                .map_or((name, false), |(stack, _)| (stack, true));
            let follows = |lead: &str| {
                words
                    .last()
                    .is_some_and(|last| last.trim_start_matches(['(', '`']) == lead)
            };
            let is_named = follows("stack") || follows("project");
            if !self.hidden.contains(&StackName(stack.to_owned()))
                || !(is_key || is_named || follows("-p"))
            {
                words.push(word.to_owned());
                continue;
            }
            let replacement = if follows("-p") {
                "STACK"
            } else {
                "another stack"
            };
            let lead_in = match &words[..] {
                [.., service, _, of, _] if is_named && service == "service" && of == "of" => 4,
                _ => usize::from(is_named || follows("service")),
            };
            words.truncate(words.len() - lead_in);
            words.push(
                word.replace(&format!("`{name}`"), name)
                    .replace(name, replacement),
            );
        }
        *text = words.join(" ");
    }

    /// Returns whether a text names a service of one of the caller's stacks, and no other.
    fn is_about_own_service(&self, text: &str) -> bool {
        let words = text.split([' ', '`']);
        let keys = words.filter_map(|word| word.parse::<ServiceKey>().ok());
        let mut scrubbed = text.to_owned();
        self.scrub(&mut scrubbed);
        scrubbed == text && { keys }.any(|key| self.sees(&key.stack))
    }
}

impl View for Resources {
    fn narrow(&mut self, caller: &Caller, visible: &Visible) {
        let keep_own = |users: &mut Vec<ServiceKey>| {
            users.retain(|key| caller.sees(&key.stack));
            !users.is_empty()
        };
        // An object that the caller's stacks only use appears as if an admin had created it by hand.
        let disown = |owner: &mut StackName| {
            let is_own = caller.sees(owner);
            if !is_own {
                *owner = StackName::standalone();
            }
            is_own
        };
        self.networks.retain_mut(|view| {
            view.containers
                .retain(|member| visible.tasks.contains(&member.task));
            disown(&mut view.network.stack) | keep_own(&mut view.users)
        });
        self.volumes.retain_mut(|view| {
            let is_own = visible.volumes.contains(&view.volume.spec.name.0);
            is_own | disown(&mut view.volume.stack) | keep_own(&mut view.users)
        });
        self.files
            .retain_mut(|view| keep_own(&mut view.users) || visible.files.contains(&view.key));
        self.homes.retain(|stack, _| caller.sees(stack));
    }
}

impl View for Rules {
    fn narrow(&mut self, _: &Caller, _: &Visible) {
        *self = Self::default();
    }
}

impl View for ClusterView {
    fn narrow(&mut self, _: &Caller, visible: &Visible) {
        self.tokens.clear();
        for view in &mut self.nodes {
            view.waiting.clear();
            view.volumes
                .retain(|name| visible.volumes.contains(&name.0));
        }
    }
}

impl View for Vec<Move> {
    fn narrow(&mut self, _: &Caller, visible: &Visible) {
        self.retain(|step| visible.tasks.contains(&step.task));
    }
}

impl View for LoadView {
    fn narrow(&mut self, caller: &Caller, visible: &Visible) {
        self.scaling.retain(|key, _| caller.sees(&key.stack));
        self.shares.retain(|task, _| visible.tasks.contains(task));
    }
}

impl View for Outlook {
    fn narrow(&mut self, caller: &Caller, visible: &Visible) {
        for effects in self.losses.values_mut() {
            effects.retain(|text| caller.is_about_own_service(text));
        }
        self.ways.retain(|key, _| caller.sees(&key.stack));
        self.ways
            .values_mut()
            .flatten()
            .for_each(|text| caller.scrub(text));
        for places in self.without_backup.values_mut() {
            places.retain(|place| visible.volumes.contains(place));
        }
        self.without_backup.retain(|_, places| !places.is_empty());
    }
}

impl View for Vec<Problem> {
    fn narrow(&mut self, caller: &Caller, visible: &Visible) {
        self.retain_mut(|problem| {
            for text in [&mut problem.message, &mut problem.detail, &mut problem.hint] {
                caller.scrub(text);
            }
            problem.tasks.retain(|task| visible.tasks.contains(task));
            // These details name other stacks, their host paths, and the hosts of receivers.
            if caller.limited().is_some()
                && matches!(
                    problem.kind,
                    crate::problems::Kind::DiskLow
                        | crate::problems::Kind::DataDiskLow
                        | crate::problems::Kind::ReceiverFailing
                )
            {
                problem.detail.clear();
            }
            match &mut problem.subject {
                Subject::Cluster | Subject::Node { .. } | Subject::Port { .. } => true,
                Subject::Stack { name } => caller.sees(name),
                Subject::Service { key } => caller.gets(&key.stack),
                Subject::Job { key } => caller.sees(&key.service.stack),
                Subject::Route { services, .. } | Subject::Certificate { services, .. } => {
                    services.retain(|key| caller.sees(&key.stack));
                    !services.is_empty()
                }
                // Its message can quote the files of any of its stacks.
                Subject::Source { stacks, .. } => {
                    !stacks.is_empty() && stacks.iter().all(|stack| caller.sees(stack))
                }
            }
        });
    }
}

impl View for routes::Overview {
    fn narrow(&mut self, caller: &Caller, visible: &Visible) {
        self.routes
            .retain(|_, route| caller.sees(&route.owner.stack));
        self.certificates.retain(|host, _| {
            let mut own = visible.routes.iter();
            own.any(|own| own == host || routes::wildcard_of(own).as_ref() == Some(host))
        });
    }
}

impl View for ProxyStatus {
    fn narrow(&mut self, caller: &Caller, visible: &Visible) {
        self.traffic.retain(|id, _| visible.routes.contains(id));
        self.responses.retain(|id, _| visible.routes.contains(id));
        self.problems.retain(|id, _| visible.routes.contains(id));
        self.expiries
            .retain(|host, _| visible.routes.contains(host));
        self.closed_ports
            .retain(|port, _| caller.is_about_own_service(port));
        self.open_ports
            .retain(|port| caller.is_about_own_service(port));
    }
}

impl View for jobs::Overview {
    fn narrow(&mut self, caller: &Caller, visible: &Visible) {
        self.recovery = None;
        self.jobs
            .retain(|view| caller.sees(&view.key.service.stack));
        self.targets
            .retain(|name, _| visible.targets.contains(name));
        self.rollbacks.retain(|stack, _| caller.sees(stack));
    }
}

impl View for Vec<jobs::RepositoryName> {
    fn narrow(&mut self, caller: &Caller, _: &Visible) {
        self.retain(|name| {
            name.service()
                .is_some_and(|key| caller.can(Role::Operate, Some(&key.stack)))
        });
    }
}
