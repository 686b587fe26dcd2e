//! Reads the stacks that a commit defines. A stack is loaded only if one of its inputs has changed. All functions block.

use std::collections::BTreeMap;

use client::Site;
use client::failure::Failure;
use client::source::StackLoader;
use cluster::compose_spec::manifest::{Manifest, StackEntry};
use cluster::{
    Commit, Definition, ResourceAction, RevisionNote, RevisionOrigin, RolloutPolicy, Source,
    SourceAction, StackName,
};
use ring::digest::{SHA256, digest};

use crate::files::CommitFiles;
use crate::host::HostFiles;
use crate::inputs::{Inputs, Recorder};
use crate::names::Names;
use crate::prepare::{EarlierNames, Prepared, prepare};
use crate::storage::Storage;

/// The variable that has the id of the commit.
const COMMIT_VARIABLE: &str = "ORC_COMMIT";

/// Returns an entry with the id of its commit as a variable, and in the values of the other ones.
pub(crate) fn with_commit(mut entry: StackEntry, commit: &str) -> StackEntry {
    for value in entry.env.values_mut() {
        *value = value.replace(&format!("${{{COMMIT_VARIABLE}}}"), commit);
    }
    let own = entry.env.entry(COMMIT_VARIABLE.to_owned());
    own.or_insert_with(|| commit.to_owned());
    entry
}

/// A stack as it was last loaded.
pub(crate) struct Known {
    pub(crate) entry: StackEntry,
    pub(crate) inputs: Inputs,
    pub(crate) definition: Definition,
    /// Its request, until that is applied.
    pub(crate) prepared: Option<Box<Prepared>>,
    /// Whether a file could not be read for a reason that may pass.
    pub(crate) is_incomplete: bool,
}

/// The stacks of a source as they were last loaded.
pub(crate) type KnownStacks = BTreeMap<StackName, Known>;

/// Reads one commit of a source.
pub(crate) struct CommitReader<'a> {
    pub(crate) name: &'a str,
    pub(crate) source: &'a Source,
    pub(crate) commit: &'a Commit,
    pub(crate) files: CommitFiles,
    pub(crate) site: Site,
    pub(crate) storage: Storage,
    pub(crate) names: Names,
    pub(crate) host: HostFiles,
    pub(crate) age_key: Option<String>,
}

/// The result of reading a commit.
pub(crate) struct Reading {
    /// Creates the networks and volumes of `orc.yaml`.
    pub(crate) shared: Vec<ResourceAction>,
    /// Records the stacks.
    pub(crate) action: SourceAction,
}

