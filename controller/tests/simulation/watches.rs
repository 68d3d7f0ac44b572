//! Watchers follow the mixed workload through partitions and crashes.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use berth_proto::admin::v1::resource_event::Resource;
use berth_proto::admin::v1::watches_client::WatchesClient;
use berth_proto::admin::v1::{
    ResourceEventType as Type, WatchCursor, WatchResourcesRequest, WatchResourcesResponse,
};
use berth_types::watch::limits::WATCH_HISTORY;
use serde_json::json;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};

use crate::isolation::{run_each, seeds};
use crate::seeded::run_with_faults;
use crate::world::{ACCOUNT, HOME, Setup, World, scenario, simulate};

type Resources = BTreeMap<String, Resource>;

/// What a watcher has after each response with a cursor.
type Copies = RefCell<Vec<(WatchResourcesResponse, Resources)>>;

#[test]
fn a_watchers_copy_is_the_state_at_every_revision() {
    run_each(seeds(1), |seed| {
        // A controller that restarts from a snapshot has no history before it, and rightly expires the first cursor.
        simulate(seed, Setup { snapshot_entries: 20_000, ..Setup::new(3) }, async |world| {
            world.await_voters().await;
            let (copies, channels) = (Copies::default(), [0, 1, 2].map(|number| world.channel(number)));
            let faults = async {
                let workload = Box::pin(run_with_faults(&world, Duration::from_secs(20))).await;
                world.heal();
                sleep(Duration::from_secs(15)).await;
                workload
            };
            let _workload = tokio::select! { biased; () = follow(&world, &channels, &copies) => unreachable!(), workload = faults => workload };
            let copies = copies.take();
            let kinds: HashSet<_> =
                copies.iter().flat_map(|(_, copy)| copy.values().map(std::mem::discriminant)).collect();
            assert_eq!(kinds.len(), 5, "the workload has every kind of resource");
            let mut unbroken = open(&world, &channels[0], copies[0].0.cursor, false).await.unwrap();
            for (response, _) in copies[1..].iter().filter(|(it, _)| !it.events.is_empty()) {
                assert_eq!(
                    next(&mut unbroken).await.unwrap(),
                    *response,
                    "no revision is missing or repeated"
                );
            }
            for ((response, copy), channel) in copies.iter().zip(channels.iter().cycle()) {
                let list =
                    next(&mut open(&world, channel, response.cursor, true).await.unwrap()).await.unwrap();
                assert_eq!(*copy, applied(Resources::new(), &list), "at {:?}", response.cursor);
            }
        });
    });
}

#[test]
fn a_cursor_expires_with_the_changes_after_it() {
    scenario(1, async |world| {
        let (api, channel) = (world.api(), world.channel(0));
        let definition = json!({"family": "web", "container_definitions": [{"name": "web", "image": "web", "memory": 64}]});
        api.must_call("ecs.RegisterTaskDefinition", definition.clone()).await;
        let list =
            async || next(&mut open(&world, &channel, None, true).await.unwrap()).await.unwrap().cursor;
        let old = list().await;
        api.must_call("ecs.RegisterTaskDefinition", definition.clone()).await;
        sleep(Duration::from_secs(20)).await;
        let quiet = list().await;
        sleep(WATCH_HISTORY).await;
        api.must_call("ecs.RegisterTaskDefinition", definition).await;
        assert_eq!(open(&world, &channel, old, false).await.unwrap_err().code(), Code::OutOfRange);
        open(&world, &channel, quiet, false).await.expect("a cursor that has missed nothing stays valid");
    });
}

