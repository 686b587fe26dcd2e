//! Writes a message in the format of its receiver. Pure.
//!
//! The text can quote commits and containers. It already lacks mentions; here, its markup is disabled.

use cluster::ReceiverFormat;
use serde_json::{Value, json};

/// The flag of a message in Discord that turns off the previews of links.
const NO_PREVIEWS: u8 = 4;

/// Returns the content type and the body of a request.
pub(crate) fn body(format: ReceiverFormat, message: &Value) -> (&'static str, String) {
    let text = message["text"].as_str().unwrap_or_default();
    let body = match format {
        ReceiverFormat::Ntfy => return ("text/plain; charset=utf-8", text.to_owned()),
        ReceiverFormat::Slack => {
            json!({"text": text.replace('&', "&amp;"), "mrkdwn": false, "unfurl_links": false, "unfurl_media": false})
        }
        ReceiverFormat::Discord => {
            let escaped = text.chars().flat_map(|character| {
                let escape = "\\`*_~|[]".contains(character).then_some('\\');
                escape.into_iter().chain([character])
            });
            json!({"content": String::from_iter(escaped), "allowed_mentions": {"parse": []}, "flags": NO_PREVIEWS})
        }
        ReceiverFormat::Teams => {
            // Unlike a `TextBlock`, a `TextRun` has no Markdown.
            let block =
                json!({"type": "RichTextBlock", "inlines": [{"type": "TextRun", "text": text}]});
            let card = json!({"type": "AdaptiveCard", "version": "1.2", "body": [block]});
            json!({"type": "message", "attachments": [{"contentType": "application/vnd.microsoft.card.adaptive", "content": card}]})
        }
        // Google Chat refuses other fields. It has no escapes, and no markup in a block of code.
        ReceiverFormat::GoogleChat => {
            json!({"text": format!("```\n{}\n```", text.replace('`', "'"))})
        }
        _ => message.clone(),
    };
    ("application/json", body.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::notify::Message;

    fn sent(format: ReceiverFormat, text: &str) -> String {
        body(format, &json!(Message::new("test", "s", text))).1
    }

    #[test]
    fn each_service_gets_its_own_fields_without_markup() {
        for (format, expect) in [
            (
                "json",
                r#"{"event":"test","subject":"s","text":"`a` & [b]"}"#,
            ),
            (
                "slack",
                r#"{"mrkdwn":false,"text":"`a` &amp; [b]","unfurl_links":false,"unfurl_media":false}"#,
            ),
            (
                "discord",
                r#"{"allowed_mentions":{"parse":[]},"content":"\\`a\\` & \\[b\\]","flags":4}"#,
            ),
            ("google-chat", r#"{"text":"```\n'a' & [b]\n```"}"#),
            (
                "teams",
                r#"{"type":"message","attachments":[{"contentType":"application/vnd.microsoft.card.adaptive","content":
                {"type":"AdaptiveCard","version":"1.2","body":[{"type":"RichTextBlock","inlines":[{"type":"TextRun","text":"`a` & [b]"}]}]}}]}"#,
            ),
        ] {
            let parse = |text: &str| serde_json::from_str::<Value>(text).unwrap();
            let format = ReceiverFormat::named(format).unwrap();
            assert_eq!(parse(&sent(format, "`a` & [b]")), parse(expect));
        }
        assert_eq!(sent(ReceiverFormat::Ntfy, "`a` & [b]"), "`a` & [b]");
    }

    #[test]
    fn no_format_mentions_anybody_or_exceeds_the_limit_of_its_service() {
        for format in ReceiverFormat::ALL {
            let body = sent(*format, "@everyone <!channel> <users/all> <at>");
            assert!(!body.contains("@everyone") && !body.contains('<'), "{body}");
        }
        let discord = sent(ReceiverFormat::Discord, &"*".repeat(5000));
        let discord: Value = serde_json::from_str(&discord).unwrap();
        assert!(discord["content"].as_str().unwrap().len() <= 2000);
        assert!(sent(ReceiverFormat::Ntfy, &"🦀".repeat(5000)).len() < 4096);
    }
}
