//! The small parts that several pages have.

use maud::{Html, html};

use client::status::summary::Tone;

/// Returns the confirmation of actions, which the script fills in.
pub(super) fn dialog() -> Html {
    html! {
        dialog aria-labelledby="question" {
            form {
                h2 #question {}
                label #count { "Replicas" input name="replicas" type="number" min="0" max=(cluster::limits::REPLICAS) required; }
                fieldset #visitors {
                    label { "Message for visitors (optional)" input name="message" maxlength=(cluster::limits::MAINTENANCE_MESSAGE); }
                    label { "Allowed IP addresses and subnets (optional)" input name="allow" placeholder="203.0.113.7, 10.0.0.0/8"; }
                }
                div #plan aria-live="polite" {}
                p #refusal role="alert" {}
                footer { button #cancel type="button" { "Cancel" } button.primary #confirm { "Confirm" } }
            }
        }
        p #toast role="status" {}
    }
}

pub(super) fn badge(tone: Tone, text: &str) -> Html {
    html! { span.badge.(tone.name()) { (text) } }
}

/// Maintenance mode is neither a failure nor progress, so it has a tone of its own.
pub(super) fn maintenance_badge() -> Html {
    html! { span.badge.planned { "maintenance" } }
}

/// Returns a message of the engine, with its `names` as code.
pub(super) fn prose(text: &str) -> Html {
    let last = text.matches('`').count();
    html! {
        @for (index, part) in text.split('`').enumerate() {
            @if index % 2 == 0 { (part) } @else if index < last { code { (part) } } @else { "`" (part) }
        }
    }
}

/// Returns the card in place of an empty list.
pub(super) fn nothing(title: &str, advice: &str) -> Html {
    html! { div.card.empty { h2 { (title) } p { (prose(advice)) } } }
}

/// Returns the same for a list that has not arrived.
pub(super) fn loading() -> Html {
    html! { div.card.empty { p { "Waiting for the engine…" } } }
}

/// Shorter than `api::size_text`, so that it fits beside a plot.
pub(super) fn size(bytes: f64) -> String {
    units::SizeStyle::Digits(3).format(bytes as u64)
}
