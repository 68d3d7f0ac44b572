"""Managed daemons with boto3 and its waiters, on three simulated hosts that join providers through their attribute."""

import botocore.exceptions
from access import TASKS, admin, allow, arn, denied, role, user
from berth import definition, refused, until

ecs, cloudwatch = admin("ecs"), admin("cloudwatch")
FAST = {"Delay": 0.1, "MaxAttempts": 600}
TAGS = [{"key": "team", "value": "ops"}]


def box(family="logs", image="berth-app:1", **more):
    return definition(family, container={"image": image} | more.pop("container", {}), **more)


def register(**more):
    return ecs.register_daemon_task_definition(**box(**more))["daemonTaskDefinitionArn"]


def join(host, provider):
    ecs.put_attributes(attributes=[{"name": "berth.capacity-provider", "value": provider, "targetId": host}])


def tasks():
    found = ecs.list_tasks(daemonName="logs")["taskArns"]
    return [it for it in found and ecs.describe_tasks(tasks=found, include=["TAGS"])["tasks"] if it["lastStatus"] == "RUNNING"]


def running():
    return sorted((task["containerInstanceArn"], task["taskDefinitionArn"]) for task in tasks())


def succeeds(response):
    ecs.get_waiter("daemon_deployment_successful").wait(daemonDeploymentArns=[response["deploymentArn"]], WaiterConfig=FAST)


def rolls_back(response):
    try:
        succeeds(response)
    except botocore.exceptions.WaiterError as error:
        deployment = error.last_response["daemonDeployments"][0]
        assert deployment["status"] == "ROLLBACK_SUCCESSFUL", deployment
        return deployment
    raise AssertionError("the deployment succeeded")


hosts = sorted(ecs.list_container_instances()["containerInstanceArns"])
for name in "ab":
    group = arn("autoscaling", f"autoScalingGroup:x:autoScalingGroupName/{name}")
    ecs.create_capacity_provider(name=name, autoScalingGroupProvider={"autoScalingGroupArn": group})
ecs.put_cluster_capacity_providers(cluster="default", capacityProviders=["a", "b"], defaultCapacityProviderStrategy=[])
A, B = arn("ecs", "capacity-provider/a"), arn("ecs", "capacity-provider/b")
join(hosts[0], "a")
join(hosts[2], "b")

# A daemon and its definition have names of their own.
first = register(tags=TAGS)
assert first == arn("ecs", "daemon-task-definition/logs:1"), first
ecs.get_waiter("daemon_task_definition_active").wait(daemonTaskDefinition="logs", WaiterConfig=FAST)
settings = {"daemonTaskDefinitionArn": first, "capacityProviderArns": [A], "propagateTags": "DAEMON", "enableExecuteCommand": True}
created = ecs.create_daemon(daemonName="logs", tags=TAGS, clientToken="once", **settings)
daemon = created["daemonArn"]
assert daemon == arn("ecs", "daemon/default/logs"), daemon
assert ecs.create_daemon(daemonName="logs", tags=TAGS, clientToken="once", **settings)["deploymentArn"] == created["deploymentArn"]
ecs.get_waiter("daemon_active").wait(daemonArn=daemon, WaiterConfig=FAST)
succeeds(created)
assert (ecs.list_services()["serviceArns"], ecs.list_task_definitions()["taskDefinitionArns"]) == ([], [])
assert ecs.describe_clusters()["clusters"][0]["activeServicesCount"] == 0
assert ecs.register_task_definition(**box())["taskDefinition"]["revision"] == 1
ecs.create_service(serviceName="logs", taskDefinition="logs", desiredCount=0)
refused("InvalidParameterException", ecs.delete_service, service=daemon)
refused("ClientException", ecs.run_task, taskDefinition=first)

# It follows the hosts of its provider.
join(hosts[1], "a")
until("both hosts of the provider run it", lambda: running() == [(hosts[0], first), (hosts[1], first)])
task = tasks()[0]
assert (task["group"], task["capacityProviderName"], task["tags"]) == ("daemon:logs", "a", TAGS), task
ecs.execute_command(task=task["taskArn"], command="true", interactive=True)
[revision] = ecs.describe_daemon(daemonArn=daemon)["daemon"]["currentRevisions"]
assert revision["capacityProviders"] == [{"arn": A, "runningCount": 2, "withoutDaemonCount": 0}], revision
for resource in (daemon, first):
    ecs.tag_resource(resourceArn=resource, tags=[{"key": "tier", "value": "1"}])
    ecs.untag_resource(resourceArn=resource, tagKeys=["team"])
    assert ecs.list_tags_for_resource(resourceArn=resource)["tags"] == [{"key": "tier", "value": "1"}]

