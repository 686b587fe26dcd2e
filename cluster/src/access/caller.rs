//! Finds out who a caller is, and whether the caller's roles allow a request.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{OWNER, READ_ONLY_KEY, Role, User, check_user_name};
use crate::apply::conflict_with_hint;
use crate::{NetworkName, Refusal, StackName, State, TaskId, Timestamp, VolumeName};

/// The way in which a connection names its user.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Credential {
    /// The name in the forced command of an SSH key.
    Name(String),
    /// The token in a browser's cookie.
    Session(String),
    /// The name that the dashboard's authentication service has returned.
    Forwarded {
        /// The name.
        user: String,
        /// Shows that the request has passed the reverse proxy, see [`super::ForwardAuth::proof`].
        proof: String,
    },
}

impl Credential {
    /// Returns the form in which the state keeps a token.
    #[must_use]
    pub fn hash(token: &str) -> String {
        crate::sha256(token)
    }
}

/// The extent of a caller's access.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Rights {
    /// The engine's owner, or a user with [`Role::Admin`].
    Full,
    /// A read-only SSH key, which sees all stacks, including the engine's own.
    ReadOnlyKey,
    /// Any other user.
    Limited(User),
}

/// An authenticated caller.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Caller {
    /// The name for the audit log and the history.
    pub name: String,
    /// The caller's rights.
    pub rights: Rights,
    /// The stacks that messages must not mention.
    #[serde(skip)]
    pub(super) hidden: BTreeSet<StackName>,
    /// A secret of the engine that disguises the hashes of concealed specs, which would confirm a guessed password.
    #[serde(skip)]
    pub hash_key: String,
}

/// The object of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// No single stack. The role on any stack is enough, so the response must be filtered.
    Any,
    /// Something outside all stacks. Only those who see every stack have a role on it.
    Cluster,
    /// A stack, which need not exist.
    Stack(StackName),
    /// The settings that a client asks for before it builds or deploys a stack. A privileged stack has them, too, so that
    /// the request that follows gets the refusal that names the privilege.
    StackSettings(StackName),
    /// A container, by the id of its task.
    Task(String),
    /// A volume.
    Volume(VolumeName),
    /// A network.
    Network(NetworkName),
    /// An external secret or config, by its key.
    File(String),
    /// The image of a build. Like [`Target::Any`], because [`State::admit_build`] decides for each of its names.
    Image(String),
    /// All stacks of a source.
    Source(String),
    /// A preview, by the name of its source. Only admins have a role on any other source with this name.
    Preview(StackName),
}

impl Caller {
    /// Creates a caller who may do everything.
    #[must_use]
    pub fn with_full_rights(name: &str) -> Self {
        Self::new(name, Rights::Full)
    }

    /// Creates the caller for a read-only SSH key.
    #[must_use]
    pub fn read_only_key() -> Self {
        Self::new(READ_ONLY_KEY, Rights::ReadOnlyKey)
    }

    pub(super) fn new(name: &str, rights: Rights) -> Self {
        Self {
            name: name.to_owned(),
            rights,
            hidden: BTreeSet::new(),
            hash_key: String::new(),
        }
    }

    /// Returns the user, unless the caller sees all stacks.
    #[must_use]
    pub fn limited(&self) -> Option<&User> {
        match &self.rights {
            Rights::Limited(user) => Some(user),
            Rights::Full | Rights::ReadOnlyKey => None,
        }
    }

    /// Returns whether the caller has a role on a stack, or with `None` on any stack.
    #[must_use]
    pub fn can(&self, role: Role, stack: Option<&StackName>) -> bool {
        match (&self.rights, stack) {
            (Rights::Full, _) => true,
            (Rights::ReadOnlyKey, _) => role == Role::Read,
            (Rights::Limited(user), Some(stack)) => user.role_on(stack) >= Some(role),
            (Rights::Limited(user), None) => user.highest_role() >= Some(role),
        }
    }

    /// Returns whether the caller may know of a stack.
    #[must_use]
    pub fn sees(&self, stack: &StackName) -> bool {
        self.can(Role::Read, Some(stack))
    }

