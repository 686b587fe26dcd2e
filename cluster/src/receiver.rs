//! Where notifications go, and in which format.

/// The secret content of a [`crate::FileKind::Receiver`].
#[derive(Clone, PartialEq, Eq)]
pub struct ReceiverAddress {
    pub url: String,
    pub format: ReceiverFormat,
}

/// The form in which a receiver expects messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReceiverFormat {
    /// All fields of a message. Mattermost and similar chats show its `text`.
    Json,
    Slack,
    Discord,
    Teams,
    GoogleChat,
    Ntfy,
}

impl ReceiverFormat {
    pub const ALL: &[Self] = &[
        Self::Json,
        Self::Slack,
        Self::Discord,
        Self::Teams,
        Self::GoogleChat,
        Self::Ntfy,
    ];

    /// Returns the name that users write.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Json => "json",
            Self::Slack => "slack",
            Self::Discord => "discord",
            Self::Teams => "teams",
            Self::GoogleChat => "google-chat",
            Self::Ntfy => "ntfy",
        }
    }

    /// Returns the format with a name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|known| known.name() == name)
    }

    /// Chooses the format for a URL with this host.
    #[must_use]
    pub fn of(host: &str, url: &str) -> Self {
        let host = format!(".{}", host.to_lowercase());
        let is_in = |domains: &[&str]| domains.iter().any(|domain| host.ends_with(domain));
        let (page, query) = url.split_once('?').unwrap_or((url, ""));
        // With a template, ntfy takes the fields of JSON.
        let has_template = query.split('&').any(|pair| {
            ["tpl=", "template=", "x-template="]
                .iter()
                .any(|key| pair.starts_with(key))
        });
        if is_in(&[".hooks.slack.com", ".hooks.slack-gov.com"]) && page.contains("/services/") {
            Self::Slack
        } else if is_in(&[".discord.com", ".discordapp.com"]) && !page.ends_with("/slack") {
            Self::Discord
        } else if is_in(&[
            ".api.powerplatform.com",
            ".logic.azure.com",
            ".webhook.office.com",
        ]) {
            Self::Teams
        } else if is_in(&[".chat.googleapis.com"]) {
            Self::GoogleChat
        } else if host.starts_with(".ntfy.") && !has_template {
            Self::Ntfy
        } else {
            Self::Json
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_url_chooses_the_format() {
        for (host, rest, expect) in [
            ("hooks.slack.com", "/services/T/B/x", "slack"),
            ("hooks.slack.com", "/triggers/T/1/x", "json"),
            ("ptb.Discord.com", "/api/webhooks/1/x?wait=true", "discord"),
            ("discord.com", "/api/webhooks/1/x/slack?wait=true", "json"),
            ("mydiscord.com", "/api/webhooks/1/x", "json"),
            ("a.1.environment.api.powerplatform.com", ":443/x", "teams"),
            ("chat.googleapis.com", "/v1/spaces/x", "google-chat"),
            ("ntfy.sh", "/alarms", "ntfy"),
            ("ntfy.example.org", "/alarms?priority=4", "ntfy"),
            ("ntfy.sh", "/alarms?tpl=yes&m=x", "json"),
        ] {
            let url = format!("https://{host}{rest}");
            let format = ReceiverFormat::of(host, &url);
            assert_eq!(format.name(), expect, "{url}");
        }
    }
}
