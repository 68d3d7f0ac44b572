//! Tests of hosted zones and record sets: validation of changes, and the updates sent to agents.

use berth_proto::agent::v1 as wire;
use berth_state::command::Rejection;

use super::*;
use crate::tests::world::{World, verdict};

fn zone(world: &mut World, name: &str) -> String {
    let request = pb::CreateHostedZoneRequest {
        name: Some(name.into()),
        caller_reference: Some(name.into()),
        ..Default::default()
    };
    let mut admission = world.admission();
    let (id, command) = create(&request, &world.state, &mut admission).expect("the zone is created");
    world.apply(command);
    id
}

/// Validates a batch of record changes, each written as `ACTION NAME TYPE VALUE`.
fn batch(world: &World, id: &str, changes: &[&str]) -> Accepted<String> {
    let change = |text: &&str| {
        let words: Vec<Option<String>> = text.splitn(4, ' ').map(|word| Some(word.to_owned())).collect();
        let set = pb::ResourceRecordSet {
            name: words[1].clone(),
            r#type: words[2].clone(),
            ttl: Some(60),
            resource_records: vec![pb::ResourceRecord { value: words[3].clone() }],
            ..Default::default()
        };
        pb::Change { action: words[0].clone(), resource_record_set: Some(set) }
    };
    let change_batch = Some(pb::ChangeBatch { comment: None, changes: changes.iter().map(change).collect() });
    change_records(
        &pb::ChangeResourceRecordSetsRequest { hosted_zone_id: Some(id.into()), change_batch },
        &world.state,
    )
}

#[test]
fn a_batch_is_checked_as_a_whole() {
    let mut world = World::new();
    let id = zone(&mut world, "Shop.test.");
    world.apply(batch(&world, &id, &["CREATE WWW.shop.test A 10.0.0.1"]).expect("the record is accepted").1);
    let rows: [(&[&str], &str); 9] = [
        (&["CREATE www.shop.test. A 10.0.0.2"], "already exists"),
        (&["DELETE www.shop.test A 10.0.0.2"], "do not match"),
        (&["DELETE w.shop.test A 10.0.0.1"], "but it was not found"),
        (&["CREATE www.shop.test CNAME a.test"], "CNAME record is not permitted"),
        (&["CREATE shop.test CNAME a.test"], "CNAME record is not permitted"),
        (&["CREATE workshop.test A 10.0.0.1"], "not permitted in zone"),
        (&["CREATE a.shop.test TXT bare"], "quoted strings"),
        (&["CREATE a.shop.test SOA a b 1 1 1 1 1"], "no other SOA"),
        (&["CREATE www.shop.test CNAME a.test", "DELETE www.shop.test A 10.0.0.1"], "ok"),
    ];
    for (changes, expected) in rows {
        let said = verdict(batch(&world, &id, changes));
        assert!(if expected == "ok" { said == "ok" } else { said.contains(expected) }, "{changes:?}: {said}");
    }
    assert!(verdict(edit(&id, Edit::Delete, &world.state)).starts_with("HostedZoneNotEmpty"));
}

#[test]
fn concurrent_changes_conflict_only_over_the_same_record_set() {
    let mut world = World::new();
    let id = zone(&mut world, "shop.test");
    let [first, same, other] = ["a", "a", "b"].map(|name| {
        batch(&world, &id, &[&format!("CREATE {name}.shop.test A 10.0.0.1")])
            .expect("the record is accepted")
            .1
    });
    world.apply(first);
    world.apply(other);
    assert!(matches!(world.try_apply(same), Err(Rejection::Refused(_))));
}

#[test]
fn agents_receive_only_changes_and_a_deleted_zone_leaves_no_state() {
    let mut world = World::new();
    let id = zone(&mut world, "shop.test");
    let mut step = |change: &str| {
        let (before, mut news) = (world.state.route53().clone(), wire::Names::default());
        world.apply(batch(&world, &id, &[change]).expect("the change is accepted").1);
        berth_state::route53::view::add_changes(world.state.route53(), &before, "us-east-1", &mut news);
        assert_eq!(news.hosted, None);
        [news.records, news.gone_records]
            .map(|sets| Vec::from_iter(sets.into_iter().map(|set| set.name)).concat())
    };
    assert_eq!(step("UPSERT *.shop.test A 10.0.0.1"), ["*.shop.test", ""]);
    assert_eq!(step("DELETE \\052.shop.test A 10.0.0.1"), ["", "*.shop.test"]);
    world.apply(edit(&id, Edit::Delete, &world.state).expect("an empty zone can be deleted").1);
    assert_eq!(*world.state.route53(), route53::Tables::default());
}
