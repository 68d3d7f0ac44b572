//! The IAM permissions that each operation of the administration API requires.

use berth_proto::admin::v1 as pb;
use berth_proto::admin::v1::conduit_request::Message;
use berth_proto::agent::v1::conduit_target::Target;
use berth_proto::convention::login_secret;
use berth_proto::ecs::v1::ContainerDefinition;
use berth_types::core::id::Region;
use berth_validation::ecs::execute_command;
use berth_validation::ecs::service_deployment::roll_back_target;

use super::logs::{archived, forgotten};
use crate::api::authorization::resources::{self, security_group};
use crate::api::authorization::{Needs, Operations, Resource, Workload, declare};

const EXECUTE_COMMAND: &str = "ecs:ExecuteCommand";

/// Declares the permissions of the admin API. An operation that is equivalent to an AWS operation also requires that
/// operation's IAM action.
pub(super) fn declare(operations: &mut Operations) {
    operations.any_caller(&["DescribeAccessMode", "WhoAmI"]);
    operations.administrator(&["UpdateAccessMode", "ResetClusterTime", "ListLostContent"]);
    operations.any_resource(&["ListControllers", "RemoveController", "ListReconcilers", "SaveBackup"]);
    operations.any_resource(&["ListAccessKeys"]);
    operations.any_resource(&["DescribeFederation", "GetFederationTrustPolicy"]);
    operations.administrator(&["UpdateFederation", "RotateFederationKeys", "CheckFederation"]);
    operations.administrator(&["CreateAccessKey", "UpdateAccessKey", "DeleteAccessKey"]);
    declare!(operations, RollBackServiceRequest, |request, needs| roll_back(request, needs));
    declare!(operations, WatchEventsRequest, |request, needs| watch(request, needs));
    // The handler leaves out the resources that the caller may not describe.
    declare!(operations, WatchResourcesRequest, |request, needs| {
        let resource = match (request.cluster.as_str(), request.service.as_str()) {
            ("", _) => Resource::any(),
            (cluster, "") => resources::cluster(cluster, needs.view),
            (cluster, service) => resources::service(cluster, service, needs.view),
        };
        if !request.cluster.is_empty() {
            needs.in_cluster(&request.cluster);
        }
        needs.no_permission();
        needs.also("berth:WatchEvents", resource);
    });
    // Each further step needs the permissions of its own operation.
    declare!(
        operations,
        ExposeServiceRequest | DescribeExposedPortsRequest | ConfigureServiceRequest,
        |request, needs| {
            needs.in_cluster(&request.cluster);
            needs.no_permission();
            needs.also(
                "ecs:DescribeServices",
                resources::service(&request.cluster, &request.service, needs.view),
            );
        }
    );
    declare!(operations, ValidateRegistryLoginRequest, |request, needs| {
        let cluster = request.cluster.rsplit('/').next().filter(|name| !name.is_empty()).unwrap_or("default");
        let secret = resources::secret(&login_secret(cluster, &request.registry), needs.view);
        needs.in_cluster(&request.cluster);
        needs.no_permission();
        needs.also("secretsmanager:PutSecretValue", secret);
    });
    declare!(operations, ReadLogsRequest, |request, needs| read_logs(request, needs));
    declare!(operations, ReadUsageRequest, |request, needs| {
        with_equivalent(
            "ecs:DescribeTasks",
            resources::task(&request.cluster, &request.task, needs.view),
            needs,
        );
    });
    declare!(operations, DescribeLoadRequest, |request, needs| {
        needs.on(resources::cluster(&request.cluster, needs.view));
    });
    declare!(operations, DescribeNamesRequest, |request, needs| needs.in_cluster(&request.cluster));
    operations.add::<pb::ConduitRequest>("OpenConduit", |request, needs| {
        if let Some(Message::Start(start)) = &request.message {
            open_exec_stream(start, needs);
        }
    });
    operations.any_caller(&["Logout"]);
    operations.administrator(&["DescribeLoginProvider", "UpdateLoginProvider", "DeleteLoginProvider"]);
    operations.administrator(&["ListLoginSessions", "RevokeLoginSessions"]);
    operations.any_resource(&["DescribeQuarantine"]);
    operations.administrator(&["UpdateQuarantine", "ReleaseQuarantinedTask"]);
    operations.any_resource(&["DescribeIngress", "DescribeReboots"]);
    operations.administrator(&["UpdateIngress", "RebootHosts", "CancelReboots", "UpdateRebootWindow"]);
    // The handler leaves out the conditions of resources that the caller may not describe.
    operations.any_caller(&["ListConditions"]);
    operations.administrator(&["DescribeNotificationSettings", "UpdateNotificationSettings"]);
    operations.administrator(&["DescribeDiskUsage", "PruneDisks"]);
    // Each call in a dry run needs its own permissions too.
    operations.any_resource(&["DryRun"]);
    // The handlers ask for the permissions of the project's services or stacks.
    operations.any_caller(&[
        "DeployProject",
        "RollBackProject",
        "CancelRelease",
        "DescribeRelease",
        "ListReleases",
    ]);
    security_groups(operations);
    domains(operations);
}

