//! Support for testing deployments that shift traffic between two target groups.

use anyhow::{Context as _, Result};
use berth_proto::ecs::v1 as ecs;
use berth_proto::elb::v2 as elb;

use super::Fleet;
use super::deploy::{CONTAINER, CONTAINER_PORT};

/// A load balancer with two target groups, a production listener and a test listener.
#[derive(Clone, Debug)]
pub struct BlueGreenBalancer {
    /// The port of the production listener.
    pub port: u16,
    /// The port of the test listener.
    pub test_port: u16,
    /// The load balancer configuration to put into a service.
    pub balancer: ecs::LoadBalancer,
}

// === impl Fleet ===

impl Fleet {
    /// Creates a load balancer with two target groups. Its production and test listeners both forward to the first
    /// group.
    pub async fn create_blue_green_balancer(&self, name: &str) -> Result<BlueGreenBalancer> {
        let api = self.api();
        let (port, group) = self.create_balancer(name).await?;
        let alternate = self.create_target_group(&format!("{name}-b"), "instance").await?;
        let names = elb::DescribeLoadBalancersRequest { names: vec![name.to_owned()], ..Default::default() };
        let found = api.load_balancers.clone().describe_load_balancers(names).await?.into_inner();
        let balancer = found.load_balancers.first().context("it is there")?.load_balancer_arn.clone();
        let of_balancer =
            elb::DescribeListenersRequest { load_balancer_arn: balancer.clone(), ..Default::default() };
        let found = api.listeners.clone().describe_listeners(of_balancer).await?.into_inner();
        let production = found.listeners.first().context("it has one")?.listener_arn.clone();
        let test_port = crate::harness::port::reserve()?;
        let forward = elb::Action {
            r#type: Some("forward".to_owned()),
            target_group_arn: Some(group.clone()),
            ..Default::default()
        };
        let request = elb::CreateListenerRequest {
            load_balancer_arn: balancer,
            protocol: Some("HTTP".to_owned()),
            port: Some(test_port.into()),
            default_actions: vec![forward],
            ..Default::default()
        };
        let made = api.listeners.clone().create_listener(request).await?.into_inner();
        let balancer = ecs::LoadBalancer {
            target_group_arn: Some(group),
            container_name: Some(CONTAINER.to_owned()),
            container_port: Some(CONTAINER_PORT),
            advanced_configuration: Some(ecs::AdvancedConfiguration {
                alternate_target_group_arn: Some(alternate),
                production_listener_rule: production,
                test_listener_rule: made.listeners.first().context("made")?.listener_arn.clone(),
                role_arn: None,
            }),
            ..Default::default()
        };
        Ok(BlueGreenBalancer { port, test_port, balancer })
    }

    /// Creates the service `family` behind the load balancer `pair`, with this deployment configuration. If the service
    /// exists, forces a new deployment instead.
    pub async fn shift(
        &self,
        family: &str,
        count: i32,
        blue_green_balancer: &BlueGreenBalancer,
        configuration: ecs::DeploymentConfiguration,
    ) -> Result<()> {
        let mut services = self.api().services;
        let known = services.describe_services(ecs::DescribeServicesRequest {
            services: vec![family.to_owned()],
            ..Default::default()
        });
        if known.await?.into_inner().services.is_empty() {
            let request = ecs::CreateServiceRequest {
                service_name: Some(family.to_owned()),
                task_definition: Some(family.to_owned()),
                desired_count: Some(count),
                load_balancers: vec![blue_green_balancer.balancer.clone()],
                deployment_configuration: Some(configuration),
                ..Default::default()
            };
            services.create_service(request).await?;
        } else {
            let request = ecs::UpdateServiceRequest {
                service: Some(family.to_owned()),
                task_definition: Some(family.to_owned()),
                deployment_configuration: Some(configuration),
                force_new_deployment: Some(true),
                ..Default::default()
            };
            services.update_service(request).await?;
        }
        Ok(())
    }
}
