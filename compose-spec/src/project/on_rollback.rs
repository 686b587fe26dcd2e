//! `x-on-rollback`, which says whether a rollback repeats the one-time work of a service.

use schemars::JsonSchema;
use serde::Deserialize;

use super::fields::keyword;
use super::place::Place;
use super::{RuleError, Service};

pub(crate) const ON_ROLLBACK: &str = "x-on-rollback";

/// What a rollback does with a run-once service that others wait for, or with `pre_start` steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum OnRollback {
    Run,
    Skip,
}

impl Service {
    /// Parses `x-on-rollback`.
    ///
    /// # Errors
    /// The value is neither `run` nor `skip`.
    pub fn on_rollback(&self) -> Result<Option<OnRollback>, RuleError> {
        let rule = Place::of(&[ON_ROLLBACK], self.extensions.0.get(ON_ROLLBACK));
        rule.optional("`run` or `skip`", keyword)
    }
}
