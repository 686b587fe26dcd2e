//! The small parts that several pages have.

use std::collections::VecDeque;

use client::why::Explanation;
use maud::{Markup, html};

use super::View;
use super::health::Tone;
use crate::limits::SAMPLES;
use crate::usage::Series;

/// An action that the user can ask for.
#[derive(Default)]
pub(super) struct Action<'a> {
    /// The word for `crate::actions`.
    pub(super) kind: &'a str,
    pub(super) label: &'a str,
    pub(super) stack: &'a str,
    pub(super) name: &'a str,
    /// The effect, for the confirmation.
    pub(super) effect: &'a str,
    /// The first value of the field for a number of replicas, if the action has one.
    pub(super) replicas: Option<u32>,
}

impl View<'_> {
    pub(super) fn button(&self, action: &Action<'_>) -> Markup {
        html! {
            @if !self.ui.is_read_only {
                button data-action=(action.kind) data-stack=(action.stack) data-name=(action.name) data-effect=(action.effect)
                    data-replicas=[action.replicas] aria-label={ (action.label) " " (action.name) } disabled[self.model.client.is_none()] { (action.label) }
            }
        }
    }
}

/// Returns the confirmation of actions, which the script fills in.
pub(super) fn dialog() -> Markup {
    html! {
        dialog aria-labelledby="question" {
            form {
                h2 #question {}
                p #effect {}
                label #count { "Replicas" input name="replicas" type="number" min="0" max=(cluster::limits::REPLICAS) required; }
                p #refusal role="alert" {}
                footer { button #cancel type="button" { "Cancel" } button.primary #confirm { "Confirm" } }
            }
        }
        p #toast role="status" {}
    }
}

pub(super) fn badge(tone: Tone, text: &str) -> Markup {
    html! { span.badge.(tone.class()) { (text) } }
}

/// Returns the stages of `orc why`.
pub(super) fn stages(replica: &Explanation) -> Markup {
    html! {
        dl.stages {
            @for stage in &replica.stages { dt.(Tone::of_stage(stage.state).class()) { (stage.stage) } dd { (stage.text) } }
        }
    }
}

/// Returns the cells for processors and memory. With `whole`, these two are the tops of the plots.
pub(super) fn usage_cells(series: Option<&Series>, whole: Option<(f64, f64)>) -> Markup {
    let (cpus, bytes) = whole.unzip();
    html! {
        td.usage { (plot(series.map(|series| &series.cpu), cpus, 0.1, |value| format!("{:.0} %", value / cpus.unwrap_or(1.0) * 100.0))) }
        td.usage.memory { (plot(series.map(|series| &series.memory), bytes, 8e6, size)) }
    }
}

/// Shorter than `api::size_text`, so that it fits beside a plot.
pub(super) fn size(bytes: f64) -> String {
    let mebibytes = bytes / f64::from(1 << 20);
    match mebibytes {
        ..10.0 => format!("{mebibytes:.1} MiB"),
        ..1000.0 => format!("{mebibytes:.0} MiB"),
        _ => format!("{:.1} GiB", mebibytes / 1024.0),
    }
}

/// Without a `top`, the plot fits its values, but shows those below `small` as small.
fn plot(
    values: Option<&VecDeque<f64>>,
    top: Option<f64>,
    small: f64,
    text: impl Fn(f64) -> String,
) -> Markup {
    let Some((values, last)) = values.and_then(|values| Some((values, values.back()?))) else {
        return html! { span.muted { "–" } };
    };
    let top = top.unwrap_or(0.0).max(
        values.iter().fold(small, |top, value| value.max(top))
            * if top.is_some() { 1.0 } else { 1.2 },
    );
    // The first samples are spread wider, so that a new page has something to show.
    let step = 120.0 / (values.len().clamp(SAMPLES / 4, SAMPLES) - 1) as f64;
    let left = 120.0 - step * (values.len() - 1) as f64;
    let points = String::from_iter(values.iter().enumerate().map(|(index, value)| {
        format!(
            "{:.0},{:.1} ",
            left + step * index as f64,
            23.0 - value / top * 22.0
        )
    }));
    html! {
        span { (text(*last)) }
        svg viewBox="0 0 120 24" aria-hidden="true" {
            polygon points=(format!("{left:.0},24 {points}120,24")) {}
            polyline points=(points) {}
        }
    }
}
