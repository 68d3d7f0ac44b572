//! Compares with etcd the delay from the start of a write until the last watcher has it.
//!
//! Berth's write changes a tag of a service, and its event has the whole service. etcd's event has a value of 256 bytes.
//! The watchers share the connections of the write benchmark, and the stores take turns after every write.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use berth_client::Client;
use berth_proto::admin::v1::{ResourceKind, WatchResourcesRequest};
use berth_proto::ecs::v1 as ecs;
use berth_tests::harness::fleet::Fleet;
use futures::stream::{BoxStream, FuturesUnordered};
use futures::{StreamExt as _, TryStreamExt as _};
use tokio::time::{Instant, interval};

use super::etcd::Etcd;
use super::{CONNECTIONS, Connection, report};

/// The number of events in each response.
pub(super) type Watcher = BoxStream<'static, Result<usize, tonic::Status>>;

const WRITES: usize = 100;
/// Lets one store finish its deferred work before the next is measured.
const PAUSE: Duration = Duration::from_millis(20);

pub(crate) async fn measure() {
    let fleet = Fleet::builder().agents(0).controller_flag("--calls-per-key 1000000").start().await;
    Box::pin(compare(&fleet)).await.expect("every watcher gets every write");
    fleet.finish().await;
}

async fn compare(fleet: &Fleet) -> Result<()> {
    let (mut context, mut clients) = (fleet.library().await, Vec::new());
    for _ in 0..CONNECTIONS {
        clients.push(context.connect()?.client);
        context.overrides.endpoints.rotate_left(1);
    }
    let tag = Box::pin(create(clients[0].clone())).await?;
    fleet.berth(&["service", "wait", "web"]).await?;
    let etcds = [
        ("etcd", Etcd::start(&context.home, true).await?),
        ("etcd without TLS", Etcd::start(&context.home, false).await?),
    ];
    let mut pause = interval(PAUSE);
    for count in [1, 1_000] {
        let mut stores = vec![("Berth", tag.clone(), watchers(&clients, count).await?, Vec::new())];
        for (name, etcd) in &etcds {
            let put = etcd.connections(1).await?.remove(0);
            stores.push((name, Arc::new(move |_| put(0)), etcd.watchers(count).await?, Vec::new()));
        }
        for number in 0..WRITES {
            for (_, write, watchers, delays) in &mut stores {
                pause.reset();
                pause.tick().await;
                let began = Instant::now();
                let all = async {
                    FuturesUnordered::from_iter(watchers.iter_mut().map(event))
                        .try_collect::<()>()
                        .await
                        .map(|()| began.elapsed())
                };
                delays.push(tokio::try_join!(write(number), all)?.1);
            }
        }
        for (name, .., mut delays) in stores {
            delays.sort_unstable();
            let [low, median, high] =
                [10, 50, 90].map(|percent| delays[WRITES * percent / 100].as_secs_f64() * 1_000.0);
            report(
                &format!("from a write to the last of {count} watchers: {name}"),
                &format!("{median:.2} ms ({low:.2} to {high:.2})"),
            );
        }
    }
    Ok(())
}

/// Creates a service without tasks, and returns the function that changes its tag.
async fn create(client: Client) -> Result<Connection> {
    let web = || Some("web".to_owned());
    let container =
        ecs::ContainerDefinition { name: web(), image: web(), memory: Some(64), ..Default::default() };
    client
        .call(ecs::RegisterTaskDefinitionRequest {
            family: web(),
            container_definitions: vec![container],
            ..Default::default()
        })
        .await?;
    let request = ecs::CreateServiceRequest {
        service_name: web(),
        task_definition: web(),
        desired_count: Some(0),
        ..Default::default()
    };
    let arn = client.call(request).await?.service.and_then(|it| it.service_arn);
    Ok(Arc::new(move |number| {
        let tags = vec![ecs::Tag { key: web(), value: Some(number.to_string()) }];
        let (client, request) = (client.clone(), ecs::TagResourceRequest { resource_arn: arn.clone(), tags });
        Box::pin(async move { client.call(request).await.map(drop).context("TagResource") })
    }))
}

async fn watchers(clients: &[Client], count: usize) -> Result<Vec<Watcher>> {
    let mut all = Vec::new();
    for client in clients.iter().cycle().take(count) {
        let mut responses = client
            .open(WatchResourcesRequest { kinds: vec![ResourceKind::Service.into()], ..Default::default() })
            .await?;
        while responses.message().await?.context("the watch has ended")?.cursor.is_none() {}
        all.push(responses.map_ok(|it| it.events.len()).boxed());
    }
    Ok(all)
}

async fn event(watcher: &mut Watcher) -> Result<()> {
    while watcher.try_next().await?.context("the watch has ended")? == 0 {}
    Ok(())
}
