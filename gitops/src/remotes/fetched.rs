//! What the checks have found, for deciding which jobs are due.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::{Commit, Source, SourceAction, SourceSettings, Timestamp};

use super::followed::is_checked_alike;
use super::refs::Branches;

/// The results of the last successful checks of all sources.
#[derive(Default)]
pub struct Fetched(pub(super) BTreeMap<String, Results>);

pub(crate) struct Results {
    /// The options that the source was checked with.
    pub(super) settings: Arc<SourceSettings>,
    /// The newest commit, and the number of its submodules that were fetched.
    pub(crate) newest: Option<(Commit, usize)>,
    pub(super) branches: Option<Arc<Branches>>,
    /// When the listing of those branches began.
    pub(super) listed_at: Timestamp,
}

impl Results {
    /// Returns the action that records the branches, unless the state needs none.
    pub(crate) fn to_record(&self, source: &Source) -> Option<SourceAction> {
        source.branch_update(self.branches.as_ref()?, self.listed_at)
    }
}

impl Fetched {
    pub(crate) fn of(&self, name: &str, settings: &SourceSettings) -> Option<&Results> {
        (self.0.get(name)).filter(|results| is_checked_alike(&results.settings, settings))
    }
}
