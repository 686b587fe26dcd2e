//! `orc trust`: changes the keys for a prefix of image names.

use crate::apply::{Step, conflict};
use crate::limits::{KEY_BYTES, SIGNED_IMAGES, TRUSTED_KEYS};
use crate::{Event, Refusal, TrustAction};

impl Step<'_> {
    pub(crate) fn change_trust(
        &mut self,
        prefix: String,
        action: TrustAction,
    ) -> Result<(), Refusal> {
        let mut trust = self.state.trust.get(&prefix).cloned().unwrap_or_default();
        let missing = |what: &str| Refusal::NotFound {
            object: format!("{what} for `{prefix}`"),
        };
        match action {
            TrustAction::Add(key) if trust.keys.contains_key(&key) => {}
            TrustAction::Add(key) => {
                let count: usize = self.state.trust.values().map(|own| own.keys.len()).sum();
                if count >= TRUSTED_KEYS || key.len().max(prefix.len()) > KEY_BYTES {
                    return Err(conflict(format!(
                        "the limits are {TRUSTED_KEYS} keys of {KEY_BYTES} bytes"
                    )));
                }
                trust.keys.insert(key, Vec::new());
            }
            TrustAction::Remove(None) if trust.keys.is_empty() => return Err(missing("a key")),
            TrustAction::Remove(None) => trust.keys.clear(),
            TrustAction::Remove(Some(key)) => {
                _ = trust.keys.remove(&key).ok_or_else(|| missing("this key"))?
            }
            TrustAction::Signed { key, image } => {
                let images = trust
                    .keys
                    .get_mut(&key)
                    .ok_or_else(|| missing("this key"))?;
                images.retain(|known| *known != image);
                images.push(image);
                images.drain(..images.len().saturating_sub(SIGNED_IMAGES));
            }
        }
        if self.state.trust.get(&prefix) == Some(&trust) {
            return Ok(());
        }
        self.events.insert(Event::Files);
        if trust.keys.is_empty() || !self.state.trust.contains_key(&prefix) {
            // Each agent gets the prefixes.
            let state = &mut *self.state;
            state.touched.nodes.extend(state.nodes.keys());
        }
        match trust.keys.is_empty() {
            true => self.state.trust.remove(&prefix),
            false => self.state.trust.insert(prefix, trust),
        };
        Ok(())
    }
}
