//! `--compatibility`: names containers with underscores, as Compose V1 did.

use std::sync::Arc;

use compose_spec::Loaded;

use super::stack_request::StackRequest;

impl StackRequest {
    /// Names new containers with underscores if the project's variables enable `COMPOSE_COMPATIBILITY`.
    pub fn apply_compatibility(&mut self, loaded: &Loaded) {
        let value = loaded.environment.get("COMPOSE_COMPATIBILITY");
        let value = value.map(|value| value.trim().to_ascii_lowercase());
        if matches!(
            value.as_deref(),
            Some("1" | "t" | "true" | "y" | "yes" | "on")
        ) {
            for spec in self.put.spec.services.values_mut() {
                Arc::make_mut(spec).marks.has_underscore_names = true;
            }
        }
    }
}
