//! One machine with its images, and a record of who has written which code.

use std::collections::{BTreeMap, BTreeSet};

use cluster::access::{Caller, Credential, Role};
use cluster::compose_spec::manifest::{PreviewRule, StackEntry};
use cluster::{
    ApplyStack, ChangeKind, Commit, Definition, Refusal, SourceAction, SourceSettings, StackName,
    Task,
};
use serde_json::json;

use crate::testing::{self, Bench};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Actor {
    Admin,
    User(&'static str),
    /// Whoever pushes to the branch of the preview.
    Branch,
}

/// Something in a Compose file that a confined stack cannot simply have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Feature {
    None,
    Port,
    Path,
    Privileged,
}

/// A Compose file with the service `web`.
#[derive(Clone, Debug)]
pub(super) struct File {
    pub(super) image: Option<&'static str>,
    pub(super) is_built: bool,
    pub(super) feature: Feature,
    pub(super) author: Actor,
    pub(super) serial: usize,
}

#[derive(Clone)]
pub(super) struct Build {
    pub(super) author: Actor,
    pub(super) serial: usize,
    /// The stacks that the author could deploy at that time.
    pub(super) stacks: BTreeSet<String>,
}

#[derive(Clone)]
pub(super) struct World {
    pub(super) bench: Bench,
    pub(super) preview: String,
    /// The id of each image name.
    pub(super) images: BTreeMap<String, String>,
    /// The origin of each image id.
    pub(super) builds: BTreeMap<String, Build>,
    pub(super) files: BTreeMap<usize, File>,
    /// The stacks and ids of the images that a deployer has named without building them.
    pub(super) chosen: BTreeSet<(String, String)>,
    /// The last turn in which an admin has lifted the confinement of a stack.
    pub(super) unconfined_at: BTreeMap<String, usize>,
    /// The last revision that each confined stack had before its confinement.
    pub(super) confined_since: BTreeMap<String, u64>,
    pub(super) log: Vec<String>,
}

pub(super) fn refused(refusal: Refusal) -> String {
    refusal.with_hint()
}

/// Stacks need different host ports.
pub(super) fn port_of(stack: &str) -> usize {
    usize::from(stack == "shop") + 80
}

impl File {
    pub(super) fn image_name(&self, stack: &str) -> String {
        let default = if self.is_built {
            format!("{stack}-web")
        } else {
            "nginx".to_owned()
        };
        self.image.map_or(default, str::to_owned)
    }

    pub(super) fn request(&self, stack: &str, image: &str) -> ApplyStack {
        let mut web = json!({"image": image, "labels": {"serial": self.serial.to_string()}});
        if self.is_built && self.author != Actor::Branch {
            web["build"] = json!({"context": "."});
        }
        match self.feature {
            Feature::None => {}
            Feature::Port => {
                web["ports"] = json!([{"target": 80, "published": port_of(stack).to_string()}])
            }
            Feature::Path => {
                web["volumes"] =
                    json!([{"type": "bind", "source": "/srv/media", "target": "/media"}])
            }
            Feature::Privileged => web["privileged"] = true.into(),
        }
        testing::stack(json!({"name": stack, "services": {"web": web}}))
    }
}

impl World {
    /// Creates a machine whose source `infra` has one preview.
    pub(super) fn new() -> Self {
        let mut world = Self {
            bench: Bench::with_nodes(1),
            preview: String::new(),
            images: BTreeMap::new(),
            builds: BTreeMap::new(),
            files: BTreeMap::new(),
            chosen: BTreeSet::new(),
            unconfined_at: BTreeMap::new(),
            confined_since: BTreeMap::new(),
            log: Vec::new(),
        };
        world
            .change_source("infra", SourceAction::Follow(SourceSettings::default()))
            .unwrap();
        let rule = PreviewRule::new(vec!["try".to_owned()], StackEntry::new("".into()));
        let definition = Definition {
            previews: Some(Box::new(rule)),
            ..Definition::default()
        };
        let site = testing::stack(json!({"name": "site", "services": {"web": {"image": "nginx"}}}));
        world.commit("infra", definition, site).unwrap();
        let branches = [("try".to_owned(), "1".to_owned())].into();
        let listing = world.bench.state.sources["infra"].branch_update(&branches, world.bench.now);
        world.change_source("infra", listing.unwrap()).unwrap();
        world.preview = world.bench.state.sources.keys().last().unwrap().clone();
        assert!(world.preview.starts_with("site-try-"));
        world
    }