fn domains(operations: &mut Operations) {
    operations.any_resource(&["DescribeAcmeSettings"]);
    operations.administrator(&["UpdateAcmeSettings"]);
    declare!(operations, AddDomainsRequest | RemoveDomainsRequest, |request, needs| {
        needs.in_cluster(&request.cluster);
        needs.enter_service(resources::service_key(&request.cluster, &request.service, needs.view).as_ref());
        needs.keys("acm:DomainNames", request.names.iter().map(|name| name.to_lowercase()));
        let service = resources::service(&request.cluster, &request.service, needs.view);
        with_equivalent("ecs:UpdateService", service, needs);
    });
    declare!(operations, UpdateDomainRoutingRequest, |request, needs| {
        needs.in_cluster(&request.cluster);
        // A path makes its target reachable, so the caller must be allowed to change the target too.
        let targets =
            request.routing.iter().flat_map(|routing| routing.paths.values()).map(|target| &target.service);
        for name in targets.filter(|name| !name.is_empty()).chain([&request.service]) {
            needs.enter_service(resources::service_key(&request.cluster, name, needs.view).as_ref());
            with_equivalent(
                "ecs:UpdateService",
                resources::service(&request.cluster, name, needs.view),
                needs,
            );
        }
    });
    declare!(operations, UpdateDomainMaintenanceRequest, |request, needs| {
        needs.in_cluster(&request.cluster);
        // The page is served under the service's names, like code that the caller has deployed there.
        needs.enter_service(resources::service_key(&request.cluster, &request.service, needs.view).as_ref());
        let service = resources::service(&request.cluster, &request.service, needs.view);
        with_equivalent("ecs:UpdateService", service, needs);
    });
    declare!(operations, ListDomainsRequest, |request, needs| {
        needs.in_cluster(&request.cluster);
        needs.on(match request.service.as_str() {
            "" => resources::cluster(&request.cluster, needs.view),
            service => resources::service(&request.cluster, service, needs.view),
        });
    });
}

fn security_groups(operations: &mut Operations) {
    declare!(operations, DescribeSecurityGroupsRequest, |_, needs| {
        with_equivalent("ec2:DescribeSecurityGroups", Resource::any(), needs);
    });
    declare!(operations, CreateSecurityGroupRequest, |_, needs| {
        let group = resources::in_vpc(security_group(None, needs.view), None, needs.view);
        with_equivalent("ec2:CreateSecurityGroup", group, needs);
    });
    declare!(operations, DeleteSecurityGroupRequest, |request, needs| {
        let group = security_group(needs.view.security_group(&request.group), needs.view);
        with_equivalent("ec2:DeleteSecurityGroup", group, needs);
    });
    declare!(operations, ChangeSecurityGroupRequest, |request, needs| {
        let group = security_group(needs.view.security_group(&request.group), needs.view);
        needs.on(group.clone());
        for (action, rules) in [
            ("ec2:AuthorizeSecurityGroupIngress", &request.authorize_ingress),
            ("ec2:AuthorizeSecurityGroupEgress", &request.authorize_egress),
            ("ec2:RevokeSecurityGroupIngress", &request.revoke_ingress),
            ("ec2:RevokeSecurityGroupEgress", &request.revoke_egress),
        ] {
            if !rules.is_empty() {
                needs.also(action, group.clone());
            }
        }
    });
}

fn with_equivalent(equivalent: &str, resource: Resource, needs: &mut Needs<'_>) {
    needs.on(resource.clone());
    needs.also(equivalent, resource);
}

fn roll_back(request: &pb::RollBackServiceRequest, needs: &mut Needs<'_>) {
    let view = needs.view;
    let Some(key) = resources::service_key(&request.cluster, &request.service, view) else { return };
    needs.in_cluster(&request.cluster);
    with_equivalent("ecs:UpdateService", resources::service_of(&key, view), needs);
    let revision = Some(request.service_revision.as_str());
    let target = view.service(&key).and_then(|service| roll_back_target(service, revision, view).ok());
    if let Some(target) = target {
        needs.service_keys(&target.spec);
    }
    if let Some(found) = target.and_then(|target| view.task_definition(&target.task_definition)) {
        needs.key("ecs:task-definition", view.scope().task_definition(&found.key));
        needs.run(Workload::of(&found.definition));
    }
}

