//! Parses the priority and the placement strategy of a service, for flags and Compose files.

use berth_proto::ecs::v1::{PlacementStrategy, PlacementStrategyList};
use berth_proto::scheduler::v1::WhatIfRequest;

use crate::context::Session;
use crate::failure::{Exit, Failure};

/// The tag in which the controllers store a service's priority.
pub const PRIORITY_TAG: &str = "berth:priority";
/// The tag's value on a service that expires, and was given no priority.
pub const PREVIEW: &str = "preview";

/// A placement strategy, or `None` for the word `default`.
pub type Choice = Option<PlacementStrategy>;

pub fn priority(text: &str) -> Result<i32, String> {
    let number = text.parse().ok().filter(|it| (-1000..=1000).contains(it));
    number.ok_or_else(|| format!("`{text}` is not a whole number from -1000 to 1000"))
}

pub fn choice(text: &str) -> Result<Choice, String> {
    (text != "default").then(|| crate::syntax::placement_strategy(text)).transpose()
}

/// Returns the strategies to set, or `None` if none was chosen. An empty list selects the default.
pub fn strategies(choices: &[Choice]) -> Result<Option<PlacementStrategyList>, String> {
    if choices.len() > 1 && choices.contains(&None) {
        return Err("the placement strategy `default` cannot be combined with another".to_owned());
    }
    let items = choices.iter().flatten().cloned().collect();
    Ok((!choices.is_empty()).then_some(PlacementStrategyList { items }))
}

/// Fails if the controllers would ignore `setting`, which is a priority or the strategy of an Express service.
pub async fn require_support(session: &Session, setting: &str) -> Result<(), Failure> {
    // WhatIf came with these settings. It rejects a zone together with services before it does any work.
    let probe = WhatIfRequest {
        cluster: session.cluster.clone(),
        availability_zone: "-".to_owned(),
        services: vec!["-".to_owned()],
        ..Default::default()
    };
    match session.client.call(probe).await {
        Err(failure) if failure.is_unknown_operation() => {
            Err(Failure::rejected(format!("{setting} needs controllers that are newer than 0.5.0"))
                .hint("run `berth upgrade`, or leave the setting out"))
        }
        Err(failure) if failure.exit != Exit::Rejected => Err(failure),
        _ => Ok(()),
    }
}
