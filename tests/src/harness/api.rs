//! Clients for the gRPC API of one controller, which sign requests with the administrator's key.

mod retry;

use std::time::Duration;

use anyhow::{Context as _, Result};
use berth_process::clock::Clock;
use berth_process::identity::AdminIdentity;
use berth_process::net::Connector;
use berth_process::token::Signer;
use berth_proto::acm::v1::certificates_client::CertificatesClient;
use berth_proto::admin::v1::admin_client::AdminClient;
use berth_proto::admin::v1::{Controller, ListControllersRequest};
use berth_proto::capacity::v1::capacity_client::CapacityClient;
use berth_proto::cloudformation::v1::stacks_client::StacksClient;
use berth_proto::cloudwatch::v1::metrics_client::MetricsClient;
use berth_proto::discovery::v1 as discovery;
use berth_proto::ec2::v1::security_groups_client::SecurityGroupsClient;
use berth_proto::ec2::v1::vpcs_client::VpcsClient;
use berth_proto::ecr::v1::registries_client::RegistriesClient;
use berth_proto::ecs::v1 as ecs;
use berth_proto::elb::v2::listeners_client::ListenersClient;
use berth_proto::elb::v2::load_balancers_client::LoadBalancersClient;
use berth_proto::elb::v2::rules_client::RulesClient;
use berth_proto::elb::v2::target_groups_client::TargetGroupsClient;
use berth_proto::events::v1::event_bridge_client::EventBridgeClient;
use berth_proto::iam::v1::roles_client::RolesClient;
use berth_proto::logs::v1::logs_client::LogsClient;
use ecs::capacity_providers_client::CapacityProvidersClient;
use ecs::clusters_client::ClustersClient;
use ecs::container_instances_client::ContainerInstancesClient;
use ecs::service_deployments_client::ServiceDeploymentsClient;
use ecs::services_client::ServicesClient;
use ecs::task_definitions_client::TaskDefinitionsClient;
use ecs::task_sets_client::TaskSetsClient;
use ecs::tasks_client::TasksClient;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Status};

use retry::RetryingChannel;

type SignedChannel = InterceptedService<RetryingChannel, SignWithDeadline>;

/// The deadline of each call. It is longer than any of the controller's own deadlines, so a call that exceeds it will
/// never get a response.
const CALL_DEADLINE: Duration = Duration::from_secs(60);

/// The maximum number of ids that a Describe operation accepts in one call.
const DESCRIBE_MAX: usize = 100;

/// An interceptor that signs every call and sets its deadline.
#[derive(Clone, Debug)]
pub struct SignWithDeadline(Signer);

/// The gRPC clients for one controller. Cheap to clone. Rarely used clients are boxed, because many futures hold an
/// `Api`.
#[derive(Clone, Debug)]
pub struct Api {
    pub vpcs: Box<VpcsClient<SignedChannel>>,
    pub clusters: ClustersClient<SignedChannel>,
    pub task_definitions: TaskDefinitionsClient<SignedChannel>,
    pub services: ServicesClient<SignedChannel>,
    /// The client for service deployments and service revisions.
    pub service_deployments: ServiceDeploymentsClient<SignedChannel>,
    pub task_sets: TaskSetsClient<SignedChannel>,
    pub capacity_providers: CapacityProvidersClient<SignedChannel>,
    /// The client for machine drivers and their Auto Scaling groups.
    pub capacity: CapacityClient<SignedChannel>,
    pub load_balancers: LoadBalancersClient<SignedChannel>,
    pub listeners: ListenersClient<SignedChannel>,
    /// The client for the rules of load balancer listeners.
    pub rules: Box<RulesClient<SignedChannel>>,
    pub roles: Box<RolesClient<SignedChannel>>,
    pub target_groups: TargetGroupsClient<SignedChannel>,
    pub security_groups: Box<SecurityGroupsClient<SignedChannel>>,
    /// The client for Cloud Map namespaces.
    pub namespaces: Box<discovery::namespaces_client::NamespacesClient<SignedChannel>>,
    /// The client for Cloud Map services.
    pub discovery_services: Box<discovery::services_client::ServicesClient<SignedChannel>>,
    /// The client for Cloud Map instances.
    pub discovery_instances: Box<discovery::instances_client::InstancesClient<SignedChannel>>,
    pub tags: Box<ecs::tags_client::TagsClient<SignedChannel>>,
    pub tasks: TasksClient<SignedChannel>,
    pub instances: ContainerInstancesClient<SignedChannel>,
    pub metrics: MetricsClient<SignedChannel>,
    /// The client for ECR repositories and images.
    pub registries: RegistriesClient<SignedChannel>,
    pub events: EventBridgeClient<SignedChannel>,
    /// The client for CloudFormation stacks.
    pub stacks: StacksClient<SignedChannel>,
    pub logs: LogsClient<SignedChannel>,
    pub certificates: CertificatesClient<SignedChannel>,
    /// The client for Berth's administrative operations, which have no ECS equivalent.
    pub admin: AdminClient<SignedChannel>,
}

