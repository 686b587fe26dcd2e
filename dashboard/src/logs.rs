//! Pushes the logs of a stack to a page, or sends them as a file. In a flood, the page gets the newest lines and the number of the others.

use std::collections::{BTreeSet, VecDeque};

use api::node::LogLine;
use axum::body::Body;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use client::failure::{Failure, Outcome};
use client::logs::{Lines, Printer, Query, Search};
use cluster::access::Role;
use cluster::view::StackView;
use host_ops::line_pattern::LinePattern;
use serde_json::{Value, json};
use tokio::time::{MissedTickBehavior, interval, sleep};

use crate::limits::{CONTEXT_LINES, LINES_AT_ONCE, LOG_TASKS, PUSH_PAUSE, RECONNECT};
use crate::live::{Events, as_file};
use crate::place::Place;
use crate::traces::{self, Placement, Traces};
use crate::{Fields, Ui, line};

fn view(ui: &Ui, place: &Place) -> Option<StackView> {
    ui.model.borrow().stacks.get(place.stack.as_ref()?).cloned()
}

/// Returns whether a page shows a replica. It follows only the first ones of a large stack.
fn wanted<'a>(
    view: Option<&'a StackView>,
    place: &'a Place,
    most: usize,
) -> impl Fn(&str, u32) -> bool {
    let services = view
        .into_iter()
        .flat_map(|view| &view.services)
        .filter(|(name, _)| place.shows_service(name));
    let replicas =
        services.flat_map(|(name, own)| (1..=own.replicas).map(|slot| (name.as_str(), slot)));
    let surplus = BTreeSet::from_iter(replicas.skip(most));
    move |service, slot| place.shows_service(service) && !surplus.contains(&(service, slot))
}

/// Returns the regular expression that a page searches for; empty for all lines.
fn pattern_of(form: &Fields) -> String {
    match form.get("search") {
        "" => String::new(),
        text if form.has("pattern") => text.to_owned(),
        text => format!("(?i){}", regex_syntax::escape(text)),
    }
}

/// Groups the lines of a page into entries, and selects them by level.
struct Selection {
    traces: Traces,
    least_level: String,
    search: Option<LinePattern>,
}

impl Selection {
    fn of(place: &Place) -> Outcome<Self> {
        let (pattern, mut search) = (pattern_of(&place.query), None);
        if !pattern.is_empty() {
            let invalid = |reason| Failure::new(format!("the pattern is not valid: {reason}"));
            search = Some(LinePattern::new(&pattern).map_err(invalid)?);
        }
        Ok(Self {
            traces: Traces::default(),
            least_level: place.query.get("level").to_owned(),
            search,
        })
    }

    /// Returns the place of the next line, if it matches and its entry has the chosen level or a more severe one.
    fn admit(&mut self, line: &LogLine) -> Option<Placement> {
        let least = self.least_level.as_str();
        if least.is_empty() && self.search.is_some() {
            return Some(self.traces.place_alone(line));
        }
        let placement = self.traces.place(line);
        if !least.is_empty() && ![least, "error"].contains(&placement.level) {
            return None;
        }
        match &self.search {
            None => Some(placement),
            Some(search)
                if search.is_match(line.line.strip_suffix(b"\n").unwrap_or(&line.line)) =>
            {
                Some(self.traces.set_apart(placement))
            }
            Some(_) => None,
        }
    }
}

async fn open(ui: &Ui, place: &Place, is_page: bool) -> Outcome<Lines> {
    let (form, mut search) = (&place.query, Search::default());
    if !ui.may(Role::Read, place.stack.as_ref()) {
        return Err(Failure::new("you have no role on this stack"));
    }
    // The level of a line in a stack trace depends on the lines before it, so the nodes must send all of them.
    if form.get("level").is_empty() {
        search.pattern = pattern_of(form);
    }
    match form.get("containers") {
        "" => {}
        "all" => search.includes_removed = true,
        revision => search.revision = Some(revision.to_owned()),
    }
    let query = Query {
        follow: is_page,
        // An extra line lets the page say that some are left out.
        tail: (is_page && form.get("level").is_empty()).then_some(LINES_AT_ONCE as u64 + 1),
        since_ms: form.get("since").parse().ok(),
        until_ms: form.get("until").parse().ok(),
    };
    let (name, view) = (
        place.stack.as_ref().map_or("", |own| &own.0),
        view(ui, place),
    );
    let wanted = wanted(
        view.as_ref(),
        place,
        if is_page { LOG_TASKS } else { usize::MAX },
    );
    Lines::search(ui.client()?, name, view.as_ref(), query, &search, wanted).await
}

/// Begins again with an empty page for each connection to the engine.
pub(crate) async fn push(ui: &Ui, place: &Place, events: &Events) {
    let mut model = ui.model.subscribe();
    while let Ok(changes) = model
        .wait_for(|own| own.client.is_some())
        .await
        .map(|own| own.changes)
    {
        let opened = open(ui, place, true).await;
        events.send("clear", &Value::Null).await;
        if let Err(failure) = async { follow(ui, opened?, place, events).await }.await {
            note(events, failure).await;
        }
        // A new connection counts as a change, too.
        let _ = model.wait_for(|own| own.changes != changes).await;
        // A node that keeps failing must not cause a busy loop.
        sleep(RECONNECT).await;
    }
}

async fn note(events: &Events, failure: Failure) {
    events
        .send(
            "lines",
            &json!({"note": failure.in_one_line(), "lines": []}),
        )
        .await;
}

