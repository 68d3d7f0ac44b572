//! The request formats of chat services. Text is escaped, so that stop reasons and published messages cannot notify a
//! whole channel or disguise a link.

use serde_json::{Value, json};
use url::Url;

/// The most UTF-16 code units of a message. Discord's limit of 2,000 is the lowest.
const LENGTH: usize = 1_800;

/// The kind of JSON that a chat webhook accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Also accepted by Mattermost and Rocket.Chat.
    Slack,
    Discord,
    /// An Adaptive Card, for a workflow of Microsoft Teams.
    Teams,
    GoogleChat,
}

// === impl Format ===

impl Format {
    /// The subscription attribute that names the format.
    pub const ATTRIBUTE: &str = "BerthChatFormat";

    pub fn named(name: &str) -> Option<Self> {
        [Self::Slack, Self::Discord, Self::Teams, Self::GoogleChat].into_iter().find(|it| it.as_str() == name)
    }

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Slack => "slack",
            Self::Discord => "discord",
            Self::Teams => "teams",
            Self::GoogleChat => "google-chat",
        }
    }

    /// Returns the format `name`, or else the one that the webhook's URL implies. Paths decide, because hosts vary by
    /// region and tenant.
    pub fn of(name: &str, url: &str) -> Self {
        let url = Url::parse(url).ok();
        let path: Vec<&str> =
            url.iter().flat_map(|url| url.path().split('/')).filter(|it| !it.is_empty()).collect();
        let implied = match path.as_slice() {
            [.., "slack"] => Self::Slack,
            [.., "api", _, "webhooks", _, _] => Self::Discord,
            path if path.windows(2).any(|pair| pair == ["api", "webhooks"]) => Self::Discord,
            [.., "workflows", _, "triggers", _, "paths", "invoke"] => Self::Teams,
            ["v1", "spaces", _, "messages"] => Self::GoogleChat,
            _ => Self::Slack,
        };
        Self::named(name).unwrap_or(implied)
    }

    /// Returns the JSON that posts `text`.
    pub fn body(self, text: &str) -> Value {
        // The services reject an empty message.
        let text = if text.is_empty() { "(empty message)" } else { text };
        // A zero-width space breaks Markdown's `[label](address)`.
        let text = truncated(&text.replace("](", "]\u{200b}("));
        match self {
            Self::Slack => {
                let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
                json!({"text": without_group_mentions(&text)})
            }
            Self::Discord => json!({"content": text, "allowed_mentions": {"parse": []}}),
            Self::Teams => card(&text),
            // Mentions and links are `<users/all>` and `<address|label>`. Unknown fields are rejected.
            Self::GoogleChat => json!({"text": text.replace('<', "<\u{200b}")}),
        }
    }
}

fn truncated(text: &str) -> String {
    let mut units = 0;
    let end = text.find(|char: char| {
        units += char.len_utf16();
        units > LENGTH
    });
    end.map_or_else(|| text.to_owned(), |end| format!("{}…", &text[..end]))
}

/// Breaks mentions such as `@channel`, which Mattermost finds in plain text.
fn without_group_mentions(text: &str) -> String {
    let (mut result, lower) = (text.to_owned(), text.to_ascii_lowercase());
    for (at, _) in lower.rmatch_indices('@') {
        if ["all", "channel", "everyone", "here"].iter().any(|name| lower[at + 1..].starts_with(name)) {
            result.insert(at + 1, '\u{200b}');
        }
    }
    result
}

/// A workflow acknowledges any JSON, but posts only the cards in `attachments`.
fn card(text: &str) -> Value {
    json!({
        "type": "message",
        "attachments": [{
            "contentType": "application/vnd.microsoft.card.adaptive",
            "content": {
                "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
                "type": "AdaptiveCard",
                "version": "1.2",
                "body": [{"type": "TextBlock", "text": text.replace('\n', "\n\n"), "wrap": true}],
            },
        }],
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_url_decides_unless_a_format_is_named() {
        for (path, format) in [
            ("services/T/B/x?next=/api/webhooks/1/a", Format::Slack),
            ("api/webhooks/1/slackish", Format::Discord),
            ("api/v10/webhooks/1/a/?thread_id=2", Format::Discord),
            ("api/v10/webhooks/1/a/slack", Format::Slack),
            ("workflows/1/triggers/manual/paths/invoke?sig=a", Format::Teams),
            ("powerautomate/automations/direct/workflows/1/triggers/manual/paths/invoke/", Format::Teams),
            ("v1/spaces/A/messages?key=a", Format::GoogleChat),
        ] {
            let url = format!("https://chat.example.com:443/{path}");
            assert_eq!((Format::of("", &url), Format::of("teams", &url)), (format, Format::Teams), "{path}");
        }
    }

    #[test]
    fn text_cannot_mention_everyone_or_disguise_a_link() {
        let sent =
            |format: Format| format.body("<users/all> @Here a@b [x](y)").to_string().replace('\u{200b}', "_");
        assert_eq!(sent(Format::Slack), r#"{"text":"&lt;users/all&gt; @_Here a@b [x]_(y)"}"#);
        assert_eq!(sent(Format::GoogleChat), r#"{"text":"<_users/all> @Here a@b [x]_(y)"}"#);
        assert_eq!(Format::Discord.body("@here")["allowed_mentions"], json!({"parse": []}));
    }

    #[test]
    fn messages_fit_the_limits_of_discord_and_teams() {
        for unit in ["", "é", "😀", "](", "\u{1}"] {
            let text = unit.repeat(5_000);
            let length = Format::Discord.body(&text)["content"].as_str().unwrap().encode_utf16().count();
            assert!((1..=2_000).contains(&length), "{unit}: {length}");
            assert!(Format::Teams.body(&text).to_string().len() < 20_000, "{unit}");
        }
    }
}
