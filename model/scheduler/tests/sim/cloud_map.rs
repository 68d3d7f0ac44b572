//! Cloud Map commands for the recorded Raft logs that compatibility tests replay. They cover every stored field.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use berth_state::command::Command;
use berth_state::fixture::{START, service_key};
use berth_types::servicediscovery::{
    self, Change, CloudMapService, Instance, Kind, Namespace, Operation, Records,
};

const ENDPOINT_ADDRESS: Ipv4Addr = Ipv4Addr::new(169, 254, 176, 1);

fn pairs(name: &str, value: &str) -> BTreeMap<String, String> {
    BTreeMap::from([(name.to_owned(), value.to_owned())])
}

fn namespace(id: &str, kind: Kind) -> Namespace {
    Namespace {
        id: id.to_owned(),
        name: id.to_owned(),
        kind,
        description: "of the shop".into(),
        request_id: "once".into(),
        ttl_s: 15,
        created_at: START,
        tags: pairs("team", "a"),
        generation: 1,
    }
}

fn name(id: &str) -> CloudMapService {
    CloudMapService {
        id: id.to_owned(),
        name: id.to_owned(),
        namespace: "ns-shop".into(),
        description: "asked for".into(),
        request_id: "once".into(),
        records: Some(Records { is_weighted: true, ttls_s: BTreeMap::from([("A".to_owned(), 5)]) }),
        is_checked: true,
        created_at: START,
        attributes: pairs("stage", "old"),
        tags: pairs("team", "a"),
        generation: 1,
        ..CloudMapService::default()
    }
}

/// Returns every kind of Cloud Map command, in an order in which all of them apply.
pub(crate) fn commands() -> Vec<Command> {
    let change = |change: Change| {
        let operation = Operation {
            id: "done".into(),
            kind: "CREATE_NAMESPACE".into(),
            at: START,
            targets: pairs("NAMESPACE", "ns-shop"),
        };
        Command::Discovery(Box::new(servicediscovery::Command { change, operation: Some(operation) }))
    };
    let instance = Instance {
        attributes: pairs("AWS_INSTANCE_IPV4", "10.0.0.1"),
        request_id: "once".into(),
        is_ill: true,
    };
    let registered = |id: &str| Change::PutInstance {
        name: "srv-api".into(),
        id: id.to_owned(),
        instance: instance.clone(),
    };
    let connected = CloudMapService {
        owner: Some(service_key("gone")),
        endpoint: Some(ENDPOINT_ADDRESS),
        ..name("srv-connected")
    };
    vec![
        change(Change::PutNamespace(Box::new(namespace("ns-shop", Kind::Private)))),
        change(Change::PutNamespace(Box::new(namespace("ns-gone", Kind::Http)))),
        change(Change::DeleteNamespace("ns-gone".into())),
        change(Change::PutName(Box::new(name("srv-api")))),
        change(Change::PutName(Box::new(name("srv-gone")))),
        change(Change::DeleteName("srv-gone".into())),
        change(registered("by-hand")),
        change(registered("gone")),
        change(Change::DeleteInstance { name: "srv-api".into(), id: "gone".into() }),
        Command::Together(vec![change(Change::PutName(Box::new(connected)))]),
    ]
}
