//! Warns, at the end of a dry run, of tasks that would not start, and of those that would have to make room.

use std::collections::BTreeMap;

use berth_proto::scheduler::v1::{ForecastAction, WhatIfRequest, WhatIfResponse};

use berth_client::Session;
use berth_client::deploy::deployed::is_unavailable;

/// `copy` is the state on which these services were changed. A key that may not ask gets no warnings.
pub(crate) async fn warnings(copy: &Session, services: Vec<String>) -> Vec<String> {
    if services.is_empty() {
        return Vec::new();
    }
    let request = WhatIfRequest { cluster: copy.cluster.clone(), services, ..Default::default() };
    match copy.client.call(request).await {
        Ok(forecast) => describe(&forecast),
        Err(failure) if is_unavailable(&failure) => Vec::new(),
        Err(failure) => {
            vec![format!("the controllers did not check whether the tasks fit: {}", failure.message)]
        }
    }
}

fn describe(forecast: &WhatIfResponse) -> Vec<String> {
    let mut displaced = BTreeMap::<_, u32>::new();
    for step in &forecast.steps {
        let verb = match step.action() {
            ForecastAction::Move => "moved",
            ForecastAction::Stop => "stopped",
            _ => continue,
        };
        *displaced.entry((verb, &step.service, &step.needed_by)).or_default() += 1;
    }
    let displaced = displaced.into_iter().map(|((verb, service, needed_by), count)| {
        let owner = if service.is_empty() { "without a service".to_owned() } else { format!("of {service}") };
        format!("{} {owner} would be {verb} to make room for {needed_by}", tasks(count))
    });
    let lacking = forecast.shortfalls.iter().map(|it| {
        format!(
            "{} would lack {} of {}: {}",
            it.service,
            it.missing_count,
            tasks(it.desired_count),
            it.detail
        )
    });
    displaced.chain(lacking).collect()
}

fn tasks(count: u32) -> String {
    format!("{count} {}", if count == 1 { "task" } else { "tasks" })
}

#[cfg(test)]
mod tests {
    use berth_proto::scheduler::v1::ForecastAction::{Move, Start, Stop};
    use berth_proto::scheduler::v1::ForecastStep;

    use super::*;

    #[test]
    fn moves_and_stops_are_counted_by_service() {
        let steps = [(Start, "web"), (Move, "api"), (Stop, ""), (Move, "api")].map(|(action, service)| {
            ForecastStep {
                action: action.into(),
                service: service.to_owned(),
                needed_by: "web".to_owned(),
                ..Default::default()
            }
        });
        let expected = [
            "2 tasks of api would be moved to make room for web",
            "1 task without a service would be stopped to make room for web",
        ];
        assert_eq!(describe(&WhatIfResponse { steps: steps.into(), ..Default::default() }), expected);
    }
}
