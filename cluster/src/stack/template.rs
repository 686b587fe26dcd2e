//! Expands Swarm's templates, such as `{{.Task.Slot}}`, when a task is created. Other text in braces stays as it is, because
//! many programs have templates of their own.

use std::sync::Arc;

use crate::{Node, ServiceKey, ServiceSpec, TaskId, VolumeName, VolumeSpec, stable_hash};

/// The label of a volume that has got its name from a template, with that template.
pub const TEMPLATE_LABEL: &str = "dev.orc.template";
/// The bytes of a label that a template can insert.
const LABEL_BYTES: usize = 1_024;

/// The fields of Swarm, without labels.
const FIELDS: [&str; 9] = [
    ".Service.ID",
    ".Service.Name",
    ".Node.ID",
    ".Node.Hostname",
    ".Node.Platform.Architecture",
    ".Node.Platform.OS",
    ".Task.ID",
    ".Task.Name",
    ".Task.Slot",
];

/// Returns the label in `.Service.Labels.NAME` or `index .Service.Labels "NAME"`.
fn label_in(action: &str) -> Option<&str> {
    let indexed = || {
        let name = action
            .strip_prefix("index")?
            .trim_start()
            .strip_prefix(".Service.Labels")?;
        name.trim_start().strip_prefix('"')?.strip_suffix('"')
    };
    let name = action.strip_prefix(".Service.Labels.").or_else(indexed);
    name.filter(|name| !name.contains([' ', '"']))
}

/// Replaces each action in braces for which `value` has a text.
fn replace(text: &str, mut value: impl FnMut(&str) -> Option<String>) -> String {
    let mut result = String::new();
    for part in text.split_inclusive("}}") {
        let found = part
            .strip_suffix("}}")
            .and_then(|part| part.rsplit_once("{{"));
        let replaced = found.and_then(|(before, action)| {
            Some((before, value(action.trim_matches([' ', '\t', '-']))?))
        });
        match replaced {
            Some((before, value)) => result.extend([before, &value]),
            None => result.push_str(part),
        }
    }
    result
}

fn has_action(text: &str, is_wanted: impl Fn(&str) -> bool) -> bool {
    let mut is_found = false;
    if text.contains("{{") {
        replace(text, |action| {
            is_found |= is_wanted(action);
            None
        });
    }
    is_found
}

/// Returns whether a text differs from task to task.
#[must_use]
pub fn has_template(text: &str) -> bool {
    has_action(text, |action| {
        FIELDS.contains(&action) || label_in(action).is_some()
    })
}

/// Returns whether a text names a node.
pub(crate) fn has_node_template(text: &str) -> bool {
    has_action(text, |action| {
        matches!(action, ".Node.ID" | ".Node.Hostname")
    })
}

/// Returns whether a text differs between the replicas of a service.
pub(crate) fn has_slot_template(text: &str) -> bool {
    has_action(text, |action| action == ".Task.Slot")
}

/// Returns whether a text even differs between a task and its successor.
pub(crate) fn has_task_template(text: &str) -> bool {
    has_action(text, |action| matches!(action, ".Task.ID" | ".Task.Name"))
}

impl ServiceSpec {
    /// Returns the texts in which templates count.
    fn expandable(&self) -> impl Iterator<Item = &String> {
        let compose = &self.compose;
        let of_mounts = compose.volumes.iter().flat_map(|mount| {
            let subpath = mount.volume.iter().flat_map(|options| &options.subpath);
            mount.source.iter().chain([&mount.target]).chain(subpath)
        });
        let texts = compose
            .hostname
            .iter()
            .chain(compose.environment.values().flatten());
        texts
            .chain(of_mounts)
            .chain(self.volumes.values().map(|name| &name.0))
    }

    /// Adds the labels that templates insert to the hash. Other labels do not affect a container.
    pub(crate) fn hash_inserted_labels(&mut self) {
        let mut inserted = Vec::new();
        let labels = self.compose.deploy.as_ref().map(|deploy| &deploy.labels);
        for text in self.expandable().filter(|text| text.contains("{{")) {
            replace(text, |action| {
                inserted.extend(labels?.get(label_in(action)?));
                None
            });
        }
        for label in inserted {
            self.hash = crate::hash::mix(&self.hash, &[label]);
        }
    }
}

/// The task that templates refer to.
pub struct Templates<'a> {
    /// Its service.
    pub key: &'a ServiceKey,
    /// The spec of its service.
    pub spec: &'a Arc<ServiceSpec>,
    /// Its slot.
    pub slot: u32,
    /// Its id and node. Until it is placed, templates for them stay.
    pub place: Option<(TaskId, &'a Node)>,
}

impl<'a> Templates<'a> {
    /// Returns the templates of a slot whose task is not placed yet.
    #[must_use]
    pub fn of_slot(key: &'a ServiceKey, spec: &'a Arc<ServiceSpec>, slot: u32) -> Self {
        Self {
            key,
            spec,
            slot,
            place: None,
        }
    }

