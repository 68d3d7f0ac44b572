//! Tests of the pace of image checks, and of what counts as a finding.

use super::*;

const MINUTE: Duration = Duration::from_secs(60);
const HOSTS: [InstanceId; 3] = [InstanceId::new(1), InstanceId::new(2), InstanceId::new(3)];

/// A leader that checks images in simulated time.
struct Leader {
    schedule: Schedule,
    subjects: Vec<Subject>,
    now: Timestamp,
    checks: Vec<(Subject, InstanceId)>,
}

impl Leader {
    fn new(registry: &str, images: usize, origin: Origin) -> Self {
        let subject = |number| Subject {
            region: None,
            cluster: ClusterName::new("default"),
            reference: format!("{registry}/shop:{number}"),
            login: None,
            origin,
        };
        let subjects = Vec::from_iter((0..images).map(subject));
        let now = Timestamp::from_unix_ms(1_000_000);
        let mut schedule = Schedule::default();
        schedule.follow(subjects.iter().map(|subject| (subject.clone(), None)).collect(), now);
        Self { schedule, subjects, now, checks: Vec::new() }
    }

    fn run(&mut self, duration: Duration, answer_of: impl Fn(InstanceId) -> ImageAvailability) {
        for _ in 0..duration.as_secs() {
            for subject in self.schedule.due(self.now) {
                let host = self.schedule.host(&subject, &HOSTS).unwrap();
                self.schedule.record(&subject, Some((host, answer_of(host))), self.now);
                self.checks.push((subject, host));
            }
            self.now = self.now.plus(Duration::from_secs(1));
        }
    }

    fn faults(&self) -> Vec<ImageFault> {
        let fault = |subject| match self.schedule.finding(subject) {
            Finding::Unavailable { fault, .. } => Some(*fault),
            Finding::Unknown | Finding::Available => None,
        };
        self.subjects.iter().filter_map(fault).collect()
    }
}

fn answer(verdict: Verdict) -> ImageAvailability {
    ImageAvailability { verdict: verdict.into(), ..Default::default() }
}

fn denial() -> ImageAvailability {
    ImageAvailability { is_denied: true, ..answer(Verdict::NotFound) }
}

#[test]
fn each_image_gets_its_turn_within_the_pace_of_its_registry() {
    for (registry, images, expected) in
        [("r.test", 1, 240), ("r.test", 50, 4_320), ("docker.io", 1, 6), ("docker.io", 9, 18)]
    {
        let mut leader = Leader::new(registry, images, Origin::Registry);
        leader.run(360 * MINUTE, |_| answer(Verdict::Available));
        assert_eq!(leader.checks.len(), expected, "{images} at {registry}");
        for subject in &leader.subjects {
            let own = leader.checks.iter().filter(|(checked, _)| checked == subject).count();
            assert!(own.abs_diff(expected / images) <= 1, "{own} checks of {subject:?}");
        }
    }
}

#[test]
fn a_revoked_login_is_found_within_two_minutes_however_many_images_use_it() {
    for images in [1, 500] {
        let mut leader = Leader::new("r.test", images, Origin::Registry);
        leader.run(Duration::from_secs(1), |_| answer(Verdict::Available));
        leader.run(2 * MINUTE, |_| denial());
        assert_eq!(leader.faults().first(), Some(&ImageFault::Denied), "{images} images");
    }
}

#[test]
fn a_short_outage_or_one_refusal_is_no_finding_but_a_long_outage_is() {
    let mut leader = Leader::new("r.test", 1, Origin::Registry);
    leader.run(24 * MINUTE, |_| answer(Verdict::Unreachable));
    leader.run(Duration::from_secs(5), |_| denial());
    leader.run(24 * MINUTE, |_| answer(Verdict::Unspecified));
    assert_eq!(leader.faults(), []);
    leader.run(10 * MINUTE, |_| answer(Verdict::Unreachable));
    assert_eq!(leader.faults(), [ImageFault::Unreachable]);
    leader.run(2 * MINUTE, |_| answer(Verdict::Available));
    assert_eq!(leader.faults(), []);
}

#[test]
fn one_host_without_a_local_image_is_found_and_asked_until_it_has_it() {
    let mut leader = Leader::new("docker.io", 1, Origin::HostOrRegistry);
    let on_host = ImageAvailability { is_on_host: true, ..answer(Verdict::Available) };
    let answer_of = |host| if host == HOSTS[2] { denial() } else { on_host.clone() };
    leader.run(4 * MINUTE, answer_of);
    assert_eq!(leader.faults(), [ImageFault::Gone]);
    leader.checks.clear();
    leader.run(30 * MINUTE, answer_of);
    assert!(leader.checks.iter().all(|(_, host)| *host == HOSTS[2]));
    leader.run(2 * MINUTE, |_| on_host.clone());
    assert_eq!(leader.faults(), []);
}

#[test]
fn a_host_that_gives_no_answer_changes_no_finding() {
    let mut leader = Leader::new("r.test", 1, Origin::Registry);
    leader.run(MINUTE, |_| answer(Verdict::NotFound));
    leader.schedule.record(&leader.subjects[0], None, leader.now);
    assert_eq!(leader.faults(), [ImageFault::Gone]);
    assert_eq!(leader.schedule.host(&leader.subjects[0], &HOSTS[1..2]), Some(HOSTS[1]));
    assert_eq!(leader.schedule.host(&leader.subjects[0], &[]), None);
}
