//! Tests of address blocks: parsing, allocation, and that no two instances share a block.

use core::net::Ipv4Addr;
use std::collections::BTreeSet;

use berth_types::core::id::InstanceId;
use berth_types::core::id::TaskId;
use berth_types::ec2::network::*;

use crate::command::Command;
use crate::fixture::{self, Machine};

fn block(text: &str) -> Block {
    text.parse().expect("the CIDR block is valid")
}

fn placed(number: u128, place: &str) -> Command {
    let mut instance = fixture::instance(number, "a", 1024, 1024);
    instance.network =
        Some(InstanceNetwork { address: Ipv4Addr::new(10, 0, 0, 1), block: block(place), public_key: None });
    Command::RegisterInstance(Box::new(instance))
}

#[test]
fn a_block_round_trips_through_text() {
    for text in ["100.64.0.0/10", "10.1.2.0/24", "0.0.0.0/0", "10.0.0.7/32"] {
        assert_eq!(block(text).to_string(), text);
    }
    for text in ["10.0.0.1/24", "10.0.0.0", "10.0.0.0/33", "ten/8", ""] {
        assert!(text.parse::<Block>().is_err(), "{text}");
    }
}

#[test]
fn blocks_overlap_when_one_contains_the_other() {
    let rows = [
        ("10.0.0.0/8", "10.1.0.0/16", true),
        ("10.1.0.0/16", "10.0.0.0/8", true),
        ("10.1.0.0/24", "10.1.1.0/24", false),
        ("0.0.0.0/0", "10.1.1.0/24", true),
    ];
    for (one, other, expected) in rows {
        assert_eq!(block(one).overlaps(block(other)), expected, "{one} and {other}");
    }
}

#[test]
fn tasks_get_neither_the_first_address_nor_the_last() {
    let addresses: Vec<String> = block("10.0.0.8/30").task_addresses().map(|one| one.to_string()).collect();
    assert_eq!(addresses, ["10.0.0.9", "10.0.0.10"]);
    assert_eq!(block("10.0.0.0/24").task_addresses().count(), 254);
}

#[test]
fn a_block_is_not_allocated_twice_while_it_is_in_use() {
    let mut machine = Machine::new();
    let addressing = Addressing { range: block("10.0.0.0/22"), block_prefix: 24, ..Addressing::DEFAULT };
    let mut given = BTreeSet::new();
    for number in 1..=4 {
        let free = machine
            .state
            .choose_block(&addressing, InstanceId::new(number))
            .expect("the range has four blocks");
        assert!(given.insert(free), "{free} is given twice");
        machine.must_apply(placed(number, &free.to_string()));
    }
    assert_eq!(machine.state.choose_block(&addressing, InstanceId::new(9)), None);
    assert!(machine.state.choose_block(&addressing, InstanceId::new(2)).is_some(), "it keeps its own");
    let freed = machine
        .state
        .instance(InstanceId::new(3))
        .and_then(|it| it.network)
        .expect("the instance has a block")
        .block;
    machine.must_apply(Command::DeregisterInstance { id: InstanceId::new(3), force: false });
    assert_eq!(machine.state.choose_block(&addressing, InstanceId::new(9)), Some(freed));
}

#[test]
fn allocation_avoids_a_used_block_of_another_size() {
    let mut machine = Machine::new();
    machine.must_apply(placed(1, "10.0.0.0/23"));
    let addressing = Addressing { range: block("10.0.0.0/22"), block_prefix: 24, ..Addressing::DEFAULT };
    let free =
        machine.state.choose_block(&addressing, InstanceId::new(4)).expect("half of the range is free");
    assert!(!free.overlaps(block("10.0.0.0/23")), "{free}");
}

#[test]
fn the_index_finds_exactly_the_overlapping_blocks() {
    let sizes =
        |last: u8| [0, 28, 29, 30, 32].map(|prefix| Block::containing([10, 0, 0, last].into(), prefix));
    let blocks: Vec<Block> = (0..32).step_by(3).flat_map(sizes).collect();
    let mut machine = Machine::new();
    // Each instance gets several blocks in turn, and some are removed, so stale entries would show.
    for (number, place) in (1..=17).cycle().zip(&blocks) {
        let mut instance = fixture::instance(number, "a", 1024, 1024);
        instance.network = Some(InstanceNetwork { address: place.first(), block: *place, public_key: None });
        machine.state.put_instance(instance);
        if number == 9 {
            machine.state.remove_instance(InstanceId::new(4));
        }
        for wanted in &blocks {
            let found: BTreeSet<_> = machine.state.index.instances_overlapping(*wanted).collect();
            let scanned = machine.state.blocks_in_use().filter(|(_, block)| block.overlaps(*wanted));
            assert_eq!(found, scanned.map(|(id, _)| id).collect::<BTreeSet<_>>(), "{wanted}");
        }
    }
}

#[test]
fn apply_rejects_a_block_that_is_in_use_in_any_region() {
    let mut machine = Machine::new();
    machine.must_apply(placed(1, "10.0.0.0/24"));
    assert!(machine.apply(placed(2, "10.0.0.128/25")).is_err());
    let europe = berth_types::core::id::Region::new("eu-west-1");
    machine.must_apply(Command::CreateCluster(fixture::cluster()).in_region(Some(&europe)));
    assert!(machine.apply(placed(2, "10.0.0.0/24").in_region(Some(&europe))).is_err());
    machine.must_apply(placed(2, "10.0.1.0/24").in_region(Some(&europe)));
    assert!(machine.apply(placed(3, "10.0.1.0/24")).is_err());
    machine.must_apply(placed(1, "10.0.0.0/24"));
}

#[test]
fn network_ids_are_derived_from_the_task_id_and_address() {
    let task = TaskId::new(0xabc);
    assert_eq!(attachment_id(task), "00000000-0000-0000-0000-000000000abc");
    assert_eq!(interface_id(TaskId::new(u128::MAX)), "eni-fffffffffffffffff");
    assert_eq!(format_mac_address(mac_address_for(Ipv4Addr::new(100, 64, 1, 2))), "0a:58:64:40:01:02");
    assert_eq!(host_name(Ipv4Addr::new(100, 64, 1, 2)), "ip-100-64-1-2");
}

#[test]
fn an_installation_keeps_the_addressing_that_it_was_created_with() {
    let created = |initial_addressing| {
        let mut machine = Machine::new();
        let (cluster_id, scope) = ("c0ffee".to_owned(), machine.state.scope().clone());
        let bootstrap = crate::command::Bootstrap { cluster_id, scope, keys: Vec::new(), initial_addressing };
        machine.must_apply(crate::command::Command::Bootstrap(bootstrap));
        crate::state::Installation::decode_snapshot(&machine.state.encode_snapshot()).expect("it decodes")
    };
    let none = AddressingFlags::default();
    assert_eq!(created(None).addressing(&none), Addressing::ORIGINAL);
    let new = created(Some(none.initial()));
    assert_eq!(
        (new.addressing(&none).range, new.addressing(&none).overlay_only),
        (block("10.80.0.0/12"), true)
    );
    let flags = AddressingFlags { range: Some(block("10.0.0.0/22")), overlay_only: Some(false), ..none };
    let chosen = Addressing { range: block("10.0.0.0/22"), overlay_only: false, ..Addressing::DEFAULT };
    assert_eq!(new.addressing(&flags), chosen, "flags win");
    let custom = created(Some(flags.initial()));
    assert_eq!(custom.addressing(&none), chosen, "a controller without flags agrees");
    assert_eq!(custom.addressing(&AddressingFlags { block_prefix: Some(20), ..none }), chosen);
}
