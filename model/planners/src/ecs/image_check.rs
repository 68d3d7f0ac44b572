//! Decides when, and at which host, each image of another registry is checked, and what the answers mean.
//!
//! Services that share an image share its checks, and each registry has one pace for the whole installation. The schedule
//! lives in the leader's memory. A new leader knows nothing until it has checked again, so recorded obstacles stay until then.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_proto::agent::v1::ImageAvailability;
use berth_proto::agent::v1::image_availability::Verdict;
use berth_proto::convention::registry_of;
use berth_types::core::id::{ClusterName, InstanceId, Region};
use berth_types::core::time::Timestamp;
use berth_types::ecs::limits::{
    DOCKER_HUB_CHECK_INTERVAL, DOCKER_HUB_CHECK_SPACING, IMAGE_CHECK_INTERVAL, IMAGE_CHECK_SPACING,
    REGISTRY_OUTAGE,
};
use berth_types::ecs::service::obstacle::{ImageFault, RegistryLogin};

/// How long after a refusal it must be repeated to count. A registry that is starting may refuse once.
const CONFIRMATION: Duration = Duration::from_secs(15);

const USUAL_PACE: Pace = Pace { spacing: IMAGE_CHECK_SPACING, interval: IMAGE_CHECK_INTERVAL };
const DOCKER_HUB_PACE: Pace = Pace { spacing: DOCKER_HUB_CHECK_SPACING, interval: DOCKER_HUB_CHECK_INTERVAL };

/// What one check answers for all the services that need it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subject {
    pub region: Option<Region>,
    pub cluster: ClusterName,
    pub reference: String,
    pub login: Option<RegistryLogin>,
    pub origin: Origin,
}

/// Where a new task would get its image.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    Registry,
    /// It has no digest, so it was probably built or loaded on the hosts.
    HostOrRegistry,
    /// Its pull policy is `never`.
    Host,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Finding {
    #[default]
    Unknown,
    Available,
    Unavailable {
        host: InstanceId,
        fault: ImageFault,
        reason: String,
    },
}

#[derive(Debug, Default)]
pub struct Schedule {
    images: BTreeMap<Subject, Progress>,
    /// When each registry may be asked again. `None` stands for the images that hosts are expected to have.
    free_at: BTreeMap<Option<String>, Timestamp>,
}

#[derive(Debug, Default)]
struct Progress {
    due_at: Timestamp,
    /// Counts the hosts that have been asked, so that they take turns.
    turn: usize,
    /// The host that failed last. It is asked until it succeeds, or hosts that differ would make the finding flap.
    suspect: Option<InstanceId>,
    /// The fault of the latest answers, and the time of the first of them.
    failing: Option<(ImageFault, Timestamp)>,
    finding: Finding,
}

#[derive(Clone, Copy)]
struct Pace {
    spacing: Duration,
    interval: Duration,
}

// === impl Schedule ===

impl Schedule {
    /// Sets the images to check. A new one comes with the host of its recorded obstacle, if it has one.
    pub fn follow(&mut self, subjects: BTreeMap<Subject, Option<InstanceId>>, now: Timestamp) {
        self.images.retain(|subject, _| subjects.contains_key(subject));
        self.free_at.retain(|_, free_at| *free_at > now);
        for (subject, suspect) in subjects {
            self.images.entry(subject).or_insert_with(|| Progress { suspect, ..Progress::default() });
        }
    }

    /// Returns the images to check now: for each registry that may be asked, the one that has waited longest.
    pub fn due(&self, now: Timestamp) -> Vec<Subject> {
        let mut chosen: BTreeMap<Option<String>, (&Subject, (bool, Timestamp))> = BTreeMap::new();
        for (subject, progress) in &self.images {
            let lane = subject.lane();
            if progress.due_at > now || self.free_at.get(&lane).is_some_and(|free_at| *free_at > now) {
                continue;
            }
            // A refusal is confirmed first, so that its report does not wait for a pass over all images.
            let rank = (!progress.awaits_confirmation(), progress.due_at);
            if chosen.get(&lane).is_none_or(|(_, best)| rank < *best) {
                chosen.insert(lane, (subject, rank));
            }
        }
        chosen.into_values().map(|(subject, _)| subject.clone()).collect()
    }

