"""A service that is deployed by CodeDeploy: as Terraform makes what it needs, and as `aws ecs deploy` does it."""

import json
import os
import subprocess
import sys
import tempfile

from access import allow, denied, user
from berth import client, refused, until

ecs, elb, deploy = client("ecs"), client("elbv2"), client("codedeploy")


def definition(version):
    container = {"name": "app", "image": f"berth-app:{version}", "memory": 32, "portMappings": [{"containerPort": 8080}]}
    return {"family": "coded", "containerDefinitions": [container]}


groups = [elb.create_target_group(Name=name, Protocol="HTTP", Port=80, TargetType="instance")["TargetGroups"][0]["TargetGroupArn"] for name in ["blue", "green"]]
balancer = elb.create_load_balancer(Name="coded")["LoadBalancers"][0]["LoadBalancerArn"]
forward = [{"Type": "forward", "TargetGroupArn": groups[0]}]
listener = elb.create_listener(LoadBalancerArn=balancer, Protocol="HTTP", Port=8090, DefaultActions=forward)["Listeners"][0]["ListenerArn"]
ecs.register_task_definition(**definition(1))
behind = [{"targetGroupArn": groups[0], "containerName": "app", "containerPort": 8080}]
service = ecs.create_service(serviceName="coded", taskDefinition="coded", desiredCount=2, loadBalancers=behind, deploymentController={"type": "CODE_DEPLOY"})["service"]
assert service["deploymentController"] == {"type": "CODE_DEPLOY"} and service["loadBalancers"] == behind, service
refused("InvalidParameterException", ecs.update_service, service="coded", forceNewDeployment=True)
ecs.get_waiter("services_stable").wait(services=["coded"], WaiterConfig={"Delay": 1})

# aws_codedeploy_app and aws_codedeploy_deployment_group, under the names that `aws ecs deploy` looks for.
app, group = "AppECS-default-coded", "DgpECS-default-coded"
refused("ApplicationDoesNotExistException", deploy.get_application, applicationName=app)
id = deploy.create_application(applicationName=app, computePlatform="ECS", tags=[{"Key": "team", "Value": "a"}])["applicationId"]
refused("ApplicationAlreadyExistsException", deploy.create_application, applicationName=app, computePlatform="ECS")
read = deploy.get_application(applicationName=app)["application"]
assert (read["applicationId"], read["computePlatform"]) == (id, "ECS"), read
arn = f"arn:aws:codedeploy:us-east-1:000000000000:application:{app}"
assert deploy.list_tags_for_resource(ResourceArn=arn)["Tags"] == [{"Key": "team", "Value": "a"}]
pair = {"targetGroups": [{"name": "blue"}, {"name": "green"}], "prodTrafficRoute": {"listenerArns": [listener]}}
asked = {
    "serviceRoleArn": "arn:aws:iam::000000000000:role/deploy",
    "deploymentConfigName": "CodeDeployDefault.ECSAllAtOnce",
    "deploymentStyle": {"deploymentType": "BLUE_GREEN", "deploymentOption": "WITH_TRAFFIC_CONTROL"},
    "ecsServices": [{"clusterName": "default", "serviceName": "coded"}],
    "loadBalancerInfo": {"targetGroupPairInfoList": [pair]},
    "autoRollbackConfiguration": {"enabled": True, "events": ["DEPLOYMENT_FAILURE"]},
}
refused("DeploymentConfigDoesNotExistException", deploy.create_deployment_group, applicationName=app, deploymentGroupName=group, **asked | {"deploymentConfigName": "none"})
deploy.create_deployment_group(applicationName=app, deploymentGroupName=group, **asked)
read = deploy.get_deployment_group(applicationName=app, deploymentGroupName=group)["deploymentGroupInfo"]
assert {name: read[name] for name in asked} == asked, read
assert read["blueGreenDeploymentConfiguration"]["deploymentReadyOption"]["waitTimeInMinutes"] == 0, read


def weights():
    action = elb.describe_rules(ListenerArn=listener)["Rules"][0]["Actions"][0]
    return {one["TargetGroupArn"]: one["Weight"] for one in action["ForwardConfig"]["TargetGroups"]}


