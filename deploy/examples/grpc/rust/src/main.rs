//! Deploys a Compose project, follows its service, and scales it from one task to two. See docs/reference/api.md.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "an example")]

use berth_client::deploy::{Deployment, Files};
use berth_client::proto::admin::v1::{WatchResourcesRequest, resource_event::Resource};
use berth_client::proto::ecs::v1::UpdateServiceRequest;
use berth_client::watch::Watch;
use berth_client::{Context, Event, Failure, Reporter};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Failure> {
    let [_, project, image] = &Vec::from_iter(std::env::args())[..] else {
        return Err(Failure::usage("usage: example PROJECT IMAGE"));
    };
    let reporter = Reporter::new(|event: Event<'_>| eprintln!("{event:?}"));
    let context = Context { reporter, ..Context::from_environment()? };
    // Without `files`, the project is compose.yaml in the current folder.
    let text = format!("{{name: {project:?}, services: {{rust: {{image: {image:?}, restart: always}}}}}}");
    let files = Files { files: vec!["-".into()], stdin: Some(text), ..Files::default() };
    Deployment::default().compose(&context, &files, &|_preview| Ok(())).await?;

    let (session, name) = (context.connect()?.for_waits(), format!("{project}-rust"));
    let request = WatchResourcesRequest {
        cluster: session.cluster.clone(),
        service: name.clone(),
        ..Default::default()
    };
    let mut watch = Watch::new(&session.client, request);
    loop {
        for event in watch.next().await?.events {
            let Some(Resource::Service(service)) = event.resource else { continue };
            println!("{name}: {} of {} running", service.running_count(), service.desired_count());
            if service.running_count() == 2 {
                return Ok(());
            }
            if service.running_count == service.desired_count {
                let (cluster, service) = (session.cluster(), service.service_name);
                session
                    .client
                    .call(UpdateServiceRequest {
                        cluster,
                        service,
                        desired_count: Some(2),
                        ..Default::default()
                    })
                    .await?;
            }
        }
    }
}