    /// Chooses which of the hosts that could run the image is asked.
    pub fn host(&self, subject: &Subject, candidates: &[InstanceId]) -> Option<InstanceId> {
        let progress = self.images.get(subject)?;
        let suspect = progress.suspect.filter(|suspect| candidates.contains(suspect));
        suspect.or_else(|| Some(candidates[progress.turn.checked_rem(candidates.len())?]))
    }

    /// Takes the result of a check that began at `now`. `answer` is `None` if no host gave one.
    pub fn record(
        &mut self,
        subject: &Subject,
        answer: Option<(InstanceId, ImageAvailability)>,
        now: Timestamp,
    ) {
        let Some(progress) = self.images.get_mut(subject) else { return };
        let pace = match answer {
            None => {
                progress.turn += 1;
                USUAL_PACE
            }
            Some((_, answer)) if answer.verdict() == Verdict::Available => {
                *progress =
                    Progress { turn: progress.turn + 1, finding: Finding::Available, ..Progress::default() };
                if answer.is_on_host { USUAL_PACE } else { subject.pace() }
            }
            // Docker Hub counts only the manifests that it serves.
            Some((host, answer)) => {
                Pace { interval: progress.fail(subject, host, answer, now), ..USUAL_PACE }
            }
        };
        progress.due_at = now.plus(pace.interval);
        self.free_at.insert(subject.lane(), now.plus(pace.spacing));
    }

    pub fn finding(&self, subject: &Subject) -> &Finding {
        self.images.get(subject).map_or(&Finding::Unknown, |progress| &progress.finding)
    }
}

// === impl Progress ===

impl Progress {
    /// Takes a negative answer, and returns the time until the next check.
    fn fail(
        &mut self,
        subject: &Subject,
        host: InstanceId,
        answer: ImageAvailability,
        now: Timestamp,
    ) -> Duration {
        let fault = match (subject.origin, answer.verdict()) {
            (Origin::HostOrRegistry | Origin::Host, _) => ImageFault::Gone,
            (Origin::Registry, Verdict::NotFound) if answer.is_denied => ImageFault::Denied,
            (Origin::Registry, Verdict::NotFound) => ImageFault::Gone,
            (Origin::Registry, _) => ImageFault::Unreachable,
        };
        let since = self.failing.filter(|(earlier, _)| *earlier == fault).map_or(now, |(_, since)| since);
        self.failing = Some((fault, since));
        self.suspect = Some(host);
        let patience = if fault == ImageFault::Unreachable { REGISTRY_OUTAGE } else { CONFIRMATION };
        if now.since(since) < patience {
            return patience.min(IMAGE_CHECK_INTERVAL);
        }
        self.finding = Finding::Unavailable { host, fault, reason: answer.reason };
        // Many failed logins can lock an account.
        if fault == ImageFault::Denied { subject.pace().interval } else { IMAGE_CHECK_INTERVAL }
    }

    fn awaits_confirmation(&self) -> bool {
        let is_refused = self.failing.is_some_and(|(fault, _)| fault != ImageFault::Unreachable);
        is_refused && !matches!(self.finding, Finding::Unavailable { .. })
    }
}

// === impl Subject ===

impl Subject {
    fn lane(&self) -> Option<String> {
        (self.origin == Origin::Registry).then(|| registry_of(&self.reference).to_owned())
    }

    fn pace(&self) -> Pace {
        if registry_of(&self.reference) == "docker.io" { DOCKER_HUB_PACE } else { USUAL_PACE }
    }
}

#[cfg(test)]
mod tests;