# `aws ecs deploy`, as it is.
appspec = {
    "version": 0.0,
    "Resources": [{"coded": {"Type": "AWS::ECS::Service", "Properties": {"TaskDefinition": "x", "LoadBalancerInfo": {"ContainerName": "app", "ContainerPort": 8080}}}}],
}
with tempfile.TemporaryDirectory() as folder:
    files = {"task.json": definition(2), "appspec.json": appspec}
    for name, document in files.items():
        with open(os.path.join(folder, name), "w") as file:
            json.dump(document, file)
    line = [sys.executable, os.path.join(os.path.dirname(sys.executable), "aws"), "ecs", "deploy", "--service", "coded", "--task-definition", "task.json", "--codedeploy-appspec", "appspec.json"]
    done = subprocess.run(line, cwd=folder, capture_output=True, text=True, env=os.environ)
    assert done.returncode == 0 and "Successfully deployed" in done.stdout, done
assert weights() == {groups[0]: 0, groups[1]: 100}, weights()
[service] = ecs.describe_services(services=["coded"])["services"]
assert service["taskDefinition"].endswith("coded:2") and "advancedConfiguration" not in service["loadBalancers"][0], service

# What ecspresso and Cloud Custodian read.
[first] = deploy.list_deployments(applicationName=app)["deployments"]
assert [one["applicationName"] for one in deploy.batch_get_applications(applicationNames=[app, "none"])["applicationsInfo"]] == [app]
[read] = deploy.batch_get_deployment_groups(applicationName=app, deploymentGroupNames=[group])["deploymentGroupsInfo"]
assert read["lastAttemptedDeployment"]["deploymentId"] == read["lastSuccessfulDeployment"]["deploymentId"] == first, read
assert [one["status"] for one in deploy.batch_get_deployments(deploymentIds=[first])["deploymentsInfo"]] == ["Succeeded"]
assert deploy.list_deployment_targets(deploymentId=first)["targetIds"] == ["default:coded"]
refused("DeploymentTargetDoesNotExistException", deploy.get_deployment_target, deploymentId=first, targetId="default:other")
[target] = deploy.batch_get_deployment_targets(deploymentId=first, targetIds=["default:coded"])["deploymentTargets"]
assert {event["status"] for event in target["ecsTarget"]["lifecycleEvents"]} == {"Succeeded"}, target
[primary] = [one for one in service["taskSets"] if one["status"] == "PRIMARY"]
assert (primary["externalId"], primary["loadBalancers"][0]["targetGroupArn"]) == (first, groups[1]), primary

# Deployment configurations.
canary = {"type": "TimeBasedCanary", "timeBasedCanary": {"canaryPercentage": 25, "canaryInterval": 5}}
config = {"deploymentConfigName": "quarter", "computePlatform": "ECS", "trafficRoutingConfig": canary}
refused("InvalidTrafficRoutingConfigurationException", deploy.create_deployment_config, **config | {"trafficRoutingConfig": {"type": "TimeBasedLinear"}})
refused("InvalidComputePlatformException", deploy.create_deployment_config, **config | {"computePlatform": "ESC"})
deploy.create_deployment_config(**config)
refused("DeploymentConfigAlreadyExistsException", deploy.create_deployment_config, **config)
assert deploy.get_deployment_config(deploymentConfigName="quarter")["deploymentConfigInfo"].items() >= config.items()
assert {"quarter", "CodeDeployDefault.ECSAllAtOnce"} < set(deploy.list_deployment_configs()["deploymentConfigsList"])
predefined = deploy.get_deployment_config(deploymentConfigName="CodeDeployDefault.ECSLinear10PercentEvery3Minutes")["deploymentConfigInfo"]
assert predefined["trafficRoutingConfig"] == {"type": "TimeBasedLinear", "timeBasedLinear": {"linearPercentage": 10, "linearInterval": 3}}
refused("InvalidOperationException", deploy.delete_deployment_config, deploymentConfigName="CodeDeployDefault.ECSAllAtOnce")

