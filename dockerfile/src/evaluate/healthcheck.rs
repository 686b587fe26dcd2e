//! `HEALTHCHECK`.

use super::State;
use crate::config::Healthcheck;
use crate::diagnostic::Diagnostic;
use crate::instruction::{Flag, Form, HealthcheckArguments, flag};

impl State<'_> {
    pub(super) fn healthcheck(
        &mut self,
        check: Option<&HealthcheckArguments>,
    ) -> Result<Healthcheck, Diagnostic> {
        let Some(check) = check else {
            return Ok(Healthcheck {
                test: vec!["NONE".to_owned()],
                ..Healthcheck::default()
            });
        };
        let mut test = match &check.command {
            Form::Exec(words) => words.clone(),
            Form::Shell(text) => vec![text.clone()],
        };
        test.insert(
            0,
            if matches!(check.command, Form::Exec(_)) {
                "CMD"
            } else {
                "CMD-SHELL"
            }
            .to_owned(),
        );
        let time = |name| flag(&check.flags, name).map_or(Ok(0), duration);
        let retries = flag(&check.flags, "retries").map_or(Ok(0), |flag| {
            let number = flag.value.as_deref().and_then(|value| value.parse().ok());
            number.ok_or_else(|| Diagnostic::error(flag.location, "`--retries` needs a number"))
        });
        Ok(Healthcheck {
            test,
            interval: time("interval")?,
            timeout: time("timeout")?,
            start_period: time("start-period")?,
            start_interval: time("start-interval")?,
            retries: retries?,
        })
    }
}

/// Reads Go's durations, such as `1m30s`, as nanoseconds.
fn duration(flag: &Flag) -> Result<u64, Diagnostic> {
    let text = flag.value.as_deref().unwrap_or_default();
    let nanos = units::parse_duration(text).ok();
    nanos
        .and_then(|nanos| nanos.try_into().ok())
        .ok_or_else(|| {
            Diagnostic::error(flag.location, format!("`{text}` is not a duration"))
                .hint("for example `30s` or `1m30s`")
        })
}