/// Without a service filter the stream has the events of all services, so the caller must be allowed to describe them
/// all.
fn watch(request: &pb::WatchEventsRequest, needs: &mut Needs<'_>) {
    let view = needs.view;
    if request.cluster.is_empty() {
        with_equivalent("ecs:DescribeServices", Resource::any(), needs);
    } else if request.service.is_empty() {
        let cluster = resources::cluster(&request.cluster, view);
        let services = format!("{}/*", cluster.arn.replacen(":cluster/", ":service/", 1));
        needs.in_cluster(&request.cluster);
        needs.on(cluster);
        needs.also("ecs:DescribeServices", Resource::new(services));
    } else {
        with_equivalent(
            "ecs:DescribeServices",
            resources::service(&request.cluster, &request.service, view),
            needs,
        );
    }
}

fn read_logs(request: &pb::ReadLogsRequest, needs: &mut Needs<'_>) {
    let view = needs.view;
    needs.in_cluster(&request.cluster);
    if !request.service.is_empty() {
        return read_forgotten_logs(request, needs);
    }
    with_equivalent("ecs:DescribeTasks", resources::task(&request.cluster, &request.task, view), needs);
    let Ok(task) = super::logs::find(&request.cluster, &request.task, view) else { return };
    let Some(definition) = view.task_definition(&task.definition) else { return };
    for container in definition.definition.container_definitions.iter() {
        if request.container.is_empty() || request.container == container.name() {
            read_log_stream(container, &task.id.to_string(), needs);
        }
    }
}

/// Requires the permission to read the logs of any task of the service. The tags and the task definitions of the forgotten
/// ones are unknown, so the oldest task that is still known stands in for them.
fn read_forgotten_logs(request: &pb::ReadLogsRequest, needs: &mut Needs<'_>) {
    let view = needs.view;
    let Ok(service) = forgotten::service(request, view) else {
        return with_equivalent("ecs:DescribeTasks", Resource::any(), needs);
    };
    let (cluster, scope) = (&service.key.cluster, view.scope());
    let any_task = format!("{}/*", scope.cluster(cluster).replacen(":cluster/", ":task/", 1));
    let tasks = match view.tasks_of(&service.key).min_by_key(|task| task.created_at) {
        Some(oldest) => resources::task_of(cluster, oldest.id, view).sub_resource(any_task),
        None => resources::in_cluster(any_task, cluster, view)
            .key("ecs:service", scope.service(&service.key))
            .key("ecs:task-definition", scope.task_definition(&service.task_definition)),
    };
    with_equivalent("ecs:DescribeTasks", tasks, needs);
    let mut seen = Vec::new();
    for container in forgotten::containers(service, view) {
        let log = (container.name(), &container.log_configuration);
        if !seen.contains(&log) {
            seen.push(log);
            read_log_stream(container, "*", needs);
        }
    }
}

/// Requires the permission of CloudWatch Logs to read a container's stream, if it uses `awslogs`.
fn read_log_stream(container: &ContainerDefinition, task: &str, needs: &mut Needs<'_>) {
    let option = |name: &str| archived::option(container, name);
    let Some(group) = option("awslogs-group") else { return };
    let stream =
        option("awslogs-stream-prefix").map(|prefix| format!("{prefix}/{}/{task}", container.name()));
    let region = option("awslogs-region").map(Region::new);
    let there = needs.deployment.in_region(region.as_ref());
    // Use the task's region if the region in its log configuration is not served or lacks the log group.
    let home = if there.log_group(group).is_some() && region.is_some() { &there } else { needs.view };
    needs.also("logs:GetLogEvents", resources::log_stream(group, stream.as_deref().unwrap_or("*"), home));
}

fn open_exec_stream(start: &pb::ConduitStart, needs: &mut Needs<'_>) {
    let container = execute_command::container(&start.cluster, &start.task, &start.container, needs.view);
    let mut task = resources::task(&start.cluster, &start.task, needs.view);
    needs.in_cluster(&start.cluster);
    needs.enter_task(&start.cluster, &start.task);
    needs.key("ecs:task", &task.arn);
    if let Some(container) = container {
        task = task.key("ecs:container-name", container);
    }
    let is_port = matches!(start.target.as_ref().and_then(|it| it.target.as_ref()), Some(Target::Dial(_)));
    // If the stream belongs to a Session Manager session, an AWS action has already authorised it, so no Berth-specific
    // action is required.
    let action = needs.granted_by.unwrap_or(if is_port { "ssm:StartSession" } else { EXECUTE_COMMAND });
    if needs.granted_by.is_some() {
        needs.no_permission();
    } else {
        needs.on(task.clone());
    }
    needs.also(action, task.clone());
    if action == EXECUTE_COMMAND {
        needs.also(action, task.sub_resource(resources::cluster(&start.cluster, needs.view).arn));
    }
    if start.force {
        needs.also("berth:ForceExec", task);
    }
}