# The circuit breaker and an alarm each roll an update back, with its providers.
quickly = {"daemonArn": daemon, "capacityProviderArns": [B], "deploymentConfiguration": {"drainPercent": 100}}
failed = rolls_back(ecs.update_daemon(daemonTaskDefinitionArn=register(image="sim/start-fail"), **quickly | {"capacityProviderArns": [A, B]}))
assert failed["circuitBreaker"]["status"] == "TRIGGERED" and "First failure" in failed["statusReason"], failed
assert (failed["rollback"]["rollbackTargetDaemonRevisionArn"], failed["rollback"]["rollbackCapacityProviders"]) == (revision["arn"], [A])
metric = {"Namespace": "Logs", "MetricName": "Lost", "Statistic": "Sum", "Period": 3600, "EvaluationPeriods": 1, "TreatMissingData": "ignore"}
cloudwatch.put_metric_alarm(AlarmName="lost", Threshold=1, ComparisonOperator="GreaterThanThreshold", **metric)
watched = {"deploymentConfiguration": {"bakeTimeInMinutes": 60, "alarms": {"enable": True, "alarmNames": ["lost"]}}}
third = register()
baking = ecs.update_daemon(daemonTaskDefinitionArn=third, **quickly | watched)
until("the new revision runs", lambda: running() == [(hosts[2], third)])
cloudwatch.set_alarm_state(AlarmName="lost", StateValue="ALARM", StateReason="test")
assert rolls_back(baking)["alarms"]["triggeredAlarmNames"] == ["lost"]
until("the old revision runs again", lambda: running() == [(hosts[0], first), (hosts[1], first)])
succeeds(ecs.update_daemon(daemonTaskDefinitionArn=third, **quickly))
until("only the new provider has it", lambda: running() == [(hosts[2], third)])
history = ecs.list_daemon_deployments(daemonArn=daemon, maxResults=3)
history = history["daemonDeployments"] + ecs.list_daemon_deployments(daemonArn=daemon, nextToken=history["nextToken"])["daemonDeployments"]
assert [it["status"] for it in history] == ["SUCCESSFUL", "ROLLBACK_SUCCESSFUL", "ROLLBACK_SUCCESSFUL", "SUCCESSFUL"], history

# A policy applies to daemons as it does to services and task definitions.
team = user(
    "team",
    allow("ecs:*", [arn("ecs", "daemon*/default/team-*"), arn("ecs", "daemon-task-definition/team-*")]),
    allow("*", effect="Deny", Bool={"berth:host-access": "true"}),
    allow("*", effect="Deny", Bool={"ecs:enable-execute-command": "true"}),
    allow("*", effect="Deny", **{"ForAnyValue:ArnEquals": {"ecs:capacity-provider": B}}),
)("ecs")
own = {"daemonTaskDefinitionArn": team.register_daemon_task_definition(**box("team-a"))["daemonTaskDefinitionArn"], "capacityProviderArns": [A]}
made = team.create_daemon(daemonName="team-a", **own)
assert len(team.describe_daemon_deployments(daemonDeploymentArns=[made["deploymentArn"]])["daemonDeployments"]) == 1
powerful = role("powerful", TASKS, allow("*"))
for text, more in (("iam:PassRole", {"taskRoleArn": powerful}), ("explicit deny", {"pidMode": "shared"}), ("explicit deny", {"container": {"privileged": True}})):
    denied(text, team.register_daemon_task_definition, **box("team-a", **more))
    foreign = own | {"daemonTaskDefinitionArn": register(family="team-b", **more)}
    denied(text, team.create_daemon, daemonName="team-b", **foreign)
    denied(text, team.update_daemon, daemonArn=made["daemonArn"], **foreign)
denied("explicit deny", team.update_daemon, daemonArn=made["daemonArn"], enableExecuteCommand=True, **own)
denied("explicit deny", team.create_daemon, daemonName="team-b", **own | {"capacityProviderArns": ["b"]})
denied(daemon, team.update_daemon, daemonArn=daemon, **own)
denied(daemon, team.delete_daemon, daemonArn=daemon)
denied(daemon, team.tag_resource, resourceArn=daemon, tags=TAGS)
denied(daemon, team.describe_daemon_revisions, daemonRevisionArns=[revision["arn"]])
denied(first, team.delete_daemon_task_definition, daemonTaskDefinition="logs:1")
team.delete_daemon(daemonArn=made["daemonArn"])

# Deleting.
ecs.delete_daemon_task_definition(daemonTaskDefinition=third)
assert ecs.describe_daemon_task_definition(daemonTaskDefinition=third)["daemonTaskDefinition"]["status"] == "DELETE_IN_PROGRESS"
assert ecs.delete_daemon(daemonArn=daemon)["status"] == "DELETE_IN_PROGRESS"
until("the daemons are gone", lambda: not ecs.list_daemons()["daemonSummariesList"])
refused("DaemonNotFoundException", ecs.describe_daemon, daemonArn=daemon)
assert ecs.list_tasks()["taskArns"] == []
