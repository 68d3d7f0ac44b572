//! The validation steps that all placeholders share.

use berth_state::command::Command;
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::limits::PLACEHOLDERS;
use berth_types::core::tag;
use berth_types::placeholder::{Command as Change, Placeholder};

pub mod kms;
pub mod rds;

/// The size of the largest setting. Source: KMS quotas, "Key policy document size".
const SETTING_BYTES: usize = 32 << 10;

/// A copy of a placeholder, with its name.
struct Found {
    name: String,
    value: Placeholder,
}

fn find(name: &str, view: &State) -> Option<Found> {
    Some(Found { name: name.to_owned(), value: Placeholder::clone(view.placeholders.get(name)?) })
}

fn all<'a>(prefix: &'a str, view: &'a State) -> impl Iterator<Item = Found> {
    view.placeholders.keys().filter(move |name| name.starts_with(prefix)).filter_map(|name| find(name, view))
}

fn arn(service: &str, name: &str, view: &State) -> String {
    let scope = view.scope();
    format!("arn:{}:{service}:{}:{}:{name}", scope.partition, scope.region, scope.account)
}

fn delete(names: Vec<String>) -> Command {
    Command::Placeholder(Box::new(Change::Delete(names)))
}

// === impl Found ===

impl Found {
    fn new(name: String) -> Self {
        Self { name, value: Placeholder::default() }
    }

    fn get(&self, setting: &str) -> Option<String> {
        self.value.settings.get(setting).cloned()
    }

    /// Sets a setting, or removes it if `text` is empty.
    fn with(mut self, setting: &str, text: &str) -> Self {
        self.value.settings.insert(setting.to_owned(), text.to_owned());
        self.value.settings.retain(|_, text| !text.is_empty());
        self
    }

    fn with_tags<'a>(mut self, tags: impl Iterator<Item = (&'a str, &'a str)>) -> Self {
        self.value.tags.extend(tags.map(|(key, value)| (key.to_owned(), value.to_owned())));
        self
    }

    fn without_tags(mut self, keys: &[String]) -> Self {
        self.value.tags.retain(|key, _| !keys.contains(key));
        self
    }

    fn put(self, view: &State) -> Result<Command, ApiError> {
        if self.value.generation == 0 && view.placeholders.len() >= PLACEHOLDERS {
            let text =
                format!("A region can have at most {PLACEHOLDERS} KMS keys, aliases and DB subnet groups.");
            return Err(ApiError::new(Exception::LimitExceeded, text));
        }
        if let Some((name, _)) = self.value.settings.iter().find(|(_, text)| text.len() > SETTING_BYTES) {
            return Err(ApiError::invalid(format!("{name} can have at most {SETTING_BYTES} bytes.")));
        }
        let tags = self.value.tags.clone().into_iter().map(|(key, value)| tag::Tag { key, value });
        tag::parse(&tag::render(&Vec::from_iter(tags)))?;
        Ok(Command::Placeholder(Box::new(Change::Put(self.name, self.value))))
    }
}
