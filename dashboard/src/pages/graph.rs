//! Draws the dependencies of a stack. Each service is to the right of those that it needs.

use std::collections::BTreeMap;

use cluster::view::StackView;
use maud::{Html, html};

use super::{Tab, View};
use crate::limits::{GRAPH_SERVICES, OPEN_GRAPH_SERVICES};
use client::status::summary::Health;

/// The size of a box, and the distance between the corners of two neighbours.
const BOX: (usize, usize) = (172, 52);
const STEP: (usize, usize) = (232, 68);
/// The boxes in a row of services without any dependency.
const COLUMNS: usize = 4;
const NAME_CHARS: usize = 18;

/// Returns the column and the row of each service. `needs` has no cycles, and names only its own keys.
fn arrange<'a>(needs: &BTreeMap<&'a str, Vec<&'a str>>) -> BTreeMap<&'a str, (usize, usize)> {
    let is_linked = |name: &&str| {
        !needs[name].is_empty() || needs.values().flatten().any(|other| other == name)
    };
    let (mut left, alone): (Vec<&str>, Vec<&str>) = needs.keys().copied().partition(is_linked);
    let mut places = BTreeMap::<&str, (usize, usize)>::new();
    for column in 0..needs.len() {
        let mut ready = Vec::from_iter(left.extract_if(.., |name| {
            needs[name].iter().all(|needed| places.contains_key(needed))
        }));
        // A box stays level with those that it needs, unless another is there.
        let level = |name: &str, places: &BTreeMap<&str, (usize, usize)>| {
            needs[name]
                .iter()
                .map(|needed| places[needed].1)
                .sum::<usize>()
                / needs[name].len().max(1)
        };
        ready.sort_by_key(|name| level(name, &places));
        let mut row = 0;
        for name in ready {
            // A line reaches the row of its target at once, so that row must be free on the way.
            let first = needs[name]
                .iter()
                .map(|needed| places[needed].0 + 1)
                .min()
                .unwrap_or(column);
            row = row.max(level(name, &places));
            while places
                .values()
                .any(|place| place.1 == row && (first..column).contains(&place.0))
            {
                row += 1;
            }
            places.insert(name, (column, row));
            row += 1;
        }
    }
    let top = places.values().map(|(_, row)| row + 1).max().unwrap_or(0);
    places.extend(
        alone
            .into_iter()
            .chain(left)
            .enumerate()
            .map(|(index, name)| (name, (index % COLUMNS, top + index / COLUMNS))),
    );
    places
}

/// Returns a name that fits in a box. Long names often differ only at the end, so the middle is left out.
fn shortened(name: &str) -> String {
    let chars = Vec::from_iter(name.chars());
    if chars.len() <= NAME_CHARS {
        return name.to_owned();
    }
    let (start, end) = (
        &chars[..NAME_CHARS / 2],
        &chars[chars.len() + 1 - NAME_CHARS / 2..],
    );
    String::from_iter(start.iter().chain(&['…']).chain(end))
}

impl View<'_> {
    pub(super) fn graph(&self, stack: &StackView, services: &[(&String, Health)]) -> Html {
        if services.is_empty() || services.len() > GRAPH_SERVICES {
            return html! {};
        }
        let needed = |name: &String| {
            stack.services[name]
                .spec
                .compose
                .depends_on
                .keys()
                .filter(|needed| services.iter().any(|(name, _)| name == needed))
                .map(String::as_str)
                .collect()
        };
        let needs = BTreeMap::from_iter(
            services
                .iter()
                .map(|(name, _)| (name.as_str(), needed(name))),
        );
        let corners = BTreeMap::from_iter(
            arrange(&needs)
                .into_iter()
                .map(|(name, (column, row))| (name, (2 + column * STEP.0, 2 + row * STEP.1))),
        );
        let (width, height) = corners.values().fold((0, 0), |(width, height), (x, y)| {
            (width.max(x + BOX.0 + 2), height.max(y + BOX.1 + 2))
        });
        let edge = |from: (usize, usize), to: (usize, usize)| {
            let (x1, y1, x2, y2) = (
                from.0 + BOX.0,
                from.1 + BOX.1 / 2,
                to.0 - 1,
                to.1 + BOX.1 / 2,
            );
            format!(
                "M{x1} {y1}C{} {y1} {x1} {y2} {} {y2}H{x2}m-6 -4l6 4l-6 4",
                x1 + 40,
                x1 + 50
            )
        };
        let is_small = services.len() <= OPEN_GRAPH_SERVICES;
        html! {
            // The graph would be too small to read on a narrow screen. Its name makes it collapse when the stack grows.
            details.card.graph.wide data-name=(is_small) open[is_small] {
                summary { "Dependency graph" }
                svg width=(width) viewBox={ "0 0 " (width) " " (height) } role="group" aria-label="Dependencies" {
                    @for (name, needs) in &needs { @for needed in needs { path d=(edge(corners[needed], corners[name])) {} } }
                    @for (name, health) in services {
                        @let (x, y) = corners[name.as_str()];
                        a.(health.tone.name()) href=(self.link(&stack.name, Tab::Overview, name)) aria-current=[(**name == self.place.service()).then_some("true")] {
                            title { (name) @if !needs[name.as_str()].is_empty() { " needs " (needs[name.as_str()].join(", ")) } }
                            rect x=(x) y=(y) width=(BOX.0) height=(BOX.1) rx="8" {}
                            circle cx=(x + 16) cy=(y + 18) r="4" {}
                            text.name x=(x + 28) y=(y + 22) { (shortened(name)) }
                            text x=(x + 28) y=(y + 40) { (health.ready) "/" (health.wanted) " " (health.word) }
                        }
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn services_are_right_of_their_needs_and_no_line_crosses_a_box() {
        let needs = [
            ("db", vec![]),
            ("seed", vec!["db"]),
            ("web", vec!["db", "seed"]),
            ("cron", vec![]),
        ];
        let expect = [
            ("db", (0, 0)),
            ("seed", (1, 0)),
            ("web", (2, 1)),
            ("cron", (0, 2)),
        ];
        assert_eq!(arrange(&needs.into()), expect.into());
    }
}