// === impl SignWithDeadline ===

impl Interceptor for SignWithDeadline {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        request.set_timeout(CALL_DEADLINE);
        self.0.call(request)
    }
}

// === impl Api ===

impl Api {
    /// Creates clients for the controller at `address` (`host:port`). They connect on first use, and reconnect if the
    /// connection breaks.
    #[must_use]
    pub fn at(address: &str, identity: &AdminIdentity) -> Self {
        let channel = RetryingChannel(Connector::tcp(Some(identity.ca_pem.clone())).channel(address));
        let key = &identity.admin_key;
        let signer =
            SignWithDeadline(Signer::new(&key.access_key_id, &key.secret_access_key, Clock::system()));
        Self {
            vpcs: Box::new(VpcsClient::with_interceptor(channel.clone(), signer.clone())),
            clusters: ClustersClient::with_interceptor(channel.clone(), signer.clone()),
            task_definitions: TaskDefinitionsClient::with_interceptor(channel.clone(), signer.clone()),
            services: ServicesClient::with_interceptor(channel.clone(), signer.clone()),
            service_deployments: ServiceDeploymentsClient::with_interceptor(channel.clone(), signer.clone()),
            tags: Box::new(ecs::tags_client::TagsClient::with_interceptor(channel.clone(), signer.clone())),
            task_sets: TaskSetsClient::with_interceptor(channel.clone(), signer.clone()),
            capacity_providers: CapacityProvidersClient::with_interceptor(channel.clone(), signer.clone()),
            capacity: CapacityClient::with_interceptor(channel.clone(), signer.clone()),
            load_balancers: LoadBalancersClient::with_interceptor(channel.clone(), signer.clone()),
            rules: Box::new(RulesClient::with_interceptor(channel.clone(), signer.clone())),
            roles: Box::new(RolesClient::with_interceptor(channel.clone(), signer.clone())),
            listeners: ListenersClient::with_interceptor(channel.clone(), signer.clone()),
            target_groups: TargetGroupsClient::with_interceptor(channel.clone(), signer.clone()),
            security_groups: Box::new(SecurityGroupsClient::with_interceptor(
                channel.clone(),
                signer.clone(),
            )),
            namespaces: Box::new(discovery::namespaces_client::NamespacesClient::with_interceptor(
                channel.clone(),
                signer.clone(),
            )),
            discovery_services: Box::new(discovery::services_client::ServicesClient::with_interceptor(
                channel.clone(),
                signer.clone(),
            )),
            discovery_instances: Box::new(discovery::instances_client::InstancesClient::with_interceptor(
                channel.clone(),
                signer.clone(),
            )),
            tasks: TasksClient::with_interceptor(channel.clone(), signer.clone()),
            instances: ContainerInstancesClient::with_interceptor(channel.clone(), signer.clone()),
            registries: RegistriesClient::with_interceptor(channel.clone(), signer.clone()),
            metrics: MetricsClient::with_interceptor(channel.clone(), signer.clone()),
            events: EventBridgeClient::with_interceptor(channel.clone(), signer.clone()),
            stacks: StacksClient::with_interceptor(channel.clone(), signer.clone()),
            logs: LogsClient::with_interceptor(channel.clone(), signer.clone()),
            certificates: CertificatesClient::with_interceptor(channel.clone(), signer.clone()),
            admin: AdminClient::with_interceptor(channel, signer),
        }
    }