    /// Does the same as [`Caller::can`], with a reason.
    ///
    /// # Errors
    /// The caller lacks the role. The refusal names the grant.
    pub fn require(&self, role: Role, stack: Option<&StackName>) -> Result<(), Refusal> {
        if self.can(role, stack) {
            return Ok(());
        }
        if self.rights == Rights::ReadOnlyKey {
            return Err(conflict_with_hint(
                "this SSH key is read-only".to_owned(),
                "its line in `authorized_keys` has `--read-only`; use another SSH key",
            ));
        }
        let is_grantable = stack.is_none_or(|stack| compose_spec::is_project_name(&stack.0));
        Err(match stack {
            _ if role == Role::Admin || !is_grantable => self.lacks("the role `admin`", "admin"),
            // Most commands read a stack before they change it.
            Some(stack) if role == Role::Read => conflict_with_hint(
                format!("user `{}` has no role on stack `{stack}`", self.name),
                &format!(
                    "an admin can grant one with `orc access grant {} read {stack}`, or with `operate` or `deploy` in place of `read`",
                    self.name
                ),
            ),
            Some(stack) => self.lacks(
                &format!("the role `{role}` on stack `{stack}`"),
                &format!("{role} {stack}"),
            ),
            None => self.lacks_on(role, "a stack"),
        })
    }

    /// Returns the refusal for a missing grant, which `arguments` would give.
    #[must_use]
    pub fn lacks(&self, grant: &str, arguments: &str) -> Refusal {
        let name = &self.name;
        conflict_with_hint(
            format!("user `{name}` needs {grant}"),
            &format!("an admin can allow it with `orc access grant {name} {arguments}`"),
        )
    }

    /// Returns the refusal for a role on a stack whose name the caller must not learn.
    fn lacks_on(&self, role: Role, stack: &str) -> Refusal {
        self.lacks(
            &format!("the role `{role}` on {stack}"),
            &format!("{role} STACK"),
        )
    }

    /// Like [`Caller::require`], for the stack that an object belongs to.
    fn require_on_owner(&self, role: Role, owner: &StackName, object: &str) -> Result<(), Refusal> {
        match self.sees(owner) || !compose_spec::is_project_name(&owner.0) {
            true => self.require(role, Some(owner)),
            false => Err(self.lacks_on(role, &format!("the stack of {object}"))),
        }
    }
}

impl State {
    /// Returns the caller behind a credential. A user without roles is a caller who may do nothing.
    ///
    /// # Errors
    /// The credential is invalid or has expired.
    pub fn authenticate(&self, credential: &Credential, now: Timestamp) -> Result<Caller, String> {
        let name = match credential {
            Credential::Name(name) => check_user_name(name).map(|()| name)?,
            Credential::Session(token) => {
                let login = self.logins.get(&Credential::hash(token));
                let valid = login.filter(|login| !login.is_link && now < login.expires_at);
                &valid.ok_or("the session has ended")?.user
            }
            Credential::Forwarded { user, proof } => {
                let auth = self
                    .dashboard
                    .as_ref()
                    .and_then(|settings| settings.auth.as_ref());
                // Comparing hashes takes a time that says nothing about the proof.
                auth.filter(|auth| Credential::hash(&auth.proof) == Credential::hash(proof))
                    .ok_or("the request has not passed the authentication service")?;
                check_user_name(user).map(|()| user)?
            }
        };
        let user = self.users.get(name).cloned().unwrap_or_default();
        // Only a session can have the owner's name.
        if name == OWNER || user.highest_role() == Some(Role::Admin) {
            return Ok(Caller::with_full_rights(name));
        }
        let known = self.stacks.keys().chain(self.histories.keys());
        let hidden = known.filter(|stack| user.role_on(stack).is_none());
        Ok(Caller {
            hidden: hidden.cloned().collect(),
            hash_key: String::new(),
            ..Caller::new(name, Rights::Limited(user))
        })
    }

    /// Returns the user whom a login link signs in.
    ///
    /// # Errors
    /// No valid link has this hash.
    pub fn check_link(&self, hash: &str, now: Timestamp) -> Result<&str, Refusal> {
        let valid = self
            .logins
            .get(hash)
            .filter(|login| login.is_link && now < login.expires_at);
        valid.map(|login| login.user.as_str()).ok_or_else(|| {
            conflict_with_hint(
                "this link has expired or was already used".to_owned(),
                "run `orc ui login` to get a new one",
            )
        })
    }

    /// Returns the users that a caller may know of.
    #[must_use]
    pub fn users_for(&self, caller: &Caller) -> BTreeMap<&String, &User> {
        let users = self.users.iter();
        users
            .filter(|(name, _)| caller.rights == Rights::Full || **name == caller.name)
            .collect()
    }