    /// Returns the number of this turn.
    pub(super) fn serial(&self) -> usize {
        self.log.len() + 1
    }

    pub(super) fn change(&mut self, kind: ChangeKind) -> Result<(), String> {
        self.bench.apply(kind).map(drop).map_err(refused)
    }

    pub(super) fn change_source(&mut self, name: &str, action: SourceAction) -> Result<(), String> {
        let (name, action) = (name.to_owned(), Box::new(action));
        self.change(ChangeKind::SetSource { name, action })
    }

    /// Reads and applies a commit with one stack.
    pub(super) fn commit(
        &mut self,
        source: &str,
        definition: Definition,
        mut request: ApplyStack,
    ) -> Result<(), String> {
        request.inputs.clone_from(&definition.inputs);
        request.note.origin = cluster::RevisionOrigin::Source {
            source: source.to_owned(),
            commit: String::new(),
        };
        let stacks = Ok(([(request.spec.name.clone(), definition)].into(), false));
        self.change_source(
            source,
            self.bench.state.sources[source].read(Commit::default(), stacks),
        )?;
        self.change(ChangeKind::ApplyStack(Box::new(request)))
    }

    pub(super) fn caller(&self, actor: Actor) -> Caller {
        match actor {
            Actor::User(name) => (self.bench.state)
                .authenticate(&Credential::Name(name.into()), self.bench.now)
                .unwrap(),
            _ => Caller::with_full_rights("root"),
        }
    }

    pub(super) fn deploys(&self, actor: Actor, stack: &str) -> bool {
        match actor {
            Actor::Branch => stack == self.preview,
            _ => self
                .caller(actor)
                .can(Role::Deploy, Some(&StackName(stack.to_owned()))),
        }
    }

    pub(super) fn store_image(&mut self, author: Actor, name: &str) {
        let stacks = ["shop", "blog", &self.preview]
            .map(str::to_owned)
            .into_iter();
        let stacks = stacks.filter(|stack| self.deploys(author, stack)).collect();
        let (serial, id) = (self.serial(), format!("sha256:{}-{name}", self.serial()));
        self.images.insert(name.to_owned(), id.clone());
        self.builds.insert(
            id,
            Build {
                author,
                serial,
                stacks,
            },
        );
    }

    pub(super) fn note_confinement(&mut self) {
        for stack in ["shop", "blog"] {
            let (state, name) = (&self.bench.state, StackName(stack.to_owned()));
            let newest = state
                .histories
                .get(&name)
                .and_then(|history| history.newest());
            if state.is_confined(&name) {
                self.confined_since
                    .entry(stack.to_owned())
                    .or_insert(newest.map_or(0, |newest| newest.number));
            } else {
                self.confined_since.remove(stack);
            }
        }
    }

    /// Lets the scheduler and the agent work. Returns the tasks that have started, with the ids of their images.
    pub(super) fn settle(&mut self) -> Vec<(Task, Option<String>)> {
        let mut started = Vec::new();
        loop {
            self.bench.decide();
            let next_status = |task: &Task| crate::plan::started_or_stopped(task, self.bench.now);
            let mut tasks = self.bench.state.tasks.values();
            let Some(task) = tasks
                .find(|task| next_status(task).phase != task.status.phase)
                .cloned()
            else {
                self.bench.converge();
                return started;
            };
            let mut status = next_status(&task);
            if let Some(container) = status
                .container
                .as_mut()
                .filter(|_| task.container().is_none())
            {
                let name = task.spec.compose.image.clone().unwrap_or_default();
                let image = task
                    .spec
                    .image_id
                    .clone()
                    .map(String::from)
                    .or(self.images.get(&name).cloned());
                container.image = image.clone().unwrap_or(format!("sha256:public-{name}"));
                started.push((task.clone(), image));
            }
            self.bench.send_status(task.id, task.node, status);
        }
    }
}