# A canary that waits to be told, and is stopped.
ready = {"deploymentReadyOption": {"actionOnTimeout": "STOP_DEPLOYMENT", "waitTimeInMinutes": 5}}
deploy.update_deployment_group(applicationName=app, currentDeploymentGroupName=group, deploymentConfigName="quarter", blueGreenDeploymentConfiguration=ready)
refused("DeploymentConfigInUseException", deploy.delete_deployment_config, deploymentConfigName="quarter")
appspec["Resources"][0]["coded"]["Properties"]["TaskDefinition"] = "coded:1"
revision = {"revisionType": "AppSpecContent", "appSpecContent": {"content": json.dumps(appspec)}}
wrong = {"revisionType": "AppSpecContent", "appSpecContent": {"content": "version: 0.0\nResources: []"}}
refused("InvalidRevisionException", deploy.create_deployment, applicationName=app, deploymentGroupName=group, revision=wrong)
id = deploy.create_deployment(applicationName=app, deploymentGroupName=group, revision=revision)["deploymentId"]


def status():
    return deploy.get_deployment(deploymentId=id)["deploymentInfo"]["status"]


until("it waits", lambda: status() == "Ready")
assert weights()[groups[1]] == 100, weights()
deploy.continue_deployment(deploymentId=id, deploymentWaitType="READY_WAIT")
until("some get it", lambda: weights() == {groups[0]: 25, groups[1]: 75})
target = deploy.get_deployment_target(deploymentId=id, targetId="default:coded")["deploymentTarget"]["ecsTarget"]
sets = {one["taskSetLabel"]: (one["status"], one["trafficWeight"], one["targetGroup"]["name"]) for one in target["taskSetsInfo"]}
assert sets == {"Green": ("ACTIVE", 25, "blue"), "Blue": ("PRIMARY", 75, "green")}, target
assert deploy.list_deployments(applicationName=app, includeOnlyStatuses=["InProgress"])["deployments"] == [id]
assert deploy.list_deployments(applicationName=app, includeOnlyStatuses=["InProgress"], createTimeRange={"start": "2020-01-01"})["deployments"] == [id]
assert deploy.list_deployments(applicationName=app, includeOnlyStatuses=["InProgress"], createTimeRange={"end": "2020-01-01"})["deployments"] == []
deploy.stop_deployment(deploymentId=id, autoRollbackEnabled=True)
until("it is back", lambda: status() == "Stopped")
assert weights() == {groups[0]: 0, groups[1]: 100}, weights()
refused("DeploymentAlreadyCompletedException", deploy.stop_deployment, deploymentId=id)
stopped = deploy.get_deployment(deploymentId=id)["deploymentInfo"]
rollback = deploy.get_deployment(deploymentId=stopped["rollbackInfo"]["rollbackDeploymentId"])["deploymentInfo"]
assert (rollback["status"], rollback["creator"], rollback["rollbackInfo"]["rollbackTriggeringDeploymentId"]) == ("Succeeded", "codeDeployRollback", id), rollback
assert deploy.get_application_revision(applicationName=app, revision=stopped["revision"])["revision"] == revision
refused("RevisionDoesNotExistException", deploy.get_application_revision, applicationName=app, revision=wrong)
assert deploy.list_application_revisions(applicationName=app, deployed="exclude")["revisions"] == [revision]
revisions = deploy.list_application_revisions(applicationName=app, sortBy="lastUsedTime", sortOrder="descending")["revisions"]
revisions = deploy.batch_get_application_revisions(applicationName=app, revisions=revisions)["revisions"]
assert [one["genericRevisionInfo"]["deploymentGroups"] for one in revisions] == [[], [group]], revisions

