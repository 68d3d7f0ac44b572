//! Tests that regions are isolated: a command in one region behaves as if no other region existed.

use berth_types::core::error::Exception;
use berth_types::core::id::Region;
use berth_types::core::limits::REGIONS;
use berth_types::secretsmanager::command::ChangeSecret;
use berth_types::ssm::command::PutParameter;
use berth_types::ssm::parameter::{ParameterType, ParameterVersion};
use proptest::prelude::*;

use super::arbitrary::command;
use crate::command::{Command, Envelope, Outcome, Rejection};
use crate::fixture::{self, Machine, START, SeededRng};
use crate::state::invariant::check;
use crate::state::snapshot::DecodeError;
use crate::state::{Installation, State};

fn europe() -> Region {
    Region::new("eu-west-1")
}

fn in_europe(command: Command) -> Command {
    command.in_region(Some(&europe()))
}

/// Returns a copy of `state` with its region, revision and ARN scope (partition, region and account) cleared, so that
/// it can be compared with the state of a single-region installation.
fn without_region_identity(state: &State) -> State {
    let mut state = state.clone();
    (state.region, state.revision, state.scope) = Default::default();
    state
}

/// Returns an empty installation whose ARNs name the second region, `eu-west-1`.
fn empty() -> Installation {
    let mut state = Installation::default();
    state.scope.region = europe().to_string();
    state
}

fn instance(number: u64) -> Command {
    let instance = fixture::instance(u128::from(number), "a", 1024, 1024);
    Command::RegisterInstance(Box::new(instance))
}

/// Returns whether `command` registers an instance whose id or address block is already in use in `other`.
fn is_taken(other: &Installation, command: &Command) -> bool {
    let Command::RegisterInstance(offer) = command else { return false };
    let wanted = offer.network.map(|place| place.block);
    other.instance(offer.id).is_some()
        || other.blocks_in_use().any(|(_, block)| wanted.is_some_and(|wanted| wanted.overlaps(block)))
}

fn is_installation_wide(command: &Command) -> bool {
    command.is_installation_wide()
        || matches!(
            command,
            Command::PutRole(_)
                | Command::DeleteRole(_)
                | Command::PutIdentityProvider(_)
                | Command::DeleteIdentityProvider(_)
        )
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn each_region_behaves_as_if_it_were_the_only_one(seeds in proptest::collection::vec(any::<u64>(), 1..150)) {
        let mut whole = Installation::default();
        let (mut here, mut over_there) = (Installation::default(), empty());
        for (revision, seed) in (1..).zip(seeds) {
            let mut dice = SeededRng::new(seed);
            let is_here = dice.percent(50);
            let (twin, other) =
                if is_here { (&mut here, &over_there) } else { (&mut over_there, &here) };
            let command = command(twin, START, &mut dice);
            let is_for_neither = is_taken(other, &command) || (!is_here && is_installation_wide(&command));
            let addressed = if is_here { command.clone() } else { in_europe(command.clone()) };
            let envelope = |command| Envelope { command, issued_at: START, traceparent: None };
            let applied = whole.apply(revision, &envelope(addressed));
            let violations = check(&whole);
            prop_assert!(violations.is_empty(), "{violations:?} after {command:?}");
            if is_for_neither {
                prop_assert!(applied.reply.is_err() && applied.changes.is_empty(), "{command:?}");
                continue;
            }
            let expected = twin.apply(revision, &envelope(command));
            prop_assert_eq!((&applied.reply, &applied.changes), (&expected.reply, &expected.changes));
            if !is_here && over_there.is_vacant() {
                over_there = empty();
            }
            prop_assert!(without_region_identity(&whole) == without_region_identity(&here), "the deployment's own region is another");
            let europe = std::sync::Arc::new(whole.clone()).in_region(Some(&europe()));
            prop_assert!(without_region_identity(&europe) == without_region_identity(&over_there), "the other region is another");
        }
        let bytes = whole.encode_snapshot();
        prop_assert!(Installation::decode_snapshot(&bytes).expect("this build wrote the snapshot") == whole);
    }
}

#[test]
fn arns_and_changes_name_the_region() {
    let mut machine = Machine::new();
    machine.must_apply(in_europe(Command::CreateCluster(fixture::cluster())));
    let envelope = Envelope { command: in_europe(instance(1)), issued_at: START, traceparent: None };
    let applied = machine.state.apply(9, &envelope);
    assert_eq!((applied.region, applied.reply), (Some(europe()), Ok(Outcome::Applied)));
    let view = std::sync::Arc::new(machine.state);
    let there = view.in_region(Some(&europe()));
    let arn = there.scope().cluster(&fixture::cluster().name);
    assert_eq!(arn, format!("arn:aws:ecs:eu-west-1:000000000000:cluster/{}", fixture::CLUSTER));
    assert_eq!((view.instances().count(), there.instances().count()), (0, 1));
    assert!(
        there.addressed(instance(2)).is_installation_wide(),
        "it is addressed, which a region has no part in"
    );
    assert_eq!(view.addressed(instance(2)), instance(2));
}

#[test]
fn naming_the_home_region_is_the_same_as_naming_no_region() {
    let mut machine = Machine::new();
    let own = Region::new(&machine.state.scope().region);
    machine.must_apply(instance(1).in_region(Some(&own)));
    assert_eq!(machine.state.instances().count(), 1);
    assert_eq!(machine.state.every_region().count(), 1);
}

