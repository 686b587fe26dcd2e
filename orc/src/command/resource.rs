//! Shared parts of `orc network` and `orc volume`: labels, filters and removal.

use std::collections::BTreeMap;

use client::cluster::{ResourceAction, ServiceKey, StackName, Timestamp};
use client::ops::down::{STALL, check_nodes};

use futures_util::{StreamExt, stream};

use crate::limits::REMOVALS_AT_ONCE;
use crate::output::Output;
use client::Client;
use client::failure::{Failure, Outcome};
use client::status::watch::StackWatch;

/// The properties of a network or volume that filters use.
pub(super) struct Resource<'a> {
    pub(super) name: &'a str,
    pub(super) driver: &'a str,
    pub(super) labels: BTreeMap<String, String>,
    pub(super) users: &'a [ServiceKey],
    pub(super) created_at: Timestamp,
}

/// One `--filter KEY=VALUE`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Filter {
    Name(String),
    Driver(String),
    /// Whether no service uses it.
    Dangling(bool),
    Label {
        name: String,
        value: Option<String>,
        present: bool,
    },
    /// Created before this time.
    Until(u64),
}

impl Filter {
    /// Reads a flag of `ls`.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
        match (key, value) {
            ("name" | "id", name) => Ok(Self::Name(name.to_owned())),
            ("driver", driver) => Ok(Self::Driver(driver.to_owned())),
            ("dangling", "true" | "1") => Ok(Self::Dangling(true)),
            ("dangling", "false" | "0") => Ok(Self::Dangling(false)),
            ("dangling", _) => Err("expected `dangling=true` or `dangling=false`".to_owned()),
            ("label", label) => Ok(Self::label(label, true)),
            _ => Err(format!(
                "unknown filter `{key}`; use `name`, `driver`, `label` or `dangling`"
            )),
        }
    }

    /// Reads a flag of `prune`.
    pub(super) fn parse_prune(text: &str) -> Result<Self, String> {
        let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
        match key {
            "label" => Ok(Self::label(value, true)),
            "label!" => Ok(Self::label(value, false)),
            "until" => {
                let time =
                    super::logs::time(value, "--filter until").map_err(Failure::in_one_line)?;
                Ok(Self::Until(time))
            }
            _ => Err(format!(
                "unknown filter `{key}`; use `label`, `label!` or `until`"
            )),
        }
    }

    fn label(text: &str, present: bool) -> Self {
        let (name, value) = text
            .split_once('=')
            .map_or((text, None), |(name, value)| (name, Some(value)));
        Self::Label {
            name: name.to_owned(),
            value: value.map(str::to_owned),
            present,
        }
    }

    fn matches(&self, resource: &Resource<'_>) -> bool {
        match self {
            Self::Name(text) => resource.name.contains(text),
            Self::Driver(driver) => resource.driver == driver,
            Self::Dangling(dangling) => resource.users.is_empty() == *dangling,
            Self::Label {
                name,
                value,
                present,
            } => {
                let found = resource.labels.get(name);
                found.is_some_and(|found| value.as_ref().is_none_or(|value| value == found))
                    == *present
            }
            Self::Until(time) => resource.created_at.0 < *time,
        }
    }
}

/// Returns whether a resource passes all filters. As in Docker, several values for the same key are alternatives,
/// except for labels.
pub(super) fn passes(filters: &[Filter], resource: &Resource<'_>) -> bool {
    filters.iter().all(|filter| {
        let same_key =
            |other: &&Filter| std::mem::discriminant(*other) == std::mem::discriminant(filter);
        match filter {
            Filter::Label { .. } => filter.matches(resource),
            _ => filters
                .iter()
                .filter(same_key)
                .any(|other| other.matches(resource)),
        }
    })
}

/// Parses `NAME=VALUE` arguments. A name alone has an empty value.
pub(super) fn pairs(given: &[String]) -> BTreeMap<String, String> {
    let pair = |text: &String| {
        let (name, value) = text.split_once('=').unwrap_or((text, ""));
        (name.to_owned(), value.to_owned())
    };
    given.iter().map(pair).collect()
}