impl CommitReader<'_> {
    /// Updates the known stacks. Fails with a mistake that concerns them all.
    pub(crate) fn read(&self, known: &mut KnownStacks) -> Result<Reading, String> {
        let (manifest, shared, mut rules) = match self.manifest()? {
            Some((manifest, shared, rules)) => (Some(manifest), shared, rules),
            None => Default::default(),
        };
        let prune = manifest.as_ref().is_some_and(|manifest| manifest.prune);
        self.load_changed(manifest, known)?;
        let checked = known.iter().try_for_each(|(name, stack)| {
            match (&stack.prepared, &stack.definition.mistake) {
                (Some(prepared), _) => {
                    self.names
                        .check_new(name, Some(&prepared.request.put.spec), known)
                }
                // The commit that corrects it would come too late to keep the old stack.
                (_, Some(mistake)) => self
                    .names
                    .check_new(name, None, known)
                    .map_err(|_| mistake.clone()),
                _ => Ok(()),
            }
        });
        // Otherwise the next commit would not load the new stack again.
        checked.inspect_err(|_| known.clear())?;
        let definitions = known.iter().map(|(name, stack)| {
            let definition = Definition {
                previews: rules.remove(&name.0).map(Box::new),
                ..stack.definition.clone()
            };
            (name.clone(), definition)
        });
        let mut action = self
            .source
            .read(self.commit.clone(), Ok((definitions.collect(), prune)));
        if let SourceAction::Read {
            stacks: Ok(read), ..
        } = &mut action
        {
            // A stack with a mistake may not have reached its files.
            read.host_files = self.host.to_record(
                known
                    .values()
                    .any(|stack| stack.definition.mistake.is_some()),
            );
        }
        Ok(Reading { shared, action })
    }

    pub(crate) fn recorder(&self) -> Recorder<'_> {
        Recorder::new(&self.files, &self.host, self.age_key.as_deref())
    }

    pub(crate) fn loader<'a>(&'a self, files: &'a Recorder<'_>) -> StackLoader<'a> {
        StackLoader {
            files,
            root: self.files.root(),
            settings: &self.source.settings,
            target: self.site.target(),
        }
    }

    fn load_changed(
        &self,
        manifest: Option<Manifest>,
        known: &mut KnownStacks,
    ) -> Result<(), String> {
        let path = &self.source.settings.path;
        let entries: Vec<(Option<StackName>, StackEntry)> = match manifest {
            Some(manifest) => manifest
                .stacks
                .into_iter()
                .map(|(name, entry)| (Some(StackName(name)), entry))
                .collect(),
            None => vec![(None, StackEntry::new(path.into()))],
        };
        let are_listed = entries.iter().all(|(name, _)| name.is_some());
        let (mut before, mut loaded) = (std::mem::take(known), 0);
        for (name, entry) in entries {
            let old = match &name {
                Some(name) => before.remove_entry(name),
                None => before.pop_first(),
            };
            let is_unchanged = |old: &Known| {
                !old.is_incomplete
                    && old.definition.inputs == self.digest(name.as_ref(), &entry, &old.inputs)
            };
            if let Some((name, old)) = old.filter(|(_, old)| is_unchanged(old)) {
                known.insert(name, old);
                continue;
            }
            loaded += 1;
            let (name, new) = self.load(name, entry)?;
            known.insert(name, new);
        }
        if are_listed {
            self.share_written(known)?;
        }
        let commit = cluster::short_commit(&self.commit.id);
        tracing::info!(
            "source `{}` at {commit}: loaded {loaded} of {} stacks",
            self.name,
            known.len()
        );
        Ok(())
    }

    /// Loads those stacks again that mount a path which a later one writes to.
    fn share_written(&self, known: &mut KnownStacks) -> Result<(), String> {
        self.storage
            .written
            .borrow_mut()
            .extend(known.values().flat_map(|stack| stack.inputs.written()));
        for (name, stack) in known {
            if stack.definition.inputs != self.digest(Some(name), &stack.entry, &stack.inputs) {
                *stack = self.load(Some(name.clone()), stack.entry.clone())?.1;
            }
        }
        Ok(())
    }

    /// Loads a stack, and records its inputs. Fails only if a mistake hides the name of the stack.
    fn load(
        &self,
        listed: Option<StackName>,
        entry: StackEntry,
    ) -> Result<(StackName, Known), String> {
        let files = self.recorder();
        let mut result = self.prepare(&files, listed.as_ref(), &entry, &EarlierNames::new());
        let mut defined = self
            .source
            .stacks
            .iter()
            .filter(|(_, stack)| stack.removal.is_none());
        let only = defined
            .next()
            .filter(|_| defined.next().is_none())
            .map(|(name, _)| name);
        let name = match (&listed, &result, only) {
            (Some(name), ..) | (None, Err(_), Some(name)) => name.clone(),
            (None, Err(mistake), None) => return Err(mistake.clone()),
            (None, Ok(prepared), Some(old))
                if self.is_renamed_with_source(old, &prepared.request.put.spec.name) =>
            {
                result = self.prepare(&files, only, &entry, &EarlierNames::new());
                old.clone()
            }
            (None, Ok(prepared), _) => prepared.request.put.spec.name.clone(),
        };
        let (is_incomplete, inputs) = (files.has_failed(), files.into_inputs());
        let definition = Definition {
            inputs: self.digest(listed.as_ref(), &entry, &inputs),
            files: self.digest_with(
                &BTreeMap::new(),
                listed.as_ref(),
                &entry,
                &inputs.committed(),
            ),
            mistake: result.as_ref().err().cloned(),
            depends_on: entry.depends_on.iter().cloned().map(StackName).collect(),
            policy: RolloutPolicy::new(entry.timeout.to_std(), entry.rolls_back),
            allow_manual: entry.allow_manual.clone(),
            previews: None,
        };
        Ok((
            name,
            Known {
                entry,
                inputs,
                definition,
                prepared: result.ok(),
                is_incomplete,
            },
        ))
    }

    /// Returns whether a stack would get another name, and so empty volumes, only because its source was renamed.
    fn is_renamed_with_source(&self, old: &StackName, new: &StackName) -> bool {
        let is_named_after =
            |stack: &StackName, source: &str| stack.0 == source.to_lowercase().replace('.', "");
        old != new && is_named_after(old, &self.source.first_name) && is_named_after(new, self.name)
    }

    /// Creates the request that applies a stack. No message has the text of a decrypted file.
    pub(crate) fn prepare(
        &self,
        files: &Recorder<'_>,
        name: Option<&StackName>,
        entry: &StackEntry,
        earlier: &EarlierNames,
    ) -> Result<Box<Prepared>, String> {
        let result = self.prepare_openly(files, name, entry, earlier);
        let hidden = files.hidden.take();
        let mut prepared = result.map_err(|mistake| hidden.mask(&mistake))?;
        prepared
            .warnings
            .iter_mut()
            .for_each(|warning| *warning = hidden.mask(warning));
        prepared.hidden = hidden;
        Ok(prepared)
    }

    fn prepare_openly(
        &self,
        files: &Recorder<'_>,
        name: Option<&StackName>,
        entry: &StackEntry,
        earlier: &EarlierNames,
    ) -> Result<Box<Prepared>, String> {
        let root = files.commit().root();
        let directory = root.join(&entry.path);
        if let Some(obstacle) = files.commit().obstacle(&directory) {
            files.depend_on(&directory);
            return Err(obstacle);
        }
        let name = name.map(|name| name.0.as_str());
        let commit = &self.commit.id;
        let loaded = self
            .loader(files)
            .load(&self.site, name, &with_commit(entry.clone(), commit));
        // Interpolation cannot shorten a value. Secrets and build arguments may only name the variable.
        let text = match &loaded {
            Ok((loaded, _)) => serde_json::to_string(&loaded.project).unwrap_or_default(),
            Err(error) => error.clone(),
        };
        if text.contains(commit) || text.contains(COMMIT_VARIABLE) {
            files.depend_on_commit();
        }
        let (loaded, mut warnings) = loaded.map_err(|mistake| match self.source.preview {
            Some(_) => crate::preview::explain(mistake),
            None => mistake,
        })?;
        let project = client::project::project(&loaded).map_err(Failure::in_one_line)?;
        let (original, mut project) = (project, project.clone());
        if self.source.preview.is_some() {
            warnings.extend(crate::preview::adapt(&mut project));
        }
        let mut prepared = prepare(&self.site, files, &loaded, &project, &self.storage, earlier)
            .map_err(|error| error.replace(&format!("{}/", root.display()), ""))?;
        if self.source.preview.is_some() {
            crate::preview::allow_restores(original, &mut prepared.request.put.spec);
        }
        if self.source.has_user_namespaces {
            crate::restricted::check_user_namespaces(&prepared.request.put.spec, &loaded, root)?;
        }
        prepared
            .request
            .check(self.site.is_node())
            .map_err(Failure::in_one_line)?;
        prepared.warnings = warnings;
        let put = &mut prepared.request.put;
        let paths = loaded
            .files
            .iter()
            .map(|path| path.strip_prefix(root).unwrap_or(path));
        put.config_files = paths
            .map(|path| format!("{}:{}", self.name, path.display()))
            .collect();
        put.note = RevisionNote {
            author: self.commit.author.clone(),
            origin: RevisionOrigin::Source {
                source: self.name.to_owned(),
                commit: self.commit.id.clone(),
            },
            message: self.commit.subject.clone(),
            failure: None,
        };
        Ok(Box::new(prepared))
    }

    /// Returns the digest of everything that loading a stack depends on.
    fn digest(&self, listed: Option<&StackName>, entry: &StackEntry, inputs: &Inputs) -> String {
        self.digest_with(&self.source.settings.env, listed, entry, inputs)
    }

    fn digest_with(
        &self,
        variables: &BTreeMap<String, String>,
        listed: Option<&StackName>,
        entry: &StackEntry,
        inputs: &Inputs,
    ) -> String {
        let all = (
            listed,
            entry,
            variables,
            self.source.settings.restricted,
            inputs.describe(
                &self.files,
                &self.storage,
                &self.host,
                (&self.commit.id, self.age_key.as_deref()),
            ),
        );
        let mut all = api::convert::to_json(&all);
        // The digests of other sources must stay, or an upgrade would apply their stacks again.
        all.extend(self.source.has_user_namespaces.then_some(b'u'));
        let sum = digest(&SHA256, &all);
        api::hex::encode(&sum.as_ref()[..16])
    }
}
