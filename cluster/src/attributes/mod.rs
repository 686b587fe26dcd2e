//! Finds the attributes of a project that a kind of site limits. The limits are in `table`.

#[cfg(test)]
mod page;
pub mod permitted;
mod table;
pub mod user_namespace;

use std::collections::BTreeMap;
use std::path::Path;

use compose_spec::{Project, Service};

use crate::StackSpec;

pub use table::is_virtual;

/// The reason for the refusals of a restricted source.
pub const RESTRICTED: &str = "can give access to the node, and the source is restricted";

/// The ids that the containers of an ordinary user can have, each as user and group.
#[derive(Clone, Copy, Debug)]
pub struct Ids {
    /// The highest ones of the range that begins with 0.
    pub highest: (u32, u32),
    /// Those of the user on the host.
    pub own: (u32, u32),
}

/// A kind of site that cannot run all supported attributes.
#[derive(Clone, Copy, Debug)]
pub enum Kind<'a> {
    /// The engine of an ordinary user, whose containers have these ids.
    User(Ids),
    /// An engine whose containers Docker runs.
    Docker,
    /// A restricted source whose repository is at this path. A spec has no paths in the repository any more.
    Restricted(Option<&'a Path>),
}

/// The part of an attribute that a site refuses, or what the site needs for it.
#[derive(Clone, Copy, Debug)]
pub enum Limit {
    /// The attribute is refused with every value.
    Whole,
    /// The values that this text names are refused.
    Values(&'static str),
    /// This key of a mapping is refused.
    Key(&'static str),
    /// The attribute needs this cgroup controller, or with `None` any cgroup.
    Cgroup(Option<&'static str>),
    /// The attribute needs the right to publish this port.
    Port(u16),
    /// The attribute needs this id, which the user lacks.
    Id(u32),
}

/// A limit, and whether the attribute's value touches it.
type Rule = Option<(Limit, bool)>;

/// A step from a service or resource to one of its attributes.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Step {
    Attribute(&'static str),
    /// An index of a list, or a name in a mapping.
    Entry(String),
}

/// An attribute whose value touches a limit.
pub struct Found<'a> {
    /// The section of the file, such as `services`.
    section: &'static str,
    name: &'a str,
    steps: Vec<Step>,
    /// The limit that it touches.
    pub limit: Limit,
}

impl Found<'_> {
    /// Returns the service or resource, as messages name it.
    pub fn object(&self) -> String {
        format!("{} `{}`", self.section.trim_end_matches('s'), self.name)
    }

    /// Returns the path from the top of the file.
    pub fn path(&self) -> Vec<&str> {
        let steps = self.steps.iter().map(|step| match step {
            Step::Attribute(name) => *name,
            Step::Entry(name) => name.as_str(),
        });
        [self.section, self.name].into_iter().chain(steps).collect()
    }

    /// Returns the name of the attribute, or of the list that contains it, such as `build.network` or `volumes`.
    pub fn attribute(&self) -> String {
        let names = self.steps.iter().map_while(|step| match step {
            Step::Attribute(name) => Some(*name),
            Step::Entry(_) => None,
        });
        Vec::from_iter(names).join(".")
    }

    /// Returns whether the attribute is below `build`. In a spec, that section has no effect.
    pub fn is_of_build(&self) -> bool {
        self.steps.first() == Some(&Step::Attribute("build"))
    }

    /// Returns the reason why a restricted source cannot have it.
    pub fn refusal(&self) -> String {
        format!("{}: `{}` {RESTRICTED}", self.object(), self.attribute())
    }

    /// Returns what is refused, as the object of a sentence.
    pub fn what(&self) -> String {
        match self.limit {
            Limit::Values(text) => text.to_owned(),
            _ => format!("`{}`", self.path().pop().unwrap_or_default()),
        }
    }
}

/// Returns the attributes of a project that touch a limit of this kind of site.
pub fn limits<'a>(project: &'a Project, kind: Kind<'a>) -> Vec<Found<'a>> {
    let mut walk = Walk::new(kind);
    walk.project(project);
    walk.found
}

/// Returns the attributes of a spec that a restricted source must not use.
pub(crate) fn of_stack(spec: &StackSpec) -> Vec<Found<'_>> {
    let mut walk = Walk::new(Kind::Restricted(None));
    let (services, networks, volumes) = (&spec.services, &spec.networks, &spec.volumes);
    walk.section(
        "services",
        services.iter().map(|(key, spec)| (key, &spec.compose)),
    );
    walk.section(
        "networks",
        networks.iter().map(|(key, spec)| (key, &spec.compose)),
    );
    walk.section(
        "volumes",
        volumes.iter().map(|(key, spec)| (key, &spec.compose)),
    );
    walk.found
}

/// Returns the attributes of one service that a restricted source must not use.
pub(crate) fn of_service(service: &Service) -> Vec<Found<'static>> {
    let mut walk = Walk::new(Kind::Restricted(None));
    service.visit(&mut walk);
    walk.found
}

/// Returns the attributes of a service that can give it access to its host.
pub fn access(service: &Service) -> Vec<String> {
    let mut walk = Walk::new(Kind::Restricted(Some(Path::new("/"))));
    service.visit(&mut walk);
    walk.found.iter().map(Found::attribute).collect()
}

/// Collects the limits of one kind of site.
struct Walk<'a> {
    kind: Kind<'a>,
    /// The section and the name of the current service or resource.
    object: (&'static str, &'a str),
    steps: Vec<Step>,
    /// Whether to collect the limits that no value touches, too.
    collects_all: bool,
    found: Vec<Found<'a>>,
}