/// Rejects names that Docker rejects, and names that cannot be used for a directory.
pub(super) fn check_name(what: &str, name: &str) -> Outcome {
    let inner = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-');
    if name.starts_with(|c: char| c.is_ascii_alphanumeric()) && name.chars().all(inner) {
        return Ok(());
    }
    Err(Failure::new(format!("`{name}` is not a valid {what} name"))
        .hint("use letters, digits, `_`, `.` and `-`, and begin with a letter or digit"))
}

/// Watches the networks and volumes that do not belong to a stack.
pub(super) async fn watch(client: &mut Client) -> Outcome<StackWatch> {
    StackWatch::open(client, &StackName::standalone().0).await
}

/// Removes objects, and prints the name of each once `exists` is false for it. If one cannot be removed, the
/// others still are.
pub(super) async fn remove(
    client: &mut Client,
    names: &[String],
    (action, exists): (
        impl Fn(&str) -> ResourceAction,
        impl Fn(&StackWatch, &str) -> bool,
    ),
    output: &Output,
) -> Outcome {
    // The manager commits concurrent requests in batches.
    let requests = Vec::from_iter(names.iter().map(|name| {
        let (mut client, action) = (client.clone(), action(name));
        async move {
            client
                .set_resource(&action, &format!("cannot remove `{name}`"))
                .await
        }
    }));
    let replies: Vec<_> = stream::iter(requests)
        .buffered(REMOVALS_AT_ONCE)
        .collect()
        .await;
    // An earlier watch would receive all remaining objects after each removal.
    let mut watch = watch(client).await?;
    let mut failed = false;
    for (name, reply) in names.iter().zip(replies) {
        match reply {
            Ok(version) => {
                watch.wait_for_version(version).await?;
                while exists(&watch, name) {
                    match tokio::time::timeout(STALL, watch.changed()).await {
                        Ok(changed) => changed?,
                        Err(_) => check_nodes(client, watch.view()).await?,
                    }
                }
                output.line(name);
            }
            Err(failure) => {
                output.failure(&failure);
                failed = true;
            }
        }
    }
    if failed {
        Err(Failure::Exit(1))
    } else {
        Ok(())
    }
}

/// Returns the objects with these names, in the same order. Reports unknown names, and fails if there are any.
pub(super) fn find<'a, T>(
    what: &str,
    names: &[String],
    all: &'a [T],
    name_of: impl Fn(&T) -> &str,
    output: &Output,
) -> (Vec<&'a T>, Outcome) {
    let (mut found, mut result) = (Vec::new(), Ok(()));
    for name in names {
        match all.iter().find(|item| name_of(item) == name) {
            Some(item) => found.push(item),
            None => {
                output.failure(&Failure::new(format!("{what} `{name}` does not exist")));
                result = Err(Failure::Exit(1));
            }
        }
    }
    (found, result)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_select_as_in_docker() {
        let labels = [("tier".to_owned(), "db".to_owned())].into();
        let users = [ServiceKey::new(&StackName("shop".into()), "web")];
        let resource = Resource {
            name: "shop_data",
            driver: "local",
            labels,
            users: &users,
            created_at: Timestamp(1_000),
        };
        let check = |filters: &[&str], expect: bool| {
            let read = |text: &&str| {
                Filter::parse(text)
                    .or_else(|_| Filter::parse_prune(text))
                    .unwrap()
            };
            let filters: Vec<Filter> = filters.iter().map(read).collect();
            assert_eq!(passes(&filters, &resource), expect, "{filters:?}");
        };
        check(&[], true);
        check(&["name=data"], true);
        check(&["name=other", "name=shop"], true);
        check(&["name=shop", "driver=nfs"], false);
        check(&["dangling=true"], false);
        check(&["dangling=false", "label=tier"], true);
        check(&["label=tier=db"], true);
        check(&["label=tier=web"], false);
        check(&["label=tier", "label=other"], false);
        check(&["label!=tier"], false);
        check(&["until=10m"], true);
        check(&["until=1970-01-01T00:00:00Z"], false);
        assert!(Filter::parse("size=3").unwrap_err().contains("use `name`"));
        assert!(Filter::parse("name").is_err() && Filter::parse("dangling=x").is_err());
    }
}
