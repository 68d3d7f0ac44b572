//! Tests that the DNS name table that a `NameTracker` maintains incrementally equals a full recomputation. The same must
//! hold for the copies that agents build from its updates.

use berth_proto::rpc::Portable as _;
use berth_types::ec2::network::Block;
use berth_types::servicediscovery::name_update::{add_replaced, merge, set_key};
use proptest::prelude::*;

use self::world::World;
use super::*;
use crate::fixture::SeededRng;
use crate::servicediscovery::view::table::Update;
use crate::state::Installation;

mod world;

const DOMAIN: &str = "berth.example";

/// A simulated agent that can resume from digests after a reconnect, with the version of the DNS name table that was
/// last sent to it.
#[derive(Default)]
struct Agent {
    names: wire::Names,
    digests: BTreeMap<u32, u64>,
    last_sent: Option<Table>,
}

impl Agent {
    /// Sends the agent the update that brings it to `table`. Returns the number of bytes of names sent.
    fn receive_update(&mut self, table: &Table) -> usize {
        let update: Option<Update> = match self.last_sent.replace(table.clone()) {
            Some(reported) => table.update_since(&reported),
            None => Some(table.resume(&self.digests)),
        };
        let pieces: Vec<_> = update.into_iter().flatten().collect();
        let Some(last) = pieces.last() else { return 0 };
        assert_eq!(pieces.iter().filter(|piece| !piece.has_more).collect::<Vec<_>>(), [last]);
        let bytes: Vec<u8> = pieces.iter().flat_map(|piece| piece.names.clone()).collect();
        let mut news = wire::Names::read(&bytes).expect("the update is a valid Names message");
        add_replaced(&self.names, &last.replaced_parts, &mut news);
        merge(&mut self.names, news);
        self.digests.extend(&last.digests);
        self.digests.retain(|_, digest| *digest != 0);
        bytes.len()
    }
}

/// Computes the expected DNS names from scratch, including the clients that proxies admit to each Service Connect
/// endpoint.
fn expected(view: &Installation) -> wire::Names {
    let mut names = dns::Names::of(view).with_balancers(view, DOMAIN).snapshot();
    crate::route53::view::add_changes(
        view.route53(),
        &route53::Tables::default(),
        &view.scope().region,
        &mut names,
    );
    let listeners = connect::listeners(view).0;
    let secure: Vec<_> = connect::endpoints(view).filter(connect::Endpoint::is_secure).collect();
    for name in &mut names.names {
        name.relay = listeners.iter().find(|it| it.address == name.endpoint).map(|it| wire::NameRelay {
            port: it.port,
            is_restricted: it.is_restricted,
            sources: it.sources.clone(),
            barred: it.barred.clone(),
            ..Default::default()
        });
        if secure.iter().filter_map(|it| it.name.endpoint).any(|it| it.to_string() == name.endpoint) {
            name.instances.clear();
        }
    }
    normalize(names)
}

/// Normalises a DNS name table for comparison: sorts the entries, and replaces the access rules of each Service Connect
/// relay with the client addresses that they admit.
fn normalize(mut names: wire::Names) -> wire::Names {
    let sets = std::mem::take(&mut names.sets);
    for relay in names.names.iter_mut().filter_map(|name| name.relay.as_mut()) {
        let admits = |address: &Ipv4Addr| {
            let in_blocks =
                |all: &[String]| all.iter().any(|it| it.parse().is_ok_and(|it: Block| it.contains(*address)));
            let in_sets = |ids: &[String]| {
                let pieces = sets.iter().filter(|set| ids.iter().any(|id| set.key == set_key(id, *address)));
                pieces.flat_map(|set| &set.hosts).any(|host| *host == address.octets()[3])
            };
            let is_barred =
                in_blocks(&relay.barred) || (in_sets(&relay.barred_sets) && !in_sets(&relay.exempt_sets));
            (!relay.is_restricted || in_blocks(&relay.sources) || in_sets(&relay.source_sets)) && !is_barred
        };
        let sources = world::addresses().filter(admits).map(|address| address.to_string()).collect();
        *relay = wire::NameRelay { port: relay.port, sources, ..Default::default() };
    }
    names.names.sort_by(|one, other| one.name.cmp(&other.name));
    names.balancers.sort_by(|one, other| one.name.cmp(&other.name));
    names.networks.sort_by(|one, other| one.group_id.cmp(&other.group_id));
    names.records.sort_by_key(record_key);
    names.hosted.get_or_insert_default();
    names
}

fn fresh(view: &Installation) -> Table {
    let mut follower = NameTracker::new(DOMAIN);
    follower.update(view, view.route53());
    follower.table
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 16, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn follower_and_agents_match_the_full_computation(seed in any::<u64>()) {
        let (mut dice, mut world, mut follower) = (SeededRng::new(seed), World::new(), NameTracker::new(DOMAIN));
        let (mut agent, mut legacy, mut legacy_told) = (Agent::default(), wire::Names::default(), None);
        for _ in 0..60 {
            (0..=dice.below(3)).for_each(|_| world.step(&mut dice));
            let view = &world.state;
            follower.update(view, view.route53());
            prop_assert!(follower.is_current(view, view.route53()));
            let table = fresh(view);
            prop_assert_eq!(follower.table(), &table);
            if dice.percent(50) {
                continue;
            }
            let expected = expected(view);
            if dice.percent(30) {
                // The agent reconnects, perhaps to a controller that has just started.
                agent.last_sent = None;
                agent.receive_update(if dice.percent(50) { &table } else { follower.table() });
            } else {
                agent.receive_update(follower.table());
            }
            prop_assert_eq!(&normalize(agent.names.clone()), &expected);
            if let Some(news) = follower.table().expanded_update_since(legacy_told.as_ref()) {
                merge(&mut legacy, news);
            }
            legacy_told = Some(table);
            prop_assert!(legacy.sets.is_empty());
            prop_assert_eq!(&normalize(legacy.clone()), &expected);
        }
    }
}

#[test]
fn an_agent_that_missed_a_change_receives_no_more_than_one_that_stayed_connected() {
    let (mut world, mut follower) = (World::of_one_group(250, 2), NameTracker::new(DOMAIN));
    let (mut connected, mut absent) = (Agent::default(), Agent::default());
    for number in 0..8 {
        follower.update(&world.state, world.state.route53());
        absent.last_sent = None;
        assert_eq!(absent.receive_update(follower.table()), connected.receive_update(follower.table()));
        world.state.remove_task(berth_types::core::id::TaskId::new(number));
    }
}

#[test]
fn update_and_reconnect_costs_do_not_grow_with_the_fleet() {
    let [small, large] = [20, 200].map(|services| {
        let mut world = World::of_one_group(services, 5);
        let (mut follower, mut agent) = (NameTracker::new(DOMAIN), Agent::default());
        let mut hear = |world: &World, agent: &mut Agent| {
            follower.update(&world.state, world.state.route53());
            agent.receive_update(follower.table())
        };
        let whole = hear(&world, &mut agent);
        agent.last_sent = None;
        let reconnect = hear(&world, &mut agent);
        world.remove_first_task();
        [whole, reconnect, hear(&world, &mut agent)]
    });
    assert!(large[0] > 32 << 10 && large[0] < 11 * small[0], "{small:?} {large:?}");
    assert!(large[1] == small[1] && large[2] > 0 && large[2] <= small[2] + 8, "{small:?} {large:?}");
}
