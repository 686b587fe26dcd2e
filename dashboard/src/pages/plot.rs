//! Plots of processors and memory. Each begins at 0, and names its top. The large ones mark the revisions of the page's stack.

use cluster::load::PERIOD_MS;
use maud::{Html, html};

use super::View;
use super::offers::Action;
use super::parts::size;
use crate::limits::PLOT_MS;
use crate::series::{Series, total};

/// The values of a small plot, and of a large one.
const COLUMNS: (u64, u64) = (30, 120);

/// The sum of some series.
pub(super) struct Plotted<'a> {
    pub(super) series: Vec<&'a Series>,
    /// The processors and the bytes of a node, which are the tops of its plots. Otherwise, 100 % is one processor.
    pub(super) whole: Option<[f64; 2]>,
}

const CPU: usize = 0;
const MEMORY: usize = 1;

impl Plotted<'_> {
    fn text(&self, part: usize, value: f64) -> String {
        match (
            part,
            value * 100.0 / self.whole.map_or(1.0, |whole| whole[CPU]),
        ) {
            (CPU, percent @ 0.05..9.95) => format!("{percent:.1} %").replace(".0", ""),
            (CPU, percent) => format!("{percent:.0} %"),
            _ => size(value),
        }
    }

    /// Returns a round top that leaves room above the highest value.
    fn top(&self, part: usize, highest: f64) -> f64 {
        let (first, steps) = if part == CPU {
            (0.1, [2.0, 2.5, 2.0])
        } else {
            (f64::from(32 << 20), [2.0; 3])
        };
        let round = steps.iter().cycle().take(30).fold(first, |top, step| {
            if top < highest * 1.25 {
                top * step
            } else {
                top
            }
        });
        self.whole.map_or(round, |whole| whole[part].max(1.0))
    }
}

impl View<'_> {
    /// Returns the cells for processors and memory in the row of a table.
    pub(super) fn usage_cells(&self, own: &Plotted<'_>) -> Html {
        html! {
            @for part in [CPU, MEMORY] {
                td.usage.memory[part == MEMORY] { span { (self.present(own, part)) } @if !own.series.is_empty() { (self.plot(own, part, false)) } }
            }
        }
    }

    /// Returns both as large plots.
    pub(super) fn charts(&self, own: &Plotted<'_>) -> Html {
        html! {
            div.charts {
                @for (part, title) in [(CPU, "CPU"), (MEMORY, "Memory")] {
                    figure.memory[part == MEMORY] {
                        figcaption { (title) strong { (self.present(own, part)) } }
                        (self.plot(own, part, true))
                        footer { span { (self.plot_span() / 60_000) " min ago" } span { "now" } }
                    }
                }
            }
        }
    }

    pub(super) fn recording_note(&self) -> Html {
        html! {
            @if !self.model.usage.unrecorded.is_empty() && self.can(cluster::access::Role::Admin, None) {
                p.aside {
                    "Charts start when you open the dashboard. Turn on recording to keep up to an hour of history."
                    (self.button(&Action { kind: "record", label: "Record", name: "usage", ..Action::default() }))
                }
            }
        }
    }

    fn present(&self, own: &Plotted<'_>, part: usize) -> String {
        let point = total(&own.series, self.now.0, self.now.0);
        point.map_or("–".to_owned(), |point| own.text(part, point[part].into()))
    }

    /// Returns the time that all plots of the page show: whole minutes, back to the oldest sample of a node.
    fn plot_span(&self) -> u64 {
        let nodes = self
            .model
            .usage
            .series
            .iter()
            .take_while(|((replica, _), _)| replica.is_none());
        let first = nodes.filter_map(|(_, series)| series.first_ms()).min();
        let age = self.now.0.saturating_sub(first.unwrap_or(u64::MAX));
        age.next_multiple_of(PLOT_MS.1).clamp(PLOT_MS.1, PLOT_MS.0)
    }

    fn plot(&self, own: &Plotted<'_>, part: usize, is_large: bool) -> Html {
        let span = self.plot_span();
        let columns = (span / PERIOD_MS).min(if is_large { COLUMNS.1 } else { COLUMNS.0 });
        // Columns have fixed times, so that the shape only moves.
        let step = span / columns;
        let start = self.now.0.next_multiple_of(step) - span;
        let values = Vec::from_iter(
            (0..=columns)
                .map(|column| start + column * step)
                .map(|end| {
                    total(&own.series, end - step, end.min(self.now.0))
                        .map(|point| f64::from(point[part]))
                }),
        );
        let top = own.top(part, values.iter().flatten().copied().fold(0.0, f64::max));
        let points = Vec::from_iter(
            values
                .iter()
                .enumerate()
                .map(|(x, value)| Some((x, 100.0 - ((*value)? / top).min(1.0) * 100.0))),
        );
        let texts = Vec::from_iter(
            values
                .iter()
                .map(|value| value.map(|value| own.text(part, value)).unwrap_or_default()),
        );
        let revisions = self
            .details
            .history
            .iter()
            .flat_map(|history| &history.revisions);
        let marks = revisions
            .filter(|own| is_large && own.at.0 > start)
            .map(|own| {
                (
                    own.number,
                    ((own.at.0 - start) as f64 * 100.0 / span as f64).min(100.0),
                )
            });
        let marks = Vec::from_iter(marks);
        html! {
            svg.plot role="img" aria-label={ "From 0 to " (own.text(part, top)) } data-start=(start) data-step=(step) data-values=(texts.join("|")) {
                @for (y, share) in [("0%", 1.0), ("50%", 0.5)].into_iter().take(1 + usize::from(is_large)) {
                    line.grid x2="100%" y1=(y) y2=(y) {}
                    text.scale x="100%" dx="5" y=(y) dy="0.7em" { (own.text(part, top * share)) }
                }
                svg viewBox={ "0 0 " (columns) " 100" } preserveAspectRatio="none" {
                    @for run in points.split(Option::is_none) { @if let (Some(Some(first)), Some(Some(last))) = (run.first(), run.last()) {
                        @let line = String::from_iter(run.iter().flatten().map(|(x, y)| format!("{x},{y:.1} ")));
                        polygon points={ (first.0) ",100 " (line) (last.0) ",100" } {}
                        polyline points=(line) {}
                    } }
                }
                @for (index, (number, left)) in marks.iter().enumerate() {
                    @let x = format!("{left:.1}%");
                    line.mark x1=(x) x2=(x) y2="100%" {}
                    // Of labels that would overlap, the newest stays.
                    @if marks.get(index + 1).is_none_or(|next| next.1 - left > 6.0) { text.mark x=(x) dy="-4" { "r" (number) } }
                }
            }
        }
    }
}
