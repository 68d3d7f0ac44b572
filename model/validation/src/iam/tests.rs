//! Tests of cases that the API tests cannot set up: races between requests, and how older controllers decode stored
//! data.

use berth_proto::admin::v1::CreateAccessKeyRequest;
use berth_proto::iam::v1 as pb;
use berth_state::command::Command;
use berth_state::state::Installation;
use berth_types::iam::access_key::{AccessKey, KeyStatus};
use serde::Deserialize;

use super::access_key::{self, GeneratedKey};
use super::identity::Identity;
use super::{group, managed_policy, user};
use crate::tests::world::World;

const POLICY: &str = r#"{"Statement": {"Effect": "Allow", "Action": "*", "Resource": "*"}}"#;

fn generated_key(id: &str) -> GeneratedKey {
    GeneratedKey { id: id.to_owned(), sealed_secret: Vec::new() }
}

fn create_key(world: &mut World, id: &str, role: &str, lifetime_s: Option<u64>) -> Command {
    let request = CreateAccessKeyRequest { role: role.to_owned(), lifetime_s, ..Default::default() };
    let mut admission = world.admission();
    let (_, command) =
        access_key::create(&request, &generated_key(id), "r", &world.state, &mut admission).unwrap();
    world.apply(command.clone());
    command
}

/// Creates a world with the user `ana`, the group `team` and a managed policy. Returns the world and the policy's ARN.
fn entities() -> (World, String) {
    let mut world = World::new();
    let mut admission = world.admission();
    let request = pb::CreateUserRequest { user_name: Some("ana".into()), ..Default::default() };
    world.apply(user::create(&request, &world.state, &mut admission).unwrap().1);
    let request = pb::CreateGroupRequest { group_name: Some("team".into()), path: None };
    world.apply(group::create(&request, &world.state, &mut admission).unwrap().1);
    let request = pb::CreatePolicyRequest {
        policy_name: Some("p".into()),
        policy_document: Some(POLICY.into()),
        ..Default::default()
    };
    let (policy, command) = managed_policy::create(&request, &world.state, &mut admission).unwrap();
    world.apply(command);
    let arn = policy.arn(world.state.scope());
    (world, arn)
}

#[test]
fn the_second_of_two_conflicting_requests_is_rejected() {
    let (mut world, arn) = entities();
    let (admission, view) = (world.admission(), world.state.clone());
    let (user_name, group_name) = (Some("ana".to_owned()), Some("team".to_owned()));
    let new_key = pb::CreateAccessKeyRequest { user_name: user_name.clone() };
    let join = pb::AddUserToGroupRequest { user_name: user_name.clone(), group_name: group_name.clone() };
    let attach = Identity::User("ana").attach(&arn, &view).unwrap().1;
    let pairs = [
        (
            access_key::create_for_user(&new_key, &generated_key("K"), &view, &admission).unwrap().1,
            user::delete(&pb::DeleteUserRequest { user_name }, &view).unwrap().1,
        ),
        (
            group::add_user(&join, &view).unwrap().1,
            group::delete(&pb::DeleteGroupRequest { group_name }, &view).unwrap().1,
        ),
        (
            attach.clone(),
            managed_policy::delete(&pb::DeletePolicyRequest { policy_arn: Some(arn) }, &view).unwrap().1,
        ),
        (attach, Identity::User("ana").put_policy("own", POLICY, &view).unwrap().1),
    ];
    for (one, other) in pairs {
        for (first, second) in [(one.clone(), other.clone()), (other, one)] {
            world.state = view.clone();
            assert_eq!(first.level(), 13);
            world.apply(first);
            assert!(world.try_apply(second.clone()).is_err(), "{second:?}");
            assert_eq!(Installation::decode_snapshot(&world.state.encode_snapshot()).unwrap(), world.state);
        }
    }
}

#[test]
fn only_a_permanent_administrator_key_can_replace_the_last_one() {
    let mut world = World::new();
    create_key(&mut world, "FIRST", "", None);
    create_key(&mut world, "EXPIRING", "admin", Some(60));
    create_key(&mut world, "DEPLOYER", "deployer", None);
    assert!(access_key::delete("FIRST", &world.state).is_err());
    assert!(access_key::set_status("FIRST", KeyStatus::Disabled, &world.state).is_err());
    for id in ["EXPIRING", "DEPLOYER"] {
        world.apply(access_key::delete(id, &world.state).unwrap().1);
    }
    assert_eq!(world.state.users().count(), 0, "the deployer's user is deleted with its key");
    create_key(&mut world, "SECOND", "admin", None);
    assert!(access_key::delete("FIRST", &world.state).is_ok());
}

#[test]
fn an_older_controller_cannot_read_a_limited_key_as_an_administrator() {
    /// The access key roles that older controllers know (before feature level 13).
    #[derive(Debug, PartialEq, Deserialize)]
    enum OldRole {
        Admin,
        Agent,
        Peer,
        Proxy,
        Task,
    }
    #[derive(Deserialize)]
    struct OldKey {
        role: OldRole,
    }
    let mut world = World::new();
    let rows = [("A", "admin", None, 0), ("B", "admin", Some(60), 13), ("C", "viewer", None, 13)];
    for (id, role, lifetime_s, level) in rows {
        assert_eq!(create_key(&mut world, id, role, lifetime_s).level(), level);
        let key = world.state.access_key(id).unwrap();
        let bytes = berth_types::core::messagepack::to_vec(key);
        assert_eq!(berth_types::core::messagepack::from_slice::<AccessKey>(&bytes).unwrap(), *key);
        let old = berth_types::core::messagepack::from_slice::<OldKey>(&bytes).ok().map(|key| key.role);
        assert_eq!(old, (level == 0).then_some(OldRole::Admin), "{role} {lifetime_s:?}");
    }
}

#[test]
fn a_concurrent_update_does_not_restore_a_removed_client_id() {
    let mut world = World::new();
    let request = pb::CreateOpenIdConnectProviderRequest {
        url: Some("https://ci.example.com".into()),
        client_ids: vec!["old".into()],
        ..Default::default()
    };
    let admission = world.admission();
    let (place, command) = super::provider::create(&request, &world.state, &admission).unwrap();
    world.apply(command);
    let arn = world.state.scope().identity_provider(&place);
    let (_, tagging) = super::provider::tag(&arn, &[], &["team".into()], &world.state).unwrap();
    world
        .apply(super::provider::update(&arn, &world.state, |provider| provider.audiences.clear()).unwrap().1);
    assert!(world.try_apply(tagging).is_err());
    assert!(world.state.identity_provider(&place).unwrap().audiences.is_empty());
}
