//! Finds the services that a request moves from their data to an empty place, or to an outdated copy. A commit is held
//! back, and a user is warned.
//!
//! Nodes compare a mount with its own past, so they cannot notice that it names another volume or path now.

use cluster::{
    ApplyStack, Comparison, Contents, DataDirectory, DataMove, History, KnownImages, LeftData,
    LeftPlace, Place, RevisionOrigin, Task,
};

use cluster::view::{ServiceView, StackView};

use super::data_survey::Nodes;
use crate::Client;
use crate::failure::{Failure, Outcome};
use crate::pick::tasks_of;
use crate::report::{Messages, Report};

const UPGRADE_GUIDE: &str =
    "docs/guides/restoring-backups.md#upgrade-postgresql-to-a-new-major-version";

/// What the checks of a request have found so far.
#[derive(Default)]
pub(super) struct Findings {
    /// Whether a risk refuses the request.
    is_unattended: bool,
    /// The places whose data the user has copied, so that no rollback returns to them.
    copied: Vec<Place>,
    left: Vec<LeftData>,
    written_paths: Vec<Place>,
    images: KnownImages,
}

/// A move that parts a service from its data.
struct Risk {
    moved: DataMove,
    content: Content,
    /// Says how the service keeps its data.
    remedy: String,
}

/// What the new place of a service contains.
enum Content {
    Empty,
    /// The files from the time before the service left it.
    Earlier(LeftPlace),
    /// Files that are no copy from after the last write.
    Stale,
}

/// One check of a request.
pub(super) struct Check<'a> {
    client: Client,
    /// The stack before the request.
    before: Option<&'a StackView>,
    data: &'a mut Findings,
}

impl super::Up {
    pub(super) fn data_check(&mut self) -> Check<'_> {
        Check {
            client: self.client.clone(),
            before: self.before.as_ref(),
            data: &mut self.data,
        }
    }

    /// Refuses a commit that parts a service from its data. [`super::Up::apply`] then does so too.
    pub async fn check_left_data(&mut self, put: &ApplyStack) -> Outcome {
        self.data.is_unattended = true;
        refuse(self.data_check().find_risks(put, None).await?)
    }
}

