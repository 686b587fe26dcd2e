//! The [`Marks`] of a spec, as `x-` attributes beside the user's own.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Value, json};

use crate::{HostAccess, Marks, ServiceSpec};

const CONFINEMENT: &str = "x-no-host-access";
/// `true`, or the name of the job in the container of a run.
const JOBS: &str = "x-has-jobs";
const RESTORE_RULE: &str = "x-orc-restore";
pub(crate) const ROUTE_SECRETS: &str = "x-route-secrets";
const PREVIEW: &str = "x-orc-preview";
const UNDERSCORE_NAMES: &str = "x-underscore-names";
const ALL: [&str; 6] = [
    CONFINEMENT,
    JOBS,
    RESTORE_RULE,
    ROUTE_SECRETS,
    PREVIEW,
    UNDERSCORE_NAMES,
];

type Extensions = BTreeMap<String, Value>;

/// Removes the attributes of a Compose file that would be read as marks.
pub(crate) fn remove_from(service: &mut compose_spec::Service) {
    service
        .extensions
        .0
        .retain(|key, _| !ALL.contains(&key.as_str()));
}

/// Returns the attributes that the stored summary of a revision compares.
pub(crate) fn compared_attributes(spec: &ServiceSpec) -> compose_spec::Service {
    let mut service = spec.compose.clone();
    write(&spec.marks, &mut service.extensions.0);
    for ignored in [CONFINEMENT, JOBS, UNDERSCORE_NAMES] {
        service.extensions.0.remove(ignored);
    }
    service
}

fn attributes(marks: &Marks) -> impl Iterator<Item = (&'static str, Value)> {
    let flag = |is_set: bool| is_set.then_some(Value::Bool(true));
    let is_kept_from_host = |confinement| json!(confinement == HostAccess::Denied);
    let job = marks.run_of_job.as_deref().map(Value::from);
    let all = [
        (CONFINEMENT, marks.confinement.map(is_kept_from_host)),
        (JOBS, job.or(flag(marks.has_jobs))),
        (RESTORE_RULE, marks.restore_rule.clone()),
        (
            ROUTE_SECRETS,
            marks.route_secrets.as_ref().map(|secrets| json!(secrets)),
        ),
        (PREVIEW, flag(marks.is_preview)),
        (UNDERSCORE_NAMES, flag(marks.has_underscore_names)),
    ];
    all.into_iter()
        .filter_map(|(key, value)| Some((key, value?)))
}

fn write(marks: &Marks, extensions: &mut Extensions) {
    for (key, value) in attributes(marks) {
        // A Compose file can set any value here, and must not lift the confinement with it.
        if key == CONFINEMENT || !extensions.contains_key(key) {
            extensions.insert(key.to_owned(), value);
        }
    }
}

/// Moves the marks out of the attributes. A value that orc would not have written stays, so that it is written again.
fn take(extensions: &mut Extensions) -> Marks {
    let confinement = extensions.get(CONFINEMENT).and_then(Value::as_bool);
    let secrets = extensions.get(ROUTE_SECRETS).and_then(Value::as_object);
    let digest =
        |(name, value): (&String, &Value)| Some((name.clone(), value.as_str()?.to_owned()));
    let marks = Marks {
        confinement: confinement.map(|is_kept_from_host| HostAccess::new(!is_kept_from_host)),
        has_jobs: extensions.contains_key(JOBS),
        run_of_job: extensions
            .get(JOBS)
            .and_then(Value::as_str)
            .map(str::to_owned),
        restore_rule: extensions.get(RESTORE_RULE).cloned(),
        route_secrets: secrets.map(|secrets| secrets.iter().filter_map(digest).collect()),
        is_preview: extensions.contains_key(PREVIEW),
        has_underscore_names: extensions.contains_key(UNDERSCORE_NAMES),
    };
    for (key, value) in attributes(&marks) {
        if extensions.get(key) == Some(&value) {
            extensions.remove(key);
        }
    }
    marks
}

impl ServiceSpec {
    /// Sets [`Marks::is_preview`], in place of any value that an earlier Compose file gave the attribute.
    pub(crate) fn mark_as_preview(&mut self) {
        self.compose.extensions.0.remove(PREVIEW);
        self.marks.is_preview = true;
    }
}

impl Serialize for ServiceSpec {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if crate::is_default(&self.marks) {
            return Self::serialize(self, serializer);
        }
        let mut packed = self.clone();
        write(&self.marks, &mut packed.compose.extensions.0);
        Self::serialize(&packed, serializer)
    }
}

impl<'de> Deserialize<'de> for ServiceSpec {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut spec = Self::deserialize(deserializer)?;
        spec.marks = take(&mut spec.compose.extensions.0);
        Ok(spec)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{FileDigests, StackSpec};

    fn stored(attributes: &Value) -> Value {
        let mut spec = json!(ServiceSpec::default());
        for (key, value) in attributes.as_object().unwrap() {
            spec["compose"][key] = value.clone();
        }
        spec
    }

    fn all_marks() -> Value {
        json!({
            "x-no-host-access": true, "x-has-jobs": "report", "x-orc-restore": {"to": "vault"},
            "x-route-secrets": {"users": "abc"}, "x-orc-preview": true, "x-underscore-names": true,
            "x-team": "shop",
        })
    }

    #[test]
    fn stored_marks_become_fields() {
        let spec: ServiceSpec = serde_json::from_value(stored(&all_marks())).unwrap();
        let expected = Marks {
            confinement: Some(HostAccess::Denied),
            has_jobs: true,
            run_of_job: Some("report".to_owned()),
            restore_rule: Some(json!({"to": "vault"})),
            route_secrets: Some([("users".to_owned(), "abc".to_owned())].into()),
            is_preview: true,
            has_underscore_names: true,
        };
        assert_eq!(spec.marks, expected);
        assert_eq!(Vec::from_iter(spec.compose.extensions.0.keys()), ["x-team"]);
        assert_eq!(json!(spec), stored(&all_marks()));
    }

    #[test]
    fn any_stored_value_is_written_as_it_was_read() {
        let values = json!([true, false, null, 7, "text", [], {}, {"a": "b", "c": 1}]);
        for key in ALL {
            for value in values.as_array().unwrap() {
                let stored = stored(&json!({key: value}));
                let spec: ServiceSpec = serde_json::from_value(stored.clone()).unwrap();
                assert_eq!(json!(spec), stored);
            }
        }
    }

    #[test]
    fn a_compose_file_cannot_set_marks() {
        let mut service = all_marks();
        service["image"] = "app".into();
        let project = json!({"name": "shop", "services": {"web": service}});
        let project = serde_json::from_value(project).unwrap();
        let stack = StackSpec::from_project(&project, &FileDigests::default()).unwrap();
        let sent: ServiceSpec = serde_json::from_value(json!(stack.services["web"])).unwrap();
        assert_eq!(sent.marks, Marks::default());
        assert!(sent.compose.extensions.0.contains_key("x-team"));
    }
}
