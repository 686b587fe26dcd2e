//! The expectation of an [`AssignedVolume`], as a label among the user's.

use crate::{AssignedVolume, ExpectedVolume, Volume};

const LABEL: &str = "orc.volume-id";
const NEW: &str = "";
const EXISTING: &str = "*";

impl From<AssignedVolume> for Volume {
    fn from(
        AssignedVolume {
            mut volume,
            expected,
        }: AssignedVolume,
    ) -> Self {
        let value = expected.map(|expected| match expected {
            ExpectedVolume::New => NEW.to_owned(),
            ExpectedVolume::Existing => EXISTING.to_owned(),
            ExpectedVolume::Exactly { id } => id,
        });
        let labels = &mut volume.spec.compose.labels;
        match value {
            Some(value) => labels.insert(LABEL.to_owned(), value),
            // A user's label with this name must not pass for an expectation.
            None => labels.remove(LABEL),
        };
        volume
    }
}

impl From<Volume> for AssignedVolume {
    fn from(mut volume: Volume) -> Self {
        let value = volume.spec.compose.labels.remove(LABEL);
        let expected = value.map(|id| match id.as_str() {
            NEW => ExpectedVolume::New,
            EXISTING => ExpectedVolume::Existing,
            _ => ExpectedVolume::Exactly { id },
        });
        Self { volume, expected }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_label_becomes_the_expectation_and_only_that_is_written() {
        let id = "4f2a".to_owned();
        for (label, expected) in [
            ("", ExpectedVolume::New),
            ("*", ExpectedVolume::Existing),
            ("4f2a", ExpectedVolume::Exactly { id }),
        ] {
            let spec =
                json!({"name": "shop_data", "compose": {"labels": {"orc.volume-id": label}}});
            let sent = json!({"spec": spec, "stack": "shop", "removing": false, "version": 1});
            let volume: Volume = serde_json::from_value(sent.clone()).unwrap();
            let assigned: AssignedVolume = serde_json::from_value(sent).unwrap();
            assert_eq!(assigned.expected, Some(expected));
            assert!(assigned.spec.compose.labels.is_empty());
            assert_eq!(json!(assigned), json!(volume));

            let of_user = json!(AssignedVolume {
                volume,
                expected: None
            });
            let assigned: AssignedVolume = serde_json::from_value(of_user).unwrap();
            assert_eq!(assigned.expected, None);
        }
    }
}
