//! The leader's judgement of a cluster's risks.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ServiceKey;

/// The problems with disks and images, the cost of losing each node, and the ways on after such a loss.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Outlook {
    /// The problems, each with its remedy.
    pub problems: Vec<String>,
    /// The effects of each node's loss, by its name: `` `shop/db` waits for its volume``. A node without any is left out.
    pub losses: BTreeMap<String, Vec<String>>,
    /// The choices for each service whose data is on a lost node, with their commands.
    pub ways: BTreeMap<ServiceKey, Vec<String>>,
}