#[test]
fn an_instance_belongs_to_only_one_region() {
    let mut machine = Machine::new();
    machine.must_apply(in_europe(Command::CreateCluster(fixture::cluster())));
    machine.must_apply(instance(1));
    let Err(Rejection::Refused(rejection)) = machine.apply(in_europe(instance(1))) else {
        panic!("accepted")
    };
    assert!(rejection.message.ends_with("belongs to region us-east-1."), "{}", rejection.message);
    machine.must_apply(in_europe(instance(2)));
    assert!(machine.apply(instance(2)).is_err());
}

#[test]
fn a_region_exists_only_while_it_has_resources() {
    let mut machine = Machine::new();
    let setting = |value: Option<&str>| {
        in_europe(Command::PutAccountSetting(berth_types::ecs::command::AccountSetting {
            principal: None,
            name: "containerInsights".into(),
            value: value.map(str::to_owned),
        }))
    };
    assert!(machine.apply(in_europe(instance(1))).is_err(), "there is no cluster");
    assert_eq!(machine.state.every_region().count(), 1);
    machine.must_apply(setting(Some("enabled")));
    assert_eq!(machine.state.every_region().count(), 2);
    machine.must_apply(setting(None));
    assert_eq!(machine.state.every_region().count(), 1);
}

#[test]
fn a_region_with_only_a_parameter_or_a_secret_is_retained() {
    let parameter = PutParameter {
        tags: Default::default(),
        name: "/db".to_owned(),
        version: ParameterVersion {
            version: 1,
            kind: ParameterType::String,
            sealed_value: vec![1],
            description: String::new(),
            allowed_pattern: String::new(),
            key_id: String::new(),
            tier: "Standard".to_owned(),
            data_type: "text".to_owned(),
            written_at: START,
            written_by: "somebody".to_owned(),
            labels: Vec::new(),
        },
    };
    let secret = ChangeSecret {
        evicted: None,
        name: "db".to_owned(),
        seen: 0,
        suffix: "AbCdEf".to_owned(),
        description: None,
        key_id: None,
        version: None,
        deletion: None,
        tags: None,
    };
    let rows = [
        (Command::PutParameter(Box::new(parameter)), (true, false)),
        (Command::ChangeSecret(Box::new(secret)), (false, true)),
    ];
    for (command, kept) in rows {
        let mut machine = Machine::new();
        machine.must_apply(in_europe(command));
        let view = std::sync::Arc::new(machine.state).in_region(Some(&europe()));
        assert_eq!((view.parameter("/db").is_some(), view.secret("db").is_some()), kept);
    }
}

#[test]
fn the_number_of_regions_is_limited() {
    let mut machine = Machine::new();
    for number in 0..REGIONS {
        let region = Region::new(&format!("r{number}"));
        machine.must_apply(Command::CreateCluster(fixture::cluster()).in_region(Some(&region)));
    }
    let one_more = in_europe(Command::CreateCluster(fixture::cluster()));
    let Err(Rejection::Refused(rejection)) = machine.apply(one_more) else { panic!("accepted") };
    assert_eq!(rejection.exception, Exception::LimitExceeded);
    let known = Command::CreateCluster(fixture::cluster()).in_region(Some(&Region::new("r7")));
    assert_eq!(machine.apply(known), Ok(Outcome::Unchanged));
}

#[test]
fn the_snapshot_version_is_1_for_one_region_and_2_for_several() {
    let mut machine = Machine::new();
    assert_eq!(machine.state.encode_snapshot()[0], 1);
    machine.must_apply(in_europe(Command::CreateCluster(fixture::cluster())));
    let mut bytes = machine.state.encode_snapshot();
    assert_eq!(bytes[0], 2);
    assert_eq!(Installation::decode_snapshot(&bytes).expect("this build wrote the snapshot"), machine.state);
    bytes[0] = 3;
    assert!(matches!(Installation::decode_snapshot(&bytes), Err(DecodeError::Version { found: 3 })));
}

#[test]
fn a_snapshot_has_the_fields_that_earlier_versions_require_of_every_region() {
    #[derive(serde::Deserialize)]
    struct Earlier {
        revision: u64,
        cluster_id: String,
        keys: std::collections::BTreeMap<String, ()>,
        #[serde(default)]
        regions: std::collections::BTreeMap<String, Self>,
    }
    let mut machine = Machine::new();
    machine.state.cluster_id = "c0ffee".into();
    machine.must_apply(in_europe(Command::CreateCluster(fixture::cluster())));
    let bytes = machine.state.encode_snapshot();
    let read: Earlier = berth_types::core::messagepack::from_slice(&bytes[1..])
        .expect("the snapshot has every required field");
    let region = &read.regions["eu-west-1"];
    assert_eq!((read.cluster_id.as_str(), read.revision), ("c0ffee", 2));
    assert_eq!((region.cluster_id.as_str(), region.keys.len(), region.revision), ("", 0, 2));
    assert!(machine.state.stored_bytes().abs_diff(bytes.len() as u64) < 200);
}

#[test]
fn the_digest_covers_the_installation_and_every_region() {
    let mut machine = Machine::new();
    machine.must_apply(in_europe(Command::CreateCluster(fixture::cluster())));
    let changes = [Command::RaiseLevel(1), instance(1), in_europe(instance(1)), in_europe(instance(2))];
    let mut digests = std::collections::BTreeSet::new();
    for command in &changes {
        let mut state = machine.state.clone();
        state.apply(3, &Envelope { command: command.clone(), issued_at: START, traceparent: None });
        assert_eq!(Installation::decode_snapshot(&state.encode_snapshot()).unwrap().digest(), state.digest());
        digests.insert(state.digest());
    }
    assert_eq!(digests.len(), changes.len());
}
