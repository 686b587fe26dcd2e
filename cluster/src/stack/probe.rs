//! The health check settings of a service that only orc has, with errors as text.

use compose_spec::{OnUnhealthy, Probe};

use crate::ServiceSpec;

impl ServiceSpec {
    /// Parses `x-probe`.
    ///
    /// # Errors
    /// The value is invalid; the error says why.
    pub fn probe(&self) -> Result<Option<Probe>, String> {
        self.compose.probe().map_err(|error| error.to_string())
    }

    /// Parses `x-on-unhealthy`.
    ///
    /// # Errors
    /// The value is neither `restart` nor `none`.
    pub fn on_unhealthy(&self) -> Result<OnUnhealthy, String> {
        (self.compose.on_unhealthy()).map_err(|error| error.to_string())
    }
}
