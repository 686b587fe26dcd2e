//! `x-workload`, which says whether a service is expected to exit.

use schemars::JsonSchema;
use serde::Deserialize;

use super::fields::keyword;
use super::place::Place;
use super::{RuleError, Service};

pub(crate) const WORKLOAD: &str = "x-workload";

/// The kind of program that a service runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Workload {
    Server,
    Periodic,
    Once,
}

impl Service {
    /// Parses `x-workload`.
    ///
    /// # Errors
    /// The value is not one of the three kinds.
    pub fn workload(&self) -> Result<Option<Workload>, RuleError> {
        let rule = Place::of(&[WORKLOAD], self.extensions.0.get(WORKLOAD));
        rule.optional("`server`, `periodic` or `once`", keyword)
    }
}