    fn value(&self, action: &str) -> Option<String> {
        let one_off = self.spec.one_off.as_ref();
        let service = one_off.map_or(&self.key.service, |one_off| &one_off.service);
        let name = format!("{}_{service}", self.key.stack);
        let node = self.place.map(|(_, node)| node);
        Some(match action {
            ".Service.ID" => format!("{:016x}", stable_hash(name.bytes())),
            ".Service.Name" => name,
            ".Node.ID" => node?.id.to_string(),
            ".Node.Hostname" => node?.name().to_owned(),
            ".Node.Platform.OS" => node?.description.os.clone(),
            // Swarm has the names of uname(1).
            ".Node.Platform.Architecture" => match node?.description.architecture.as_str() {
                "amd64" => "x86_64".to_owned(),
                "arm64" => "aarch64".to_owned(),
                other => other.to_owned(),
            },
            ".Task.ID" => self.place?.0.to_string(),
            ".Task.Name" => format!("{name}.{}.{}", self.value(".Task.Slot")?, self.place?.0),
            ".Task.Slot" if self.spec.is_global() => node?.id.to_string(),
            ".Task.Slot" => self.slot.to_string(),
            _ => {
                let compose = &self.spec.compose;
                let label = match label_in(action)? {
                    "com.docker.stack.namespace" => Some(&self.key.stack.0),
                    "com.docker.stack.image" => compose.image.as_ref(),
                    name => compose
                        .deploy
                        .as_ref()
                        .and_then(|deploy| deploy.labels.get(name)),
                };
                Some(label.cloned().unwrap_or_default())
                    .filter(|label| label.len() <= LABEL_BYTES)?
            }
        })
    }

    pub(crate) fn expand(&self, text: &mut String) {
        *text = replace(text, |action| self.value(action));
    }

    /// Returns the volumes whose names come from templates.
    pub fn volumes(&self) -> impl Iterator<Item = (&VolumeName, VolumeName)> {
        let templates = self
            .spec
            .volumes
            .values()
            .filter(|name| has_template(&name.0));
        templates.map(|name| {
            (
                name,
                VolumeName(replace(&name.0, |action| self.value(action))),
            )
        })
    }

    /// Returns the spec of the task: its host name, variables and mounts are expanded.
    #[must_use]
    pub fn spec(&self) -> Arc<ServiceSpec> {
        if !self.spec.expandable().any(|text| has_template(text)) {
            return self.spec.clone();
        }
        let mut spec = ServiceSpec::clone(self.spec);
        let compose = &mut spec.compose;
        for mount in &mut compose.volumes {
            // The source of a volume is its key in the file.
            let is_bind = mount.kind == compose_spec::MountKind::Bind;
            let source = mount.source.iter_mut().filter(|_| is_bind);
            let subpath = mount
                .volume
                .iter_mut()
                .flat_map(|options| &mut options.subpath);
            source
                .chain([&mut mount.target])
                .chain(subpath)
                .for_each(|text| self.expand(text));
        }
        let texts = compose
            .hostname
            .iter_mut()
            .chain(compose.environment.values_mut().flatten());
        let names = spec.volumes.values_mut().map(|name| &mut name.0);
        texts.chain(names).for_each(|text| self.expand(text));
        Arc::new(spec)
    }

    /// Returns the task's own volume for one that a stack declares.
    pub(crate) fn volume(&self, declared: &VolumeSpec) -> VolumeSpec {
        let mut own = declared.clone();
        let compose = &mut own.compose;
        let texts = compose
            .labels
            .values_mut()
            .chain(compose.driver_opts.values_mut());
        let texts = texts.chain(&mut compose.name).chain([&mut own.name.0]);
        texts.for_each(|text| self.expand(text));
        compose
            .labels
            .insert(TEMPLATE_LABEL.to_owned(), declared.name.0.clone());
        own
    }
}

impl crate::Service {
    /// Returns the per-replica volume names of all wanted slots.
    pub(crate) fn replica_volumes(&self, key: &ServiceKey) -> Vec<VolumeName> {
        let mut names = Vec::new();
        if self.spec.volumes.values().any(|name| has_template(&name.0)) {
            for slot in self.wanted_slots() {
                let templates = Templates::of_slot(key, &self.spec, slot);
                names.extend(templates.volumes().map(|(_, name)| name));
            }
        }
        names
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_fields_of_swarm_are_expanded() {
        let compose = serde_json::json!({"deploy": {"labels": {"tier": "gold"}}});
        let spec = Arc::new(ServiceSpec {
            compose: serde_json::from_value(compose).unwrap(),
            ..ServiceSpec::default()
        });
        let key = ServiceKey::new(&crate::StackName("shop".to_owned()), "db");
        let templates = Templates::of_slot(&key, &spec, 2);
        let expand = |text: &str| replace(text, |action| templates.value(action));
        for (text, expect) in [
            ("{{.Service.Name}}-{{ .Task.Slot }}", "shop_db-2"),
            (
                "{{{.Task.Slot}}} {{.Name}} {{- .Task.Slot -}}",
                "{2} {{.Name}} 2",
            ),
            (
                r#"{{index .Service.Labels "com.docker.stack.namespace"}}"#,
                "shop",
            ),
            ("{{.Service.Labels.tier}}/{{.Service.Labels.none}}", "gold/"),
        ] {
            assert!(has_template(text));
            assert_eq!(expand(text), expect);
        }
        for text in [
            "{{.Task}}",
            "{{ json . }}",
            "{{.Task.Slot",
            "}}{{",
            "{{.Service.Labels.a | b}}",
        ] {
            assert!(!has_template(text));
            assert_eq!(expand(text), text);
        }
    }

    #[test]
    fn fuzz_texts_without_a_template_stay_as_they_are() {
        let (key, spec) = (
            ServiceKey::new(&crate::StackName("a".to_owned()), "b"),
            Arc::default(),
        );
        let templates = Templates::of_slot(&key, &spec, 2);
        let samples = [
            "{{{- .Task.Slot }}} {{.Node.ID}}",
            r#"é{{index .Service.Labels "a"}}{{.Service.Labels.b}}"#,
        ];
        crate::fuzz::text(&samples, |text| {
            assert!(has_template(text) || replace(text, |action| templates.value(action)) == text);
        });
    }
}
