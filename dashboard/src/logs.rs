//! Pushes the logs of a stack to a page. In a flood, the page gets the newest lines and the number of the others.

use std::collections::{BTreeSet, VecDeque};

use api::node::LogLine;
use client::Client;
use client::logs::{Lines, Query};
use cluster::TaskId;
use serde_json::{Value, json};
use tokio::time::{MissedTickBehavior, interval};

use crate::Ui;
use crate::limits::{LINE_CHARS, LINES_AT_ONCE, LOG_TASKS, OLD_LINES, PUSH_PAUSE, SEARCHED_LINES};
use crate::live::Events;
use crate::model::Model;
use crate::pages::Place;

/// Begins again with an empty page for each connection to the engine.
pub(crate) async fn push(ui: &Ui, place: &Place, events: &Events) {
    let mut model = ui.model.subscribe();
    while let Ok(Some(client)) = model
        .wait_for(|model| model.client.is_some())
        .await
        .map(|model| model.client.clone())
    {
        events.send("clear", &Value::Null).await;
        follow(ui, client, place, events).await;
        // No event announces that the logs can be read again.
        tokio::time::sleep(crate::limits::RECONNECT).await;
    }
}

/// Returns the tasks whose logs the page shows.
fn tasks(model: &Model, place: &Place) -> BTreeSet<TaskId> {
    let stack = place.stack.as_ref().and_then(|name| model.stacks.get(name));
    let services = stack
        .into_iter()
        .flat_map(|stack| &stack.services)
        .filter(|(name, _)| place.service.is_empty() || place.service == **name);
    services
        .flat_map(|(_, service)| service.tasks.keys().copied())
        .take(LOG_TASKS)
        .collect()
}

async fn follow(ui: &Ui, client: Client, place: &Place, events: &Events) {
    let mut model = ui.model.subscribe();
    let old = if place.search.is_empty() {
        OLD_LINES
    } else {
        SEARCHED_LINES
    };
    let tail = Some(old / tasks(&model.borrow(), place).len().max(1) as u64);
    let mut lines = Lines::new(
        client,
        Query {
            follow: true,
            tail,
            ..Query::default()
        },
    );
    let (search, mut waiting, mut skipped) = (place.search.to_lowercase(), VecDeque::new(), 0_u64);
    let mut ticks = interval(PUSH_PAUSE);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    model.mark_changed();
    loop {
        tokio::select! {
            Ok(()) = model.changed() => {
                let model = model.borrow_and_update();
                if model.client.is_none() {
                    return;
                }
                let wanted = tasks(&model, place);
                place.stack.as_ref().and_then(|name| model.stacks.get(name)).inspect(|stack| lines.add_tasks(stack, |_, task| wanted.contains(&task.id)));
            }
            line = lines.next(), if lines.is_open() => match line {
                Ok(line) => {
                    waiting.extend(line.filter(|line| lines.is_new(line)).filter(|line| search.is_empty() || String::from_utf8_lossy(&line.line).to_lowercase().contains(&search)));
                    skipped += waiting.drain(..waiting.len().saturating_sub(LINES_AT_ONCE)).count() as u64;
                    for failure in lines.take_missing() {
                        events.send("lines", &json!({"note": failure.in_one_line(), "lines": []})).await;
                    }
                }
                Err(_) => return,
            },
            _ = ticks.tick(), if !waiting.is_empty() => {
                let row = |line: LogLine| json!([line.at_ms, line.task.parse().map_or("", |task| lines.name(task)), plain(&line.line), line.stderr]);
                let rows = Value::from_iter(waiting.drain(..).map(row));
                let note = Some(std::mem::take(&mut skipped)).filter(|count| *count > 0).map(|count| format!("{count} lines are left out"));
                events.send("lines", &json!({"note": note, "lines": rows})).await;
            }
        }
    }
}

/// Returns a line without the sequences that colour it in a terminal.
fn plain(line: &[u8]) -> String {
    let line = String::from_utf8_lossy(line);
    let mut parts = line.trim_end().split("\x1b[");
    let first = parts.next();
    let rest = parts.map(|part| {
        part.split_once(|c: char| c.is_ascii_alphabetic())
            .map_or(part, |(_, text)| text)
    });
    first
        .into_iter()
        .chain(rest)
        .flat_map(str::chars)
        .take(LINE_CHARS)
        .collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn colours_are_left_out() {
        assert_eq!(
            super::plain(b"a \x1b[1;31mred\x1b[0m \xff\r\n"),
            "a red \u{fffd}"
        );
    }
}