impl Check<'_> {
    /// Only warns, because people and scripts switch volumes on purpose. A node that does not answer is no evidence.
    pub(super) async fn warn_of_left_data(&mut self, put: &ApplyStack, output: &dyn Report) {
        if !matches!(put.note.origin, RevisionOrigin::Source { .. }) {
            let risks = self.find_risks(put, None).await;
            self.warn(risks.unwrap_or_default(), output);
        }
    }

    /// Checks again with the images that will really run, and adds all findings to the request.
    pub(super) async fn complete_data_check(
        &mut self,
        put: &mut ApplyStack,
        output: &dyn Report,
    ) -> Outcome {
        if self.data.is_unattended {
            refuse(self.find_risks(put, Some(output)).await?)?;
        } else if !matches!(put.note.origin, RevisionOrigin::Source { .. }) {
            let risks = self.find_risks(put, Some(output)).await;
            self.warn(risks.unwrap_or_default(), output);
        }
        put.without_data.extend(self.data.copied.drain(..));
        put.left_data.append(&mut self.data.left);
        put.written_paths.extend(self.data.written_paths.drain(..));
        put.images.append(&mut self.data.images);
        Ok(())
    }

    fn warn(&mut self, risks: Vec<Risk>, output: &dyn Report) {
        for risk in risks {
            let (service, from) = (&risk.moved.new_service, &risk.moved.from.place);
            if self
                .data
                .left
                .iter()
                .any(|known| risk.moved.from.mount.contains(&known.place))
            {
                continue;
            }
            output.warning(&match &risk.content {
                // This undoes a start without the data, so it is probably no mistake.
                Content::Earlier(left) if !left.is_outdated => format!(
                    "`{service}` returns to `{}`, without what it has written to `{from}` since r{}",
                    left.place, left.revision
                ),
                _ => format!("{}; if that is a mistake, {}", risk.describe("starts"), risk.remedy),
            });
            let successor = risk.moved.to.as_ref().map(|to| to.place.clone());
            self.data.left.push(risk.moved.left_data(successor));
        }
    }

    fn tasks_of(&self, service: &str) -> impl Iterator<Item = &Task> {
        tasks_of(self.before, service)
            .filter(|view| !view.is_node_down)
            .map(|view| &view.task)
    }

    fn serves_database(&self, service: &str) -> bool {
        self.tasks_of(service).any(|task| task.database().is_some())
    }

    /// Spares most requests any question to a node. `has_final_images` says that all their IDs are resolved.
    fn may_move_data(&self, put: &ApplyStack, has_final_images: bool) -> bool {
        super::selected_specs(put).any(|(name, new)| {
            let Some(ServiceView {
                spec: old, tasks, ..
            }) = self.before.and_then(|view| view.services.get(name))
            else {
                return true;
            };
            let has_mounts = !old.compose.volumes.is_empty()
                || tasks.is_empty()
                || tasks
                    .values()
                    .any(|view| !view.task.status.volumes.is_empty());
            let keeps_image = old.compose.image == new.compose.image
                && !put.newer_images.contains(name)
                && (old.image_id == new.image_id || !has_final_images && new.image_id.is_none());
            has_mounts && !(keeps_image && old.has_same_storage(new))
        })
    }

    /// With `pulls`, the images of the request are final, and a missing one is pulled.
    async fn find_risks(
        &mut self,
        put: &ApplyStack,
        pulls: Option<&dyn Report>,
    ) -> Outcome<Vec<Risk>> {
        if !self.may_move_data(put, pulls.is_some()) {
            return Ok(Vec::new());
        }
        let Some(history) = self.client.history(&put.spec.name.0).await? else {
            return Ok(Vec::new());
        };
        let resources = self.client.resources().await?;
        let nodes = Nodes {
            client: &self.client.clone(),
            resources: &resources,
            put,
        };
        let images = nodes.images(&history, self.before, pulls).await;
        let moves =
            Comparison::new(&history, put, &images, &|key| nodes.anonymous_volumes(key)).moves();
        self.data.images = images;
        // The engine adapts a rollback to these, or reports them.
        let mut settled = Vec::new();
        if nodes.is_rollback() {
            let adapted = cluster::replacements(moves.clone()).into_iter();
            settled.extend(
                adapted
                    .filter(DataMove::is_remembered)
                    .map(|moved| moved.from.mount),
            );
        }
        let mut risks = Vec::new();
        for mut moved in moves {
            if settled.contains(&moved.from.mount) {
                continue;
            }
            // A container that a user adds does not get the anonymous volume of a removed one.
            if put.note.origin == RevisionOrigin::Up
                && self.tasks_of(&moved.new_service).next().is_none()
            {
                moved.to.take_if(|to| nodes.is_released(&to.mount));
            }
            if let Some(content) = self.judge(&nodes, &history, &moved).await? {
                let is_database = moved.is_database || self.serves_database(&moved.service);
                settled.push(moved.from.mount.clone());
                risks.push(Risk {
                    remedy: nodes.remedy(&moved, &content, is_database),
                    moved,
                    content,
                });
            }
        }
        Ok(risks)
    }

    /// Returns what the service gets instead of its data, or `None` if it loses nothing.
    async fn judge(
        &mut self,
        nodes: &Nodes<'_>,
        history: &History,
        moved: &DataMove,
    ) -> Outcome<Option<Content>> {
        let from = &moved.from.place;
        let mut files = history
            .config_files
            .iter()
            .map(|file| Place::Host(file.clone()));
        // A mount of the project itself has its source code.
        if !moved.is_database && files.any(|file| moved.from.mount.contains(&file)) {
            return Ok(None);
        }
        // A place has no node once a user has given it up.
        let node = nodes.node_of(&moved.from.mount);
        let new = match &moved.to {
            Some(to) => match nodes.survey_new(to, node).await {
                Err(_) if node.is_none() => None,
                new => Some(new?).filter(|new| new.is_written),
            },
            None => None,
        };
        let earlier = moved
            .to
            .as_ref()
            .and_then(|to| history.left_place(&to.place));
        // The files in a parent directory may be just the old ones.
        let is_filled =
            new.is_some() && moved.to.as_ref().is_some_and(|to| !to.place.contains(from));
        if is_filled && earlier.is_none() && !moved.may_be_code {
            self.data.copied.push(from.clone());
        }
        if node.is_none() {
            return Ok(None);
        }
        let old = nodes.survey(node, from).await?;
        // Single files are mostly configuration. So is code that only a developer's override mounts.
        let is_file = old.names.is_empty() && !old.identity.is_empty();
        let is_dropped_path =
            from.is_on_host() && moved.to.is_none() && !moved.is_sought && !self.data.is_unattended;
        let is_harmless = is_file && !moved.replaces_mount()
            || is_dropped_path && !self.serves_database(&moved.service);
        let is_precious =
            !old.is_untouched || new.is_none() && moved.replaces_mount() && from.is_on_host();
        if !old.is_written || !is_precious || is_harmless {
            return Ok(None);
        }
        if moved.may_be_code && !old.is_untouched && !nodes.is_rollback() {
            self.data.written_paths.push(from.clone());
        }
        let Some(new) = new else {
            return Ok(Some(Content::Empty));
        };
        // A container that has written there since its start may do so again before it stops.
        let starts = self.tasks_of(&moved.service).filter(|task| task.is_alive());
        let first_start = starts.filter_map(|task| task.container()?.started_at).min();
        let written_at_ms = old
            .changed_at_ms
            .saturating_add(crate::limits::START_MARGIN_MS);
        let is_live = first_start.is_some_and(|at| written_at_ms >= at.0);
        // A missing disk has no identity, and a node of the previous release reports none.
        let is_known = !old.identity.is_empty() && !new.identity.is_empty();
        let is_same = old.identity == new.identity;
        // Newer files in a host path may be the next version of the code, which a rollback must leave.
        let may_stay = !moved.may_be_code || old.modified_at_ms == new.modified_at_ms;
        let [old, new] = [old, new].map(|found| Contents {
            names: found.names,
            changed_at_ms: found.changed_at_ms,
        });
        if is_known && (is_same || !is_live && new.is_copy_of(&old)) {
            if may_stay {
                self.data.copied.push(from.clone());
            }
            return Ok(None);
        }
        Ok(Some(
            earlier.cloned().map_or(Content::Stale, Content::Earlier),
        ))
    }
}

