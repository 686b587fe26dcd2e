//! `GET /events`.

use std::time::Duration;

use bytes::Bytes;
use cluster::Timestamp;

use crate::call::{Call, Sink, produce, stream};
use crate::error::{Answer, Error, Result};
use crate::json::json_line;
use crate::limits::STREAM_PARTS;
use crate::model::journal::{Event, OBJECTS};

pub(crate) async fn stream_events(call: Call) -> Answer {
    let filters =
        call.filters(&[&OBJECTS[..], &["event", "type", "scope", "label", "image"]].concat())?;
    let (since, until) = (call.time("since")?, call.time("until")?);
    if since.zip(until).is_some_and(|(since, until)| until < since) {
        return Err(Error::invalid("`since` time cannot be after `until` time"));
    }
    let cursor = match since.or(until) {
        Some(_) => call.view().journal.first,
        None => call.view().journal.end(),
    };
    let node = call.node;
    let is_wanted = move |event: &&Event| {
        since.is_none_or(|since| event.at >= since)
            && until.is_none_or(|until| event.at <= until)
            && node.zip(event.node).is_none_or(|(own, other)| own == other)
            && event.matches(&filters)
    };
    let send = |sink| send(call, cursor, until, is_wanted, sink);
    stream(
        "application/json",
        produce(STREAM_PARTS, |_| Bytes::new(), send),
    )
}

async fn send(
    call: Call,
    mut cursor: usize,
    until: Option<Timestamp>,
    is_wanted: impl Fn(&&Event) -> bool,
    sink: Sink,
) -> Result {
    loop {
        let left = until.map_or(Duration::MAX, |until| {
            Duration::from_millis(until.ms_since(Timestamp(api::now_ms())))
        });
        let next = call.api.until(|view| {
            let has_news = cursor != view.journal.end();
            has_news.then(|| {
                Ok::<_, Error>(Vec::from_iter(
                    view.journal
                        .read(&mut cursor)?
                        .filter(&is_wanted)
                        .map(|event| json_line(&event.to_json())),
                ))
            })
        });
        let Ok(lines) = tokio::time::timeout(left, next).await else {
            return Ok(());
        };
        for line in lines? {
            sink.send(line).await?;
        }
        if left.is_zero() {
            return Ok(());
        }
    }
}