# An AppSpec file in S3 is read as the caller, who also needs what the task definition in it needs.
ecs.register_task_definition(**definition(3), taskRoleArn="powerful")
appspec["Resources"][0]["coded"]["Properties"]["TaskDefinition"] = "coded:3"
s3 = client("s3")
s3.create_bucket(Bucket="releases")
s3.put_object(Bucket="releases", Key="appspec.yaml", Body=f"version: 0.0\nResources: {json.dumps(appspec['Resources'])}\n".encode())
revision = {"revisionType": "S3", "s3Location": {"bucket": "releases", "key": "appspec.yaml", "bundleType": "YAML"}}
from_s3 = {"applicationName": app, "deploymentGroupName": group, "revision": revision}
denied("s3:GetObject", user("blind", allow("codedeploy:*"))("codedeploy").create_deployment, **from_s3)
denied("iam:PassRole", user("reader", allow(["codedeploy:*", "s3:GetObject"]))("codedeploy").create_deployment, **from_s3)
id = deploy.create_deployment(**from_s3)["deploymentId"]
assert deploy.get_deployment(deploymentId=id)["deploymentInfo"]["revision"] == revision
assert ecs.describe_services(services=["coded"])["services"][0]["taskDefinition"].endswith("coded:3")
s3.delete_object(Bucket="releases", Key="appspec.yaml")
refused("InvalidRevisionException", deploy.create_deployment, **from_s3)

deploy.update_application(applicationName=app, newApplicationName="renamed")
app = "renamed"
assert deploy.get_deployment_group(applicationName=app, deploymentGroupName=group)["deploymentGroupInfo"]["lastAttemptedDeployment"]["deploymentId"] == id
deploy.delete_deployment_group(applicationName=app, deploymentGroupName=group)
deploy.delete_deployment_config(deploymentConfigName="quarter")
refused("DeploymentGroupDoesNotExistException", deploy.get_deployment_group, applicationName=app, deploymentGroupName=group)
deploy.delete_application(applicationName=app)
ecs.delete_service(service="coded", force=True)

# An AppSpec file can change the network and the capacity providers.
subnets = [client("ec2").describe_subnets()["Subnets"][0]["SubnetId"]]
ecs.put_cluster_capacity_providers(cluster="default", capacityProviders=["FARGATE"], defaultCapacityProviderStrategy=[])
ecs.register_task_definition(**definition(1) | {"family": "far"}, networkMode="awsvpc", requiresCompatibilities=["FARGATE"], cpu="256", memory="512")
one, _ = (elb.create_target_group(Name=name, Protocol="HTTP", Port=80, TargetType="ip")["TargetGroups"][0]["TargetGroupArn"] for name in ["one", "two"])
listener = elb.create_listener(LoadBalancerArn=balancer, Protocol="HTTP", Port=8091, DefaultActions=[{"Type": "forward", "TargetGroupArn": one}])["Listeners"][0]["ListenerArn"]
placed = {"launchType": "FARGATE", "networkConfiguration": {"awsvpcConfiguration": {"subnets": subnets}}}
ecs.create_service(serviceName="far", taskDefinition="far", desiredCount=0, loadBalancers=[behind[0] | {"targetGroupArn": one}], deploymentController={"type": "CODE_DEPLOY"}, **placed)
deploy.create_application(applicationName="far", computePlatform="ECS")
pair = {"targetGroups": [{"name": "one"}, {"name": "two"}], "prodTrafficRoute": {"listenerArns": [listener]}}
far = {"ecsServices": [{"clusterName": "default", "serviceName": "far"}], "loadBalancerInfo": {"targetGroupPairInfoList": [pair]}}
deploy.create_deployment_group(applicationName="far", deploymentGroupName="far", **asked | far)
appspec["Resources"][0]["coded"]["Properties"] |= {
    "TaskDefinition": "far",
    "NetworkConfiguration": {"AwsvpcConfiguration": {"Subnets": subnets, "AssignPublicIp": "ENABLED"}},
    "CapacityProviderStrategy": [{"CapacityProvider": "FARGATE", "Weight": 2}],
}
deploy.create_deployment(applicationName="far", deploymentGroupName="far", revision={"revisionType": "AppSpecContent", "appSpecContent": {"content": json.dumps(appspec)}})
[service] = ecs.describe_services(services=["far"])["services"]
assert service["networkConfiguration"]["awsvpcConfiguration"]["assignPublicIp"] == "ENABLED", service
assert [(one["capacityProvider"], one["weight"]) for one in service["capacityProviderStrategy"]] == [("FARGATE", 2)], service