fn refuse(risks: Vec<Risk>) -> Outcome {
    let Some(risk) = risks.into_iter().next() else {
        return Ok(());
    };
    let (remedy, forget) = (&risk.remedy, risk.moved.from.mount.forget_command());
    let forget = format!("run `{forget}`, which deletes no files");
    let hint = match &risk.content {
        // Only the user knows which of the two places has the good data.
        Content::Earlier(left) => format!(
            "to return to the data in `{}`, {forget}; to keep the current data, {remedy}",
            left.place
        ),
        _ => format!("{remedy}; to start without that data, {forget}"),
    };
    Err(Failure::new(risk.describe("would start")).hint(hint))
}

impl Risk {
    fn describe(&self, starts: &str) -> String {
        let moved = &self.moved;
        let new = match (&moved.to, &self.content) {
            (None, _) => "empty storage".to_owned(),
            (Some(to), Content::Empty) => format!("`{}`, which is empty", to.place),
            (Some(to), Content::Earlier(left)) => {
                format!("`{}`, which it left in r{}", to.place, left.revision)
            }
            (Some(to), Content::Stale) => {
                format!("`{}`, which may lack its latest writes", to.place)
            }
        };
        let name = match moved.service == moved.new_service {
            true => String::new(),
            false => format!("`{}` ", moved.new_service),
        };
        let (service, old) = (&moved.service, &moved.from.place);
        format!("service `{service}` has its data in `{old}`, but {name}{starts} on {new}")
    }
}

