//! The permissions and the confinement of a stack. People have only roles.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::Caller;
use crate::source::permit::Kind;
use crate::{Permit, StackName, State, Timestamp};

/// Whether the containers of a stack are confined.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Confinement {
    /// The stack has not been handed over to a user.
    #[default]
    Off,
    /// Users can deploy the stack.
    On,
    /// A restricted source or a preview has deployed the stack.
    OfSource,
    /// An admin has ended the confinement. A new role, or new code from a user or a restricted source, starts it again.
    Lifted,
}

/// What a stack may use. The record outlives the stack, because images and data do, too.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StackRights {
    pub(crate) confinement: Confinement,
    /// The permissions that an admin has granted to the stack.
    pub(crate) granted: BTreeSet<Permit>,
    /// The permissions that the stack has kept from its deployments, and the names of its images.
    pub(crate) kept: BTreeSet<Permit>,
    /// For each private image name, when the stack last pulled the image that it stands for.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) pulled_at: BTreeMap<String, Timestamp>,
}

impl StackRights {
    pub(crate) fn is_confined(&self) -> bool {
        matches!(self.confinement, Confinement::On | Confinement::OfSource)
    }

    pub(crate) fn permits(&self) -> impl Iterator<Item = &Permit> {
        self.granted.union(&self.kept)
    }

    pub(crate) fn has(&self, wanted: &Permit) -> bool {
        // Subdomains of a host name that the stack has used may belong to other stacks.
        let kept = self
            .kept
            .iter()
            .filter(|permit| permit.kind != Kind::Domain || *permit == wanted);
        self.granted
            .iter()
            .chain(kept)
            .any(|permit| permit.covers(wanted))
    }

    /// Adds the permissions that the stack does not have yet.
    pub(crate) fn keep(&mut self, permits: impl IntoIterator<Item = Permit>) {
        for permit in permits {
            if !self.has(&permit) {
                self.kept.insert(permit);
            }
        }
    }
}

/// A change of the rights of one stack.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StackChange {
    /// Adds permissions.
    Grant(BTreeSet<Permit>),
    /// Removes permissions.
    Revoke(BTreeSet<Permit>),
    /// Ends the confinement.
    Unconfine,
    /// Records the names of the images that the stack builds. Only the engine requests this.
    ReserveImages(BTreeSet<Permit>),
    /// Records a pull of the images that these private names stand for. Only the engine requests this.
    RecordPulls(BTreeSet<String>),
    /// Confines the stack before a user's code enters it. Only the engine requests this.
    Admit {
        /// The permissions that the user gives to the stack.
        permits: BTreeSet<Permit>,
        /// The services whose unconfined containers the code could otherwise enter.
        recreated: BTreeSet<String>,
    },
}

/// The rights of a stack, as `orc access` shows them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RightsView {
    /// Whether new containers are confined.
    pub is_confined: bool,
    /// Everything that the stack may use.
    pub permits: BTreeSet<Permit>,
    /// The number of containers that are older than the confinement.
    pub unconfined_containers: usize,
    /// The reason why users cannot deploy the stack, with a hint.
    pub obstacle: Option<(String, String)>,
}

impl RightsView {
    /// Returns whether new containers must not connect to their host.
    #[must_use]
    pub fn is_kept_from_host(&self) -> bool {
        self.is_confined && !self.permits.contains(&Permit::host())
    }
}

impl State {
    pub(crate) fn rights_of(&self, stack: &StackName) -> &StackRights {
        static NONE: StackRights = StackRights {
            confinement: Confinement::Off,
            granted: BTreeSet::new(),
            kept: BTreeSet::new(),
            pulled_at: BTreeMap::new(),
        };
        self.rights.get(stack).unwrap_or(&NONE)
    }

    /// Returns whether the new containers of a stack are confined.
    #[must_use]
    pub fn is_confined(&self, stack: &StackName) -> bool {
        self.rights_of(&stack.original()).is_confined()
    }

    /// Returns whether any stack is confined.
    #[must_use]
    pub fn has_confined_stacks(&self) -> bool {
        self.rights.values().any(StackRights::is_confined)
    }

    /// Returns the users who can deploy a stack without being admins.
    pub(crate) fn deployers_of<'a>(
        &'a self,
        stack: &'a StackName,
    ) -> impl Iterator<Item = &'a String> {
        let users = self.limited_users();
        users.filter_map(move |(name, user)| user.deploys(stack).then_some(name))
    }

    pub(crate) fn limited_users(&self) -> impl Iterator<Item = (&String, &super::User)> {
        let users = self.users.iter();
        users.filter(|(_, user)| user.highest_role() != Some(super::Role::Admin))
    }

    /// Returns the rights of the stacks that have some, or that a user can deploy.
    #[must_use]
    pub fn rights_for(&self, caller: &Caller) -> BTreeMap<&StackName, RightsView> {
        let existing = self.stacks.keys();
        let shared = existing.filter(|stack| self.deployers_of(stack).next().is_some());
        let stacks = shared.chain(self.rights.keys());
        let visible = stacks.filter(|stack| caller.sees(stack));
        visible
            .map(|stack| (stack, self.rights_view(stack)))
            .collect()
    }

    fn rights_view(&self, stack: &StackName) -> RightsView {
        let rights = self.rights_of(stack);
        let services = self.stacks.get(stack).into_iter();
        let services = services.flat_map(|stack| stack.services.keys());
        let tasks = services.flat_map(|name| self.tasks_of(&crate::ServiceKey::new(stack, name)));
        let unconfined = tasks.filter(|task| task.is_wanted() && !task.spec.is_confined());
        let obstacle = self.handover(stack, &BTreeSet::new()).err();
        RightsView {
            is_confined: rights.is_confined(),
            permits: rights.permits().cloned().collect(),
            unconfined_containers: unconfined.count(),
            obstacle: obstacle.map(|privilege| (privilege.to_string(), privilege.hint())),
        }
    }
}
