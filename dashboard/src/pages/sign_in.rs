//! The pages of the shared dashboard for visitors who are not signed in.

use maud::{DOCTYPE, Html, html};

use super::parts::prose;

/// Returns the page behind a login link. Its script sends the token in the link's fragment.
pub(crate) fn with_link() -> String {
    page(html! {
        h1 #result role="status" { "Signing in…" }
        p #reason {}
        noscript { p { "The dashboard needs JavaScript." } }
        script type="module" src="/login.js" {}
    })
}

/// Returns the page that explains how to sign in.
pub(crate) fn needed(reason: &str) -> String {
    page(html! {
        h1 { "Sign in" }
        @if !reason.is_empty() { p { "You were signed out: " (prose(reason)) "." } }
        p { "Run " code { "orc ui login" } " with your SSH key for this server, and open the link that it prints." }
    })
}

pub(crate) fn refused(reason: &str) -> String {
    page(html! {
        h1 { "The dashboard is not available" }
        p { (prose(reason)) }
    })
}

fn page(content: Html) -> String {
    let document = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { "orc" }
                link rel="icon" href="/icon.svg";
                link rel="stylesheet" href="/page.css";
            }
            body {
                header.bar { nav { a.brand href="/" { img src="/icon.svg" alt=""; "orc" } } }
                main { div.card.empty { (content) } }
            }
        }
    };
    document.into_string()
}
