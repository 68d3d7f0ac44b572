//! The losses after which the controllers replace no task at all.

use std::collections::BTreeSet;

use berth_planners::ecs::instance::suggests_partition;
use berth_proto::scheduler::v1::ShortfallCause as Cause;
use berth_state::state::State;
use berth_types::ecs::service::Service;
use berth_validation::placement::what_if::Question;

use crate::room::Trial;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Standstill {
    NoQuorum,
    /// Most hosts are silent, which the controllers take for a fault of their own network.
    Partition,
}

impl Standstill {
    pub(super) fn of(view: &State, question: &Question) -> Option<Self> {
        match question {
            Question::WithoutQuorum(_) => Some(Self::NoQuorum),
            Question::Without(hosts) => {
                // If no host is left, that is the plainer cause.
                let is_any_left = view.instances().any(|host| host.connected && !hosts.contains(&host.id));
                (is_any_left && suggests_partition(view, |id| hosts.contains(&id))).then_some(Self::Partition)
            }
            Question::Drain(_) | Question::Deployments(_) => None,
        }
    }

    /// Loses the hosts, and finds room for none of their tasks.
    pub(super) fn play(self, mut trial: Trial, question: &Question) -> Trial {
        let mut hosts = BTreeSet::new();
        hosts.extend(question.hosts().into_iter().flatten());
        if self == Self::NoQuorum {
            // Nobody renews the leases of the other hosts either.
            let fenced = trial.state.tasks().filter(|task| task.scheduling.is_fenced && task.is_running());
            let ended = Vec::from_iter(fenced.filter(|task| !hosts.contains(&task.instance)).cloned());
            trial.stop(ended.iter().map(|task| task.id).collect());
            for task in &ended {
                let Some(key) = task.service() else { continue };
                let needs = trial.replacements(&key, vec![task.id]);
                trial.unmet.extend(needs);
            }
        }
        trial.lose(&hosts, 0)
    }

    pub(super) fn summary(self, consequence: Option<String>) -> String {
        let (cause, outlook) = match self {
            Self::NoQuorum => (
                "the controllers would have no quorum",
                "The tasks and proxies of the other hosts keep running, but nothing is replaced or deployed.",
            ),
            Self::Partition => (
                "most hosts would be silent",
                "Berth takes that for a partition, and replaces nothing until they return or are removed.",
            ),
        };
        let consequence = consequence.map(|text| format!(", and {text}")).unwrap_or_default();
        format!("{cause}{consequence}. {outlook}")
    }

    pub(super) fn diagnose(self, service: &Service) -> (Cause, String) {
        let (cause, detail) = match self {
            Self::NoQuorum if service.settings.at_most_one => {
                (Cause::Quorum, "no controller renews its lease")
            }
            Self::NoQuorum => (Cause::Quorum, "no controller replaces its tasks"),
            Self::Partition => (Cause::Partition, "its tasks are not replaced while most hosts are silent"),
        };
        (cause, detail.to_owned())
    }
}
