//! Checks services against a list of common rules for the safety of containers.

mod rules;
#[cfg(test)]
mod tests;

use cluster::access::Role;
use cluster::view::StackView;
use compose_spec::{Loaded, Network, Service, Volume};
use serde::Serialize;

use crate::failure::{Failure, Outcome};

pub use rules::NOT_CHECKED;
use rules::{RULES, Subject};

/// A label in `deploy.labels` that begins so accepts the findings of a rule. Its value is the reason.
pub const ACCEPT: &str = "orc.accept.";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Risk {
    Low,
    Medium,
    High,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Finding {
    pub rule: &'static str,
    pub risk: Risk,
    pub service: String,
    /// The keys that lead to the attribute in the service, joined by dots.
    pub attribute: String,
    /// Only known for files.
    pub file: Option<String>,
    pub line: Option<u32>,
    /// The danger.
    pub message: &'static str,
    /// The text for the service in its Compose file.
    pub fix: &'static str,
    /// The reason why the finding is accepted.
    pub accepted: Option<String>,
}

/// Returns the findings for a project, the highest risk first.
pub fn of_files(loaded: &Loaded) -> Outcome<Vec<Finding>> {
    let project = crate::project::project(loaded)?;
    let mut findings = Vec::new();
    for (name, service) in project
        .services
        .iter()
        .filter(|(_, service)| service.provider.is_none())
    {
        let place = |path: &[&str]| {
            let span = loaded.place_of(&[&["services", name], path].concat())?;
            Some((loaded.sources.display_path(span.file).to_owned(), span.line))
        };
        let networks = service
            .networks
            .keys()
            .filter_map(|key| project.networks.get(key))
            .collect();
        findings.extend(check(
            name,
            service,
            (networks, &|key| project.volumes.get(key)),
            &place,
        )?);
    }
    findings.sort_by_key(|finding| std::cmp::Reverse(finding.risk));
    Ok(findings)
}

/// Like [`of_files`], for a stack as it runs.
pub async fn of_stack(client: &mut crate::Client, view: &StackView) -> Outcome<Vec<Finding>> {
    // Lower roles do not see attributes such as `cap_add`, so they would miss the worst risks.
    client.require(Role::Deploy, Some(&view.name)).await?;
    let (resources, mut findings) = (client.resources().await?, Vec::new());
    for (name, service) in view
        .services
        .iter()
        .filter(|(_, service)| service.spec.one_off.is_none())
    {
        let spec = &service.spec;
        let networks = resources
            .networks
            .iter()
            .filter(|found| spec.networks.contains_key(&found.network.spec.name));
        let volume = |key: &str| {
            Some(
                &resources
                    .volumes
                    .iter()
                    .find(|found| spec.volumes.get(key) == Some(&found.volume.spec.name))?
                    .volume
                    .spec
                    .compose,
            )
        };
        findings.extend(check(
            name,
            &spec.compose,
            (
                networks.map(|found| &found.network.spec.compose).collect(),
                &volume,
            ),
            &|_| None,
        )?);
    }
    findings.sort_by_key(|finding| std::cmp::Reverse(finding.risk));
    Ok(findings)
}

type Volumes<'a> = &'a dyn Fn(&str) -> Option<&'a Volume>;
type Place<'a> = &'a dyn Fn(&[&str]) -> Option<(String, u32)>;

fn check<'a>(
    name: &str,
    service: &'a Service,
    (networks, volume): (Vec<&'a Network>, Volumes<'a>),
    place: Place<'_>,
) -> Outcome<Vec<Finding>> {
    let labels = service.deploy.iter().flat_map(|deploy| &deploy.labels);
    for (label, reason) in labels.clone() {
        let Some(rule) = label.strip_prefix(ACCEPT) else {
            continue;
        };
        let at = place(&["deploy", "labels", label])
            .map_or(format!("service `{name}`"), |(file, line)| {
                format!("{file}:{line}")
            });
        let known = RULES.iter().map(|rule| rule.name);
        if known.clone().all(|known| known != rule) {
            return Err(
                Failure::new(format!("{at}: there is no rule `{rule}`")).hint(format!(
                    "the rules are {}",
                    Vec::from_iter(known).join(", ")
                )),
            );
        } else if reason.trim().is_empty() {
            return Err(Failure::new(format!("{at}: `{label}` gives no reason"))
                .hint("write the reason as the label's value"));
        }
    }
    let (subject, mut findings) = (
        Subject {
            service,
            networks,
            volume,
        },
        Vec::new(),
    );
    for rule in &RULES {
        let accepted = labels
            .clone()
            .find(|(label, _)| label.strip_prefix(ACCEPT) == Some(rule.name));
        for attribute in (rule.find)(&subject) {
            let (file, line) = place(&Vec::from_iter(attribute.split('.'))).unzip();
            findings.push(Finding {
                rule: rule.name,
                risk: rule.risk,
                service: name.to_owned(),
                attribute,
                file,
                line,
                message: rule.message,
                fix: rule.fix,
                accepted: accepted.map(|(_, reason)| reason.clone()),
            });
        }
    }
    Ok(findings)
}
