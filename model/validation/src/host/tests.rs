//! Tests of join tokens, instance ownership, key renewal and re-encryption, from request to state.

use berth_state::host::view::{check_owner, sealed_values};
use berth_types::host::limits::PREVIOUS_KEY_GRACE;
use berth_types::host::{ResealedValue, SealedRecord};

use super::*;
use crate::secretsmanager::{self as secrets, SealedValue};
use crate::tests::world::World;

fn hashed(hash: &str) -> HashedToken {
    HashedToken { id: "BKJ1".to_owned(), hash: hash.to_owned() }
}

/// Creates a test state with a cluster `prod` and a join token for that cluster.
fn world(max_uses: u32) -> (World, Timestamp) {
    let mut world = World::new();
    world.cluster("prod");
    let now = world.admission().now;
    let request = pb::CreateJoinTokenRequest { cluster: "prod".to_owned(), max_uses, ..Default::default() };
    let (_, command) = create_token(&request, (&hashed("right"), None), &world.state, now).unwrap();
    world.apply(command);
    (world, now)
}

fn join_as(id: &str, hash: &str, world: &World, now: Timestamp) -> Result<Option<Command>, ApiError> {
    let request = pb::JoinHostRequest {
        host_name: format!("name of {id}"),
        agent_public_key: vec![1; 32],
        ..Default::default()
    };
    join(&request, (id, &hashed(hash)), &world.state, now)
}

fn joined(ids: &[&str]) -> (World, Timestamp) {
    let (mut world, now) = world(10);
    for id in ids {
        world.apply(join_as(id, "right", &world, now).unwrap().unwrap());
    }
    (world, now)
}

#[test]
fn a_token_needs_its_secret_and_expires() {
    let (world, now) = world(1);
    assert_eq!(join_as("host-1", "wrong", &world, now).unwrap_err().message, "The join token is not valid.");
    let expired = join_as("host-1", "right", &world, now.plus(DEFAULT_TOKEN_TTL)).unwrap_err();
    assert_eq!(expired.message, "Join token BKJ1 has expired.");
}

#[test]
fn concurrent_joins_count_each_host_once() {
    let (mut world, now) = world(1);
    let [first, retry, other] =
        ["host-1", "host-1", "host-2"].map(|id| join_as(id, "right", &world, now).unwrap().unwrap());
    world.apply(first);
    world.apply(retry);
    assert!(world.try_apply(other).is_err());
    assert_eq!(world.state.hosts().token("BKJ1").unwrap().uses, 1);
    assert_eq!(join_as("host-1", "right", &world, now.plus(TOKEN_TTL)), Ok(None));
}

#[test]
fn an_instance_has_one_owner_and_a_host_one_instance() {
    let (mut world, _) = joined(&["host-1", "host-2"]);
    let (instance, other) = (world.instance("prod"), world.instance("prod"));
    world.cluster("test");
    assert!(check_owner(None, instance, &world.state).is_ok());
    assert!(bind("host-1", instance, "test", &world.state).is_err(), "another cluster");
    world.apply(bind("host-1", instance, "prod", &world.state).unwrap().unwrap());
    for (caller, is_allowed) in [(Some("host-1"), true), (Some("host-2"), false), (None, false)] {
        assert_eq!(check_owner(caller, instance, &world.state).is_ok(), is_allowed, "{caller:?}");
    }
    assert!(bind("host-1", other, "prod", &world.state).is_err());
    assert!(bind("host-2", instance, "prod", &world.state).is_err());

    assert_eq!(revoke("name of host-2", &world.state).unwrap().0, "host-2");
    world.apply(revoke(&instance.to_string(), &world.state).unwrap().1.unwrap());
    assert!(check_owner(None, instance, &world.state).is_err(), "the shared key stays locked out");
    assert!(bind("host-1", instance, "prod", &world.state).is_err());
    world.apply(bind("host-2", instance, "prod", &world.state).unwrap().unwrap());
    assert!(!world.state.hosts().is_revoked(instance));
}

#[test]
fn only_the_current_key_renews_and_the_previous_one_expires() {
    let (mut world, now) = joined(&["host-1"]);
    let attempt = |world: &World, signer: u8, new: u8, due_before| {
        renew(
            ("host-1", Component::Agent),
            &[new; 32],
            |key| key == [signer; 32],
            (&world.state, due_before, std::time::Duration::ZERO),
        )
    };
    assert!(attempt(&world, 1, 2, now.minus(TOKEN_TTL)).is_err(), "not due");
    let later = now.plus(TOKEN_TTL);
    world.apply(attempt(&world, 1, 2, later).unwrap().unwrap());
    assert_eq!(attempt(&world, 1, 2, later), Ok(None), "a retry");
    assert!(attempt(&world, 1, 3, later).is_err());
    let key = &world.state.hosts().host("host-1").unwrap().agent;
    assert_eq!(key.accepted(key.renewed_at).count(), 2);
    assert_eq!(key.accepted(key.renewed_at.plus(PREVIOUS_KEY_GRACE)).collect::<Vec<_>>(), [&vec![2; 32]]);
}

#[test]
fn resealing_skips_a_value_that_has_changed() {
    let mut world = World::new();
    let request = berth_proto::secretsmanager::v1::CreateSecretRequest {
        name: Some("db".to_owned()),
        secret_string: Some("value".to_owned()),
        ..Default::default()
    };
    let (sealed, mut admission) = (
        SealedValue { value: Some(b"old text"), is_binary: false, matches_version: &|_| false },
        world.admission(),
    );
    world.apply(secrets::create(&request, &sealed, &world.state, &mut admission).unwrap().1.unwrap());
    for (prefix, expected) in [("other", "old text"), ("old", "new text")] {
        let record = SealedRecord::Secret("db".to_owned());
        let value =
            ResealedValue { record: record.clone(), old_prefix: prefix.into(), sealed: "new text".into() };
        world.apply(command(host::Command::Reseal(vec![value])));
        let found = sealed_values(&world.state, &world.state).find(|value| value.record == record).unwrap();
        assert_eq!(found.sealed, expected.as_bytes());
    }
}