impl<'a> Walk<'a> {
    fn new(kind: Kind<'a>) -> Self {
        Self {
            kind,
            object: ("services", ""),
            steps: Vec::new(),
            collects_all: false,
            found: Vec::new(),
        }
    }

    fn project(&mut self, project: &'a Project) {
        let Project {
            services,
            networks,
            volumes,
            secrets,
            configs,
            // No site runs models.
            models: _,
            name: _,
            relative_sources: _,
            has_underscore_names: _,
            extensions: _,
        } = project;
        // A source creates all of its resources, but an engine is limited only in what it gives to containers.
        let is_source = matches!(self.kind, Kind::Restricted(_));
        let running = || {
            let services = services.iter();
            services.filter(move |(_, service)| is_source || service.provider.is_none())
        };
        let is_mounted = |key: &str| {
            let mut mounts = running().flat_map(|(_, service)| &service.volumes);
            mounts.any(|mount| mount.source.as_deref() == Some(key))
        };
        let is_joined = |key: &str| running().any(|(_, user)| user.networks.contains_key(key));
        self.section("services", running());
        self.section("networks", networks);
        self.section("volumes", volumes);
        self.section("secrets", secrets);
        self.section("configs", configs);
        self.found.retain(|found| match found.section {
            "volumes" if !is_source => is_mounted(found.name),
            "networks" if !is_source => is_joined(found.name),
            _ => true,
        });
    }

    fn section<T: Attributes + 'a>(
        &mut self,
        section: &'static str,
        objects: impl IntoIterator<Item = (&'a String, &'a T)>,
    ) {
        for (name, object) in objects {
            self.object = (section, name);
            object.visit(self);
        }
    }

    fn enter(&mut self, step: Step, value: &impl Attributes) {
        self.steps.push(step);
        value.visit(self);
        self.steps.pop();
    }

    fn apply(&mut self, attribute: &'static str, rules: &[Rule]) {
        for &(limit, is_touched) in rules.iter().flatten() {
            if is_touched || self.collects_all {
                let mut steps = self.steps.clone();
                steps.push(Step::Attribute(attribute));
                if let Limit::Key(key) = limit {
                    steps.push(Step::Attribute(key));
                }
                let (section, name) = self.object;
                self.found.push(Found {
                    section,
                    name,
                    steps,
                    limit,
                });
            }
        }
    }

    /// Returns whether the current attributes are directly below this one.
    fn is_below(&self, attribute: &'static str) -> bool {
        self.steps.last() == Some(&Step::Attribute(attribute))
    }
}

/// A part of a project whose attributes are classified.
trait Attributes {
    fn visit(&self, walk: &mut Walk<'_>);

    /// Returns a value that has each nested part once.
    #[cfg(test)]
    fn sample() -> Self;
}

impl<T: Attributes> Attributes for Box<T> {
    fn visit(&self, walk: &mut Walk<'_>) {
        T::visit(self, walk);
    }

    #[cfg(test)]
    fn sample() -> Self {
        Self::new(T::sample())
    }
}

impl<T: Attributes> Attributes for Option<T> {
    fn visit(&self, walk: &mut Walk<'_>) {
        self.iter().for_each(|value| value.visit(walk));
    }

    #[cfg(test)]
    fn sample() -> Self {
        Some(T::sample())
    }
}

impl<T: Attributes> Attributes for Vec<T> {
    fn visit(&self, walk: &mut Walk<'_>) {
        for (index, value) in self.iter().enumerate() {
            walk.enter(Step::Entry(index.to_string()), value);
        }
    }

    #[cfg(test)]
    fn sample() -> Self {
        vec![T::sample()]
    }
}

impl<T: Attributes> Attributes for BTreeMap<String, T> {
    fn visit(&self, walk: &mut Walk<'_>) {
        for (name, value) in self {
            walk.enter(Step::Entry(name.clone()), value);
        }
    }

    #[cfg(test)]
    fn sample() -> Self {
        [(String::new(), T::sample())].into()
    }
}

/// Implements [`Attributes`]. It takes each struct apart without `..`, so a field that is not listed fails the build.
macro_rules! classify {
    (|$walk:ident| $(
        $type:ident {
            everywhere: $($free:ident),*;
            $(nested: $($nested:ident),*;)?
            $(limited_and_nested: $($both:ident),*;)?
            $(limited: $($field:ident => $user:tt $docker:tt $restricted:tt;)*)?
        }
    )*) => {$(
        impl Attributes for $type {
            #[allow(unused_variables, reason = "a rule may look at any attribute")]
            fn visit(&self, $walk: &mut Walk<'_>) {
                let Self { $($free,)* $($($nested,)*)? $($($field,)*)? } = self;
                $($(match $walk.kind {
                    Kind::User(_) => $walk.apply(stringify!($field), &$user),
                    Kind::Docker => $walk.apply(stringify!($field), &$docker),
                    Kind::Restricted(_) => $walk.apply(stringify!($field), &$restricted),
                })*)?
                $($($walk.enter(Step::Attribute(stringify!($both)), $both);)*)?
                $($($walk.enter(Step::Attribute(stringify!($nested)), $nested);)*)?
            }

            #[cfg(test)]
            fn sample() -> Self {
                #[allow(unused_mut, reason = "some structs have no nested parts")]
                let mut sample: Self = super::page::blank();
                $($(sample.$nested = Attributes::sample();)*)?
                $($(sample.$both = Attributes::sample();)*)?
                sample
            }
        }
    )*};
}
use classify;