impl Nodes<'_> {
    /// Says how a service keeps its data. It stops first, because a copy would otherwise miss its last writes.
    fn remedy(&self, moved: &DataMove, content: &Content, is_database: bool) -> String {
        let dump = match is_database && moved.changes_image {
            true => format!("load a dump if this is another major version (see {UPGRADE_GUIDE}), "),
            false => String::new(),
        };
        let Some(to) = &moved.to else {
            let volume = self.volume(&moved.from.mount);
            let is_anonymous = volume.is_some_and(|volume| volume.tracking.owner.is_some());
            let advice = match is_anonymous && moved.service != moved.new_service {
                true => "and give the service a named volume before you rename it",
                false => "or mount that data at the path that the service uses",
            };
            return format!("undo the change, {dump}{advice}");
        };
        let stack = &self.put.spec.name;
        let (stop, start) = match &self.put.note.origin {
            RevisionOrigin::Source { source, .. } => {
                let selection = match *source == stack.0 {
                    true => source.clone(),
                    false => format!("{source}/{stack}"),
                };
                ("stop --override", format!("orc git resume {selection}"))
            }
            _ => ("stop", format!("orc -p {stack} start")),
        };
        // Another major version has another directory, and cannot read the files.
        if !dump.is_empty() && !moved.replaces_mount() {
            return format!("undo the change, or {}", dump.trim_end_matches(", "));
        }
        let copy = self.copy_steps(&moved.from, &to.place, content);
        format!(
            "undo the change, {dump}or move the data with `orc -p {stack} {stop}`, {copy} and `{start}`"
        )
    }

    /// Returns the steps that copy a directory. Users may take them much later, or twice, so none of them overwrites
    /// files that have not been saved.
    fn copy_steps(&self, from: &DataDirectory, new: &Place, content: &Content) -> String {
        let old = &from.place;
        // Only a commit is held back. After a warning, the service writes to the new place.
        let is_empty =
            matches!(content, Content::Empty) && self.put.note.origin != RevisionOrigin::Up;
        if self.is_plain_volume(old) && self.is_plain_volume(new) {
            let pipe = format!("orc volume export {old} | orc volume import {new}");
            if !is_empty {
                return format!("`orc volume export {new} -o {new}.tar`, `{pipe} --replace`");
            }
            // A new volume would be created on the connected manager, away from the service's other data.
            let exists = (self.volume(new)).is_some_and(|volume| volume.nodes().next().is_some());
            let node = self.node_of(old).filter(|_| !exists);
            return match node.and_then(|node| self.resources.node_names.get(&node)) {
                Some(node) => format!("`{pipe} --node {node}`"),
                None => format!("`{pipe}`"),
            };
        }
        let mut steps = Vec::new();
        steps.extend((!is_empty).then(|| format!("a backup of `{new}`")));
        steps.push(if self.is_plain_volume(old) {
            format!("the files from `orc volume export {old} -o {old}.tar` unpacked into `{new}`")
        } else if self.is_plain_volume(new) {
            let flag = if is_empty { "" } else { " --replace" };
            format!("`orc volume import {new} FILE{flag}` with a tar archive of the files")
        } else {
            format!("a copy of the files from `{old}` in `{new}`")
        });
        steps.join(", ")
    }
}

impl Client {
    /// Refuses an unattended request whose new images would part a service from its data. Returns what the images say.
    pub async fn check_data_of_update(&self, put: &mut ApplyStack) -> Outcome<KnownImages> {
        let before = self.clone().stack(&put.spec.name.0).await?;
        let mut check = Check {
            client: self.clone(),
            before: before.as_ref(),
            data: &mut Findings {
                is_unattended: true,
                ..Findings::default()
            },
        };
        check.complete_data_check(put, &Messages::default()).await?;
        Ok(std::mem::take(&mut put.images))
    }

    /// Warns about the data that a rollback leaves without the engine noticing, and adds all findings to the request.
    pub(crate) async fn check_data_of_rollback(
        &self,
        before: Option<&StackView>,
        put: &mut ApplyStack,
        output: &dyn Report,
    ) -> Outcome {
        let mut check = Check {
            client: self.clone(),
            before,
            data: &mut Findings::default(),
        };
        check.complete_data_check(put, output).await
    }

    /// Reports what the engine has added to the message of a rollback: the services whose data has moved since the
    /// restored revision. `before` is the history before that request.
    pub async fn warn_of_moved_data(
        &mut self,
        before: &History,
        put: &ApplyStack,
        output: &dyn Report,
    ) -> Outcome {
        let history = self.history(&put.spec.name.0).await?.unwrap_or_default();
        let next = before.newest().map_or(1, |newest| newest.number + 1);
        if let Some(new) = history.revision(next) {
            for note in new.note.added_to(&put.note) {
                output.warning(note);
            }
        }
        Ok(())
    }
}
