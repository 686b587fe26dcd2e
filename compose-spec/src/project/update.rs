//! orc's own attribute `x-update`, which looks for newer images on a schedule.

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;

use super::fields::{Keyword, Period, fields, keyword};
use super::jobs::duration;
use super::place::Place;
use super::{JOBS, Project, RuleError, Schedule, Service};
use crate::diagnostic::suggest::nearest;

pub(crate) const UPDATE: &str = "x-update";
/// A top-level `x-update` without any of these keys only defines an anchor, typically for `update_config`.
const OWN_KEYS: [&str; 3] = ["schedule", "action", "min_age"];

fields! {
    pub(super) struct UpdateFields {
        /// When to ask the registry for newer images, in cron syntax, such as `"0 4 * * *"` or `"@daily"`. Required.
        #[schemars(with = "String")]
        schedule,
        /// The time zone of the schedule, such as `Europe/Berlin`. Defaults to UTC.
        #[schemars(with = "String")]
        timezone,
        /// What to do with a newer image: `notify` (default) reports it, and `apply` deploys it and rolls back if that fails.
        #[schemars(with = "Keyword<ActionKeyword>")]
        action,
        /// How long a tag must have pointed to a newer image before orc deploys that, such as `2d`. By default, orc does not wait.
        #[schemars(with = "Period")]
        min_age,
        /// The time in which the updated services must become healthy. Defaults to the `timeout` of a Git-managed stack, or else to `5m`.
        #[schemars(with = "Period")]
        timeout,
    }
}

#[derive(PartialEq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum ActionKeyword {
    Notify,
    Apply,
}

/// The value of `x-update`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpdateRule {
    /// The times of the checks.
    pub schedule: Schedule,
    /// Whether a newer image is deployed, and not only reported.
    pub applies: bool,
    /// How long an image must have been known before that.
    pub min_age_ms: u64,
    /// The time limit of the rollout, if the file sets one.
    pub timeout_ms: Option<u64>,
}

fn rule(value: Option<&Value>) -> Result<Option<UpdateRule>, RuleError> {
    let rule = Place::of(&[UPDATE], value);
    if matches!(rule.flag(), Ok(false)) {
        return Ok(None);
    }
    let fields = UpdateFields::of(&rule)?;
    let missing = || "is missing; `\"0 4 * * *\"` means each day at 4:00".to_owned();
    let schedule = Schedule::read(&fields.schedule, &fields.timezone)?;
    let action = fields.action.optional("`notify` or `apply`", keyword)?;
    let is_zero = |text: &str| (units::parse_duration(text) == Ok(0)).then_some(());
    Ok(Some(UpdateRule {
        schedule: schedule.ok_or_else(|| fields.schedule.error(missing()))?,
        applies: action == Some(ActionKeyword::Apply),
        min_age_ms: match fields.min_age.read("", is_zero) {
            Ok(()) => 0,
            Err(_) => duration(&fields.min_age, 0, "365d")?,
        },
        timeout_ms: match fields.timeout.value {
            Some(_) => Some(duration(&fields.timeout, 0, "6h")?),
            None => None,
        },
    }))
}

impl Service {
    /// Parses `x-update`.
    ///
    /// # Errors
    /// A value is invalid.
    pub fn update_rule(&self) -> Result<Option<UpdateRule>, RuleError> {
        let rule = rule(self.extensions.0.get(UPDATE))?;
        let jobs = Place::of(&[JOBS], self.extensions.0.get(JOBS));
        let namesake = jobs.key("update");
        match rule.is_some() && namesake.value.is_some() {
            true => Err(namesake.error("has the name of the job of `x-update`".to_owned())),
            false => Ok(rule),
        }
    }
}

impl Project {
    /// Returns whether a top-level `x-update` that does not count was probably meant to.
    pub(crate) fn has_mistyped_update_rule(&self) -> bool {
        match self.extensions.0.get(UPDATE) {
            Some(Value::Bool(true) | Value::String(_)) => true,
            Some(Value::Object(keys)) => {
                !OWN_KEYS.iter().any(|key| keys.contains_key(*key))
                    && keys.keys().any(|key| nearest(key, OWN_KEYS).is_some())
            }
            _ => false,
        }
    }

    /// Gives each service the keys of the top-level `x-update` that it does not set.
    ///
    /// # Errors
    /// That value is invalid.
    pub(crate) fn share_update_rule(&mut self) -> Result<(), RuleError> {
        let value = self.extensions.0.get(UPDATE);
        let Some(shared) = value.and_then(Value::as_object) else {
            return Ok(());
        };
        if !OWN_KEYS.iter().any(|key| shared.contains_key(*key)) {
            return Ok(());
        }
        rule(value)?;
        for service in self.services.values_mut() {
            let entry = service.extensions.0.entry(UPDATE.to_owned());
            if let Value::Object(keys) = entry.or_insert_with(|| shared.clone().into()) {
                for (key, value) in shared {
                    keys.entry(key).or_insert_with(|| value.clone());
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Describes the rule of a service in a project with a top-level value.
    fn describe(top: &str, service: &str) -> String {
        let text = format!("{{name: shop, services: {{web: {{{service}}}}}, {top}}}");
        let value: Value = serde_yaml::from_str(&text).unwrap();
        let mut project: Project = serde_json::from_value(value).unwrap();
        let shared = project.share_update_rule();
        match shared.and_then(|()| project.services["web"].update_rule()) {
            Ok(None) => "none".to_owned(),
            Ok(Some(rule)) => {
                let pattern = rule.schedule.pattern;
                format!("{pattern} {} {}", rule.applies, rule.min_age_ms)
            }
            Err(error) => error.path.join("."),
        }
    }

    #[test]
    fn a_typo_is_told_from_an_anchor() {
        for (value, is_typo) in [
            ("{shedule: '@daily'}", true),
            ("'@daily'", true),
            ("{schedule: '@daily'}", false),
            ("{order: start-first, failure_action: rollback}", false),
        ] {
            let text = format!("{{name: shop, services: {{}}, x-update: {value}}}");
            let value: Value = serde_yaml::from_str(&text).unwrap();
            let project: Project = serde_json::from_value(value).unwrap();
            assert_eq!(project.has_mistyped_update_rule(), is_typo, "{text}");
        }
    }

    #[test]
    fn a_service_inherits_the_keys_that_it_does_not_set() {
        let daily = "x-update: {schedule: '@daily', min_age: 1s}";
        for (top, service, expected) in [
            ("", "", "none"),
            ("", daily, "@daily false 1000"),
            (daily, "", "@daily false 1000"),
            (daily, "x-update: {action: apply}", "@daily true 1000"),
            (daily, "x-update: {min_age: 0s}", "@daily false 0"),
            (daily, "x-update: false", "none"),
            ("x-update: {order: start-first}", "", "none"),
            ("", "x-jobs: {update: {}}", "none"),
            (daily, "x-jobs: {update: {}}", "x-jobs.update"),
            ("x-update: {action: apply}", "", "x-update.schedule"),
            (daily, "x-update: {action: deploy}", "x-update.action"),
            (daily, "x-update: {min_age: 2}", "x-update.min_age"),
            (daily, "x-update: {minage: 2d}", "x-update.minage"),
            ("", "x-update: true", "x-update"),
        ] {
            assert_eq!(describe(top, service), expected, "{top} {service}");
        }
    }
}