    /// Returns the controllers that are members of the Raft cluster.
    pub async fn controllers(&self) -> Result<Vec<Controller>> {
        let reply = self.admin.clone().list_controllers(ListControllersRequest {}).await;
        Ok(reply.context("ListControllers")?.into_inner().controllers)
    }

    /// Describes the ECS cluster `default`.
    pub async fn cluster(&self) -> Result<ecs::Cluster> {
        let reply = self.clusters.clone().describe_clusters(ecs::DescribeClustersRequest::default()).await;
        reply
            .context("DescribeClusters")?
            .into_inner()
            .clusters
            .pop()
            .context("there is no cluster `default`")
    }

    /// Describes the service with this name. Returns an error if it does not exist.
    pub async fn service(&self, name: &str) -> Result<ecs::Service> {
        let request = ecs::DescribeServicesRequest { services: vec![name.to_owned()], ..Default::default() };
        let reply = self.services.clone().describe_services(request).await.context("DescribeServices")?;
        reply.into_inner().services.pop().with_context(|| format!("there is no service {name}"))
    }

    /// Returns all tasks whose desired status is RUNNING, in one service or, with `None`, in the whole cluster.
    pub async fn tasks(&self, service: Option<&str>) -> Result<Vec<ecs::Task>> {
        let mut arns = Vec::new();
        let mut request =
            ecs::ListTasksRequest { service_name: service.map(str::to_owned), ..Default::default() };
        loop {
            let page =
                self.tasks.clone().list_tasks(request.clone()).await.context("ListTasks")?.into_inner();
            arns.extend(page.task_arns);
            request.next_token = page.next_token.filter(|token| !token.is_empty());
            if request.next_token.is_none() {
                break;
            }
        }
        let mut tasks = Vec::new();
        for arns in arns.chunks(DESCRIBE_MAX) {
            tasks.extend(self.describe_tasks(arns.to_vec()).await?);
        }
        Ok(tasks)
    }

    /// Describes tasks by id or ARN, including stopped tasks.
    pub async fn describe_tasks(&self, tasks: Vec<String>) -> Result<Vec<ecs::Task>> {
        let request = ecs::DescribeTasksRequest { tasks, ..Default::default() };
        Ok(self.tasks.clone().describe_tasks(request).await.context("DescribeTasks")?.into_inner().tasks)
    }

    /// Describes one task by id or ARN, even if it has stopped. Returns an error if it does not exist.
    pub async fn task(&self, task: &str) -> Result<ecs::Task> {
        let found = self.describe_tasks(vec![task.to_owned()]).await?;
        found.into_iter().next().with_context(|| format!("there is no task {task}"))
    }

    /// Describes the container instances of the default cluster.
    pub async fn instances(&self) -> Result<Vec<ecs::ContainerInstance>> {
        let list = ecs::ListContainerInstancesRequest::default();
        let list = self.instances.clone().list_container_instances(list).await;
        let arns = list.context("ListContainerInstances")?.into_inner().container_instance_arns;
        if arns.is_empty() {
            return Ok(Vec::new());
        }
        let request =
            ecs::DescribeContainerInstancesRequest { container_instances: arns, ..Default::default() };
        let reply = self.instances.clone().describe_container_instances(request).await;
        Ok(reply.context("DescribeContainerInstances")?.into_inner().container_instances)
    }
}

/// Returns the resource id of an ARN, which is the part after the last `/`.
#[must_use]
pub fn id_of(arn: &str) -> &str {
    arn.rsplit('/').next().unwrap_or(arn)
}