#[test]
fn a_stalled_reader_delays_nobody_and_loses_its_place() {
    /// With 20 kB each, the events exceed what HTTP/2 lets the controller send to a client that does not read.
    const CHANGES: usize = 200;
    scenario(1, async |world| {
        let (api, channel) = (world.api(), world.channel(0));
        let definition = json!({"family": "web", "container_definitions": [{"name": "web", "image": "web", "memory": 64}]});
        api.must_call("ecs.RegisterTaskDefinition", definition).await;
        api.must_call(
            "ecs.CreateService",
            json!({"service_name": "web", "task_definition": "web", "desired_count": 0}),
        )
        .await;
        sleep(Duration::from_secs(20)).await;
        let arn = format!("arn:aws:ecs:{HOME}:{ACCOUNT}:service/default/web");
        let tag = async |value: usize| {
            let tags =
                (0..50).map(|key| json!({"key": format!("{key:0128}"), "value": format!("{value:0256}")}));
            api.must_call("ecs.TagResource", json!({"resource_arn": arn, "tags": Vec::from_iter(tags)}))
                .await;
        };
        let mut stalled = open(&world, &channel, None, false).await.unwrap();
        let mut reader = open(&world, &channel, None, false).await.unwrap();
        next(&mut reader).await.unwrap();
        for value in 0..CHANGES {
            tag(value).await;
            let response =
                timeout(Duration::from_secs(1), next(&mut reader)).await.expect("the reader is not delayed");
            assert_eq!(response.unwrap().events.len(), 1);
        }
        sleep(WATCH_HISTORY).await;
        tag(CHANGES).await;
        for _ in 0..CHANGES {
            if let Err(status) = next(&mut stalled).await {
                return assert_eq!(status.code(), Code::OutOfRange);
            }
        }
        panic!("the controller kept every change for the stalled reader");
    });
}

#[test]
fn a_controller_that_is_cut_off_ends_its_watches() {
    scenario(3, async |world| {
        world.await_voters().await;
        let mut stream = open(&world, &world.channel(1), None, false).await.unwrap();
        world.others(1).for_each(|other| world.partition(1, other));
        let ended = async { while next(&mut stream).await.is_ok() {} };
        timeout(Duration::from_secs(20), ended).await.expect("the watch ends");
    });
}

/// Changes to another controller after every error, and at random moments.
async fn follow(world: &World, channels: &[Channel], copies: &Copies) {
    for channel in channels.iter().cycle() {
        let read = async {
            let cursor = copies.borrow().last().and_then(|(response, _)| response.cursor);
            let mut stream = open(world, channel, cursor, false).await?;
            while let Ok(response) = next(&mut stream).await {
                let copy = applied(
                    copies.borrow().last().map(|(_, copy)| copy.clone()).unwrap_or_default(),
                    &response,
                );
                copies.borrow_mut().push((response, copy));
            }
            Ok::<_, Status>(())
        };
        if let Ok(Err(status)) =
            timeout(Duration::from_millis(world.entropy().below(4_000)), Box::pin(read)).await
        {
            assert_ne!(status.code(), Code::OutOfRange, "every controller has this short history");
        }
        sleep(Duration::from_millis(200)).await;
    }
}

fn applied(mut copy: Resources, response: &WatchResourcesResponse) -> Resources {
    for event in &response.events {
        let old = copy.remove(&event.id);
        assert_eq!(old.is_none(), event.r#type() == Type::Added, "{event:?}");
        assert_eq!(old == event.resource, event.r#type() == Type::Removed, "{event:?}");
        if event.r#type() != Type::Removed {
            copy.insert(event.id.clone(), event.resource.clone().unwrap());
        }
    }
    copy
}

async fn open(
    world: &World,
    channel: &Channel,
    cursor: Option<WatchCursor>,
    list_only: bool,
) -> Result<Streaming<WatchResourcesResponse>, Status> {
    let mut client =
        WatchesClient::with_interceptor(channel.clone(), world.signer(&world.identity().admin_key));
    Ok(client
        .watch_resources(WatchResourcesRequest { cursor, list_only, ..Default::default() })
        .await?
        .into_inner())
}

async fn next(stream: &mut Streaming<WatchResourcesResponse>) -> Result<WatchResourcesResponse, Status> {
    let mut events = Vec::new();
    loop {
        let mut part = stream.message().await?.ok_or_else(|| Status::unavailable("the stream has ended"))?;
        events.append(&mut part.events);
        if part.cursor.is_some() {
            return Ok(WatchResourcesResponse { events, ..part });
        }
    }
}