async fn follow(ui: &Ui, mut lines: Lines, place: &Place, events: &Events) -> Outcome {
    let (mut model, mut known) = (ui.model.subscribe(), 0);
    let (mut waiting, mut skipped, mut gap) = (VecDeque::new(), 0, None);
    let mut selection = Selection::of(place)?;
    let mut ticks = interval(PUSH_PAUSE);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    model.mark_changed();
    loop {
        tokio::select! {
            Ok(()) = model.changed() => {
                ui.client()?;
                let changes = model.borrow_and_update().changes;
                if std::mem::replace(&mut known, changes) != changes && let Some(view) = view(ui, place) {
                    let wanted = wanted(Some(&view), place, LOG_TASKS);
                    lines.update(&view, |service, task| wanted(service, task.slot)).await;
                }
            }
            line = lines.next(), if lines.is_open() => {
                if let Some(line) = line?.filter(|line| lines.is_new(line)) {
                    waiting.extend(selection.admit(&line).map(|placement| (line, placement)));
                }
                if waiting.len() > LINES_AT_ONCE {
                    waiting.pop_front();
                    skipped += 1;
                    gap = gap.or(Some(lines.is_behind()));
                }
                for failure in lines.take_missing() {
                    note(events, failure).await;
                }
            }
            _ = ticks.tick(), if !waiting.is_empty() && !lines.is_behind() => {
                let rows = Value::from_iter(waiting.drain(..).map(|(line, placement)| row(&line, placement, &lines, selection.search.as_ref())));
                let count = std::mem::take(&mut skipped);
                let note = gap.take().map(|are_old| match are_old {
                    true => "Earlier lines are not shown. Choose a time range, or download the logs.".to_owned(),
                    false => format!("{count} lines are not shown"),
                });
                events.send("lines", &json!({"note": note, "lines": rows})).await;
            }
        }
    }
}

fn row(own: &LogLine, placement: Placement, lines: &Lines, search: Option<&LinePattern>) -> Value {
    let fields = line::fields(&own.line);
    let message = fields
        .as_ref()
        .and_then(|all| all.get("msg").or(all.get("message"))?.as_str());
    let mut parts = line::styled(message.map_or(&own.line, str::as_bytes));
    if let Some(excerpt) = search.and_then(|search| line::hidden_match(&own.line, &parts, search)) {
        parts.push((excerpt, "muted".to_owned()));
    }
    let text = |value: &Value| {
        value
            .as_str()
            .map_or_else(|| format!("{value:#}"), str::to_owned)
    };
    json!({
        "at": own.at_ms, "name": own.task.parse().map_or("", |task| lines.name(task)), "parts": parts, "level": placement.level,
        "task": own.task, "seq": own.seq.to_string(), "entry": placement.entry, "isFrame": placement.role == traces::Role::Frame,
        "fields": Vec::from_iter(fields.iter().flatten().map(|(name, value)| (name, text(value)))),
    })
}

/// Sends the lines around one that a filter has found.
pub(crate) async fn context(ui: &Ui, place: &Place) -> Response {
    let (form, mut search) = (&place.query, Search::default());
    // The container may have been replaced since the page showed its line.
    search.includes_removed = true;
    let no_lines = Query {
        tail: Some(0),
        ..Query::default()
    };
    let read = async {
        let (name, view) = (
            place.stack.as_ref().map_or("", |name| &name.0),
            view(ui, place),
        );
        let wanted = wanted(view.as_ref(), place, LOG_TASKS);
        let lines =
            Lines::search(ui.client()?, name, view.as_ref(), no_lines, &search, wanted).await?;
        let seq = form.get("around").parse().unwrap_or_default();
        let mut traces = Traces::default();
        let mut rows = Vec::new();
        for line in lines.around(form.get("task"), seq, CONTEXT_LINES).await? {
            rows.push(row(&line, traces.place(&line), &lines, None));
        }
        Ok::<_, Failure>(Value::from(rows))
    };
    match read.await {
        Ok(rows) => ([("content-type", "application/json")], rows.to_string()).into_response(),
        Err(failure) => (StatusCode::CONFLICT, failure.in_one_line()).into_response(),
    }
}

struct Text(Vec<u8>);

impl Printer for Text {
    fn line(&mut self, name: &str, time: &str, line: &[u8]) {
        for part in [time, " ", name, " | "] {
            self.0.extend_from_slice(part.as_bytes());
        }
        for part in anstream::adapter::strip_bytes(line.trim_ascii_end()) {
            self.0.extend_from_slice(part);
        }
        self.0.push(b'\n');
    }
}

/// Sends all lines that the filters of a page find. After a failure, the browser shows the download as failed.
pub(crate) async fn download(ui: &Ui, place: &Place) -> Response {
    let stack = place.stack.as_ref().map_or("", |name| &name.0);
    let (Ok(selection), Ok(lines)) = (Selection::of(place), open(ui, place, false).await) else {
        // The page makes the same request, and shows its error beside the filters.
        let fields = place.query.0.iter().filter(|(name, _)| *name != "download");
        let query = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(fields)
            .finish();
        return Redirect::to(&format!("?{query}")).into_response();
    };
    let start = (lines, selection);
    let parts = futures_util::stream::try_unfold(start, async |(mut lines, mut selection)| {
        let mut text = Text(Vec::new());
        while lines.is_open() && text.0.len() < api::limits::CHUNK_BYTES {
            let line = lines.next().await.map_err(Failure::in_one_line)?;
            // A file shows no entries, so only a level filter needs them.
            if let Some(line) = line
                && (selection.least_level.is_empty() || selection.admit(&line).is_some())
            {
                lines.print(&line, &mut text);
            }
            for failure in lines.take_missing() {
                text.0
                    .extend(format!("warning: {}\n", failure.in_one_line()).bytes());
            }
        }
        Ok::<_, String>((!text.0.is_empty()).then_some((text.0, (lines, selection))))
    });
    (as_file(stack), Body::from_stream(parts)).into_response()
}
