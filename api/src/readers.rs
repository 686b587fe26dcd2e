//! The access of read-only SSH keys. [`crate::access`] has the rules.

use crate::Router;
use crate::access::{Entrance, Guard};

/// Returns a router that allows only the calls of the role `read`, and removes secret values from their answers.
///
/// It is part of the released interface. The engine itself uses [`Guard::protect`].
#[must_use]
pub fn only_reading(router: Router) -> Router {
    Guard::default().protect(router, Entrance::ReadOnlyKey)
}