    /// Returns the stack that a target belongs to, if there is exactly one.
    #[must_use]
    pub fn stack_of_target<'a>(&'a self, target: &'a Target) -> Option<&'a StackName> {
        match target {
            Target::Stack(stack) | Target::StackSettings(stack) => Some(stack),
            Target::Task(id) => Some(&self.task_with_id(id)?.service.stack),
            Target::Volume(name) => Some(self.owner_of_volume(self.volumes.get(name)?)),
            Target::Network(name) => Some(&self.networks.get(name)?.stack),
            Target::File(key) => self.stack_in_name(key.split_once('/')?.1, &['_']),
            Target::Image(name) => self.stack_in_name(name, &['-', '_']),
            Target::Source(name) => self.stack_of_preview(name),
            Target::Preview(name) => self.is_preview_source(&name.0).then_some(name),
            Target::Any | Target::Cluster => None,
        }
    }

    fn is_preview_source(&self, name: &str) -> bool {
        self.sources
            .get(name)
            .is_some_and(|source| source.preview.is_some())
    }

    pub(super) fn stack_of_preview(&self, name: &str) -> Option<&StackName> {
        let source = self
            .sources
            .get(name)
            .filter(|source| source.preview.is_some());
        source?.stacks.keys().next()
    }

    /// Accepts only the usual spelling of an id, so that a node cannot take the text for another container.
    #[must_use]
    pub fn task_with_id(&self, text: &str) -> Option<&crate::Task> {
        let id = text.parse::<TaskId>().ok()?;
        self.tasks.get(&id).filter(|_| id.to_string() == text)
    }

    /// Checks that a caller has a role on a target.
    ///
    /// # Errors
    /// The caller lacks the role, or the target does not exist.
    pub fn authorize(&self, caller: &Caller, role: Role, target: &Target) -> Result<(), Refusal> {
        let Some(user) = caller.limited().filter(|_| role != Role::Admin) else {
            return caller.require(role, None);
        };
        let owner = self.stack_of_target(target);
        let on_owner = |object: String| match owner {
            Some(owner) => caller.require_on_owner(role, owner, &object),
            None => caller
                .require(role, None)
                .and(Err(Refusal::NotFound { object })),
        };
        // A user must not remove or replace what only an admin could deploy again.
        let check_deployable = |()| match owner.filter(|_| role == Role::Deploy) {
            Some(stack) => self.check_deployable(caller, user, stack),
            None => Ok(()),
        };
        match target {
            Target::Any | Target::Image(_) => caller.require(role, None),
            Target::Cluster => caller.require(Role::Admin, None),
            // Most commands also read these. Users see the standalone stack as empty, and the proxy's stack has no secrets.
            Target::Stack(stack)
                if role == Role::Read && (stack.is_standalone() || stack.is_proxy()) =>
            {
                caller.require(role, None)
            }
            Target::Stack(stack) => caller.require(role, Some(stack)).and_then(check_deployable),
            Target::StackSettings(stack) => caller.require(role, Some(stack)),
            Target::Task(id) => {
                on_owner(format!("container `{}`", id.escape_debug()))?;
                let entered = owner.filter(|_| role == Role::Deploy);
                entered.map_or(Ok(()), |stack| self.check_stack_unprivileged(caller, stack))
            }
            Target::Volume(name) => on_owner(format!("volume `{name}`")).and_then(check_deployable),
            Target::Network(name) => {
                on_owner(format!("network `{name}`")).and_then(check_deployable)
            }
            Target::File(key) => self.check_file_change(caller, user, key),
            Target::Preview(_) if owner.is_none() => caller.require(Role::Admin, None),
            Target::Preview(stack) => caller.require(role, Some(stack)),
            Target::Source(name) if self.is_preview_source(name) => {
                caller.require(role, Some(&StackName(name.clone())))
            }
            Target::Source(name) => {
                let source = self.sources.get(name);
                let stacks = Vec::from_iter(source.iter().flat_map(|source| source.stacks.keys()));
                match !stacks.is_empty() && stacks.iter().all(|stack| caller.can(role, Some(stack)))
                {
                    true => Ok(()),
                    false => Err(caller.lacks_on(role, "every stack of the source")),
                }
            }
        }
    }
}
