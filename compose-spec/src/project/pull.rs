//! When to pull the image of a service, from `pull_policy` and `pull_refresh_after`.

use super::{Duration, Service};

/// When the registry is contacted for a service's image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PullPolicy {
    /// If the image does not exist: `missing`, `if_not_present`, or no policy.
    Missing,
    /// Each time a container is created.
    Always,
    /// Never.
    Never,
    /// If the last contact is older than this: `daily`, `weekly`, `every_<duration>`, `refresh` with
    /// `pull_refresh_after`.
    OlderThan(Duration),
}

impl Service {
    /// Returns when the registry is contacted for the image. `pull_refresh_after` without a policy means `refresh`.
    ///
    /// # Errors
    /// The policy is `refresh` without an age, or the age is invalid.
    pub fn effective_pull_policy(&self) -> Result<PullPolicy, String> {
        let days = |count: i64| Ok(PullPolicy::OlderThan(Duration::from_secs(count * 86_400)));
        let older = |text: &str| match units::parse_duration(text) {
            Ok(nanos) if nanos > 0 => Ok(PullPolicy::OlderThan(Duration::from_nanos(nanos))),
            _ => Err(format!("`{text}` is not a valid pull interval")),
        };
        match (
            self.pull_policy.as_deref(),
            self.pull_refresh_after.as_deref(),
        ) {
            (Some("always"), _) => Ok(PullPolicy::Always),
            (Some("never"), _) => Ok(PullPolicy::Never),
            (Some("daily"), _) => days(1),
            (Some("weekly"), _) => days(7),
            (None | Some("refresh"), Some(after)) => older(after),
            (Some("refresh"), None) => {
                Err("`pull_policy: refresh` needs `pull_refresh_after`".to_owned())
            }
            (Some(policy), _) => policy
                .strip_prefix("every_")
                .map_or(Ok(PullPolicy::Missing), older),
            (None, None) => Ok(PullPolicy::Missing),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policy_and_age_say_together_when_an_image_is_pulled() {
        let check = |policy: &str, after: &str, expect: Result<PullPolicy, &str>| {
            let text = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
            let (pull_policy, pull_refresh_after) = (text(policy), text(after));
            let service = Service {
                pull_policy,
                pull_refresh_after,
                ..Service::default()
            };
            assert_eq!(
                service.effective_pull_policy(),
                expect.map_err(str::to_owned),
                "{policy} {after}"
            );
        };
        let seconds = |count| Ok(PullPolicy::OlderThan(Duration::from_secs(count)));
        check("", "", Ok(PullPolicy::Missing));
        check("if_not_present", "", Ok(PullPolicy::Missing));
        check("always", "1d", Ok(PullPolicy::Always));
        check("never", "", Ok(PullPolicy::Never));
        check("daily", "", seconds(86_400));
        check("weekly", "", seconds(604_800));
        check("every_1h30m", "", seconds(5_400));
        check("refresh", "2d", seconds(172_800));
        check("", "2d", seconds(172_800));
        check(
            "refresh",
            "",
            Err("`pull_policy: refresh` needs `pull_refresh_after`"),
        );
        check("every_0s", "", Err("`0s` is not a valid pull interval"));
    }
}
