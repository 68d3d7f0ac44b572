"""An alarm that rings during a deployment ends it and brings the service back to what worked."""

from berth import client, until

ecs, watch = client(), client("cloudwatch")
watch.put_metric_alarm(
    AlarmName="errors",
    Namespace="Shop",
    MetricName="errors",
    Statistic="Sum",
    Period=60,
    EvaluationPeriods=1,
    Threshold=10.0,
    # Otherwise the next evaluation undoes SetAlarmState.
    TreatMissingData="ignore",
    ComparisonOperator="GreaterThanThreshold",
)
container = {"name": "web", "image": "web:1", "memory": 64}
for _ in range(2):
    ecs.register_task_definition(family="watched", containerDefinitions=[container])
ecs.create_service(
    serviceName="watched",
    taskDefinition="watched:1",
    desiredCount=2,
)


def service():
    return ecs.describe_services(services=["watched"])["services"][0]


def deployments():
    return ecs.list_service_deployments(service="watched")["serviceDeployments"]


until("it works", lambda: deployments()[0]["status"] == "SUCCESSFUL")
watched = {"alarms": {"alarmNames": ["errors"], "enable": True, "rollback": True}}
ecs.update_service(service="watched", taskDefinition="watched:2", deploymentConfiguration=watched)
until("the new tasks are watched", lambda: service()["deployments"][0]["runningCount"] == 2)
assert deployments()[0]["status"] == "IN_PROGRESS", "nobody knows yet whether they do well"
watch.set_alarm_state(AlarmName="errors", StateValue="ALARM", StateReason="to try it")
until("it is back", lambda: deployments()[0]["status"] == "ROLLBACK_SUCCESSFUL")
assert service()["taskDefinition"].endswith("watched:1"), service()["taskDefinition"]
[told] = ecs.describe_service_deployments(serviceDeploymentArns=[deployments()[0]["serviceDeploymentArn"]])["serviceDeployments"]
assert told["alarms"]["triggeredAlarmNames"] == ["errors"], told["alarms"]
watch.delete_alarms(AlarmNames=["errors"])

# An alarm may be created after its service, and a blue/green deployment needs no load balancer.
ecs.update_service(service="watched", taskDefinition="watched:2", deploymentConfiguration=watched | {"strategy": "BLUE_GREEN"})
until("it is deployed", lambda: deployments()[0]["status"] == "SUCCESSFUL")
assert [one["runningCount"] for one in service()["deployments"] if one["taskDefinition"].endswith(":2")] == [2], service()
assert any("cannot watch the alarm errors" in event["message"] for event in service()["events"]), service()["events"]
