//! Warns about `external_links` to containers that do not exist. The link works as soon as the container is there.

use std::collections::BTreeSet;

use cluster::view::StackView;
use compose_spec::Service;

/// Returns the containers in `external_links` of a service.
pub(crate) fn linked(service: &Service) -> impl Iterator<Item = &str> {
    service
        .external_links
        .iter()
        .map(|link| link.split(':').next().unwrap_or(link))
}

/// Returns a warning for each link to a container that does not exist. Containers of the services' own `stack` need not
/// exist yet.
pub(crate) fn missing<'a>(
    stack: &str,
    services: impl Iterator<Item = (&'a String, &'a Service)>,
    stacks: &[StackView],
) -> Vec<String> {
    let tasks = stacks
        .iter()
        .flat_map(|stack| stack.services.values())
        .flat_map(|service| service.tasks.values());
    let known: BTreeSet<&str> = tasks.map(|task| task.container_name.as_str()).collect();
    let own = format!("{stack}-");
    let links = services
        .flat_map(|(name, service)| linked(service).map(move |container| (name, container)));
    links
        .filter(|(_, container)| !known.contains(container) && !container.starts_with(&own))
        .map(|(name, container)| {
            format!("service `{name}`: `external_links` names container `{container}`, which does not exist")
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_to_containers_that_do_not_exist_are_named() {
        let links = ["cache:redis", "queue", "shop-db-1:db"].map(str::to_owned);
        let service = Service {
            external_links: links.into(),
            ..Service::default()
        };
        let found = missing("shop", [(&"web".to_owned(), &service)].into_iter(), &[]);
        let expect = |name: &str| {
            format!(
                "service `web`: `external_links` names container `{name}`, which does not exist"
            )
        };
        assert_eq!(found, [expect("cache"), expect("queue")]);
    }
}
