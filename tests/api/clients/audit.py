"""What the audit trail records over each protocol, what it leaves out, and how it is looked up."""

import datetime
import json
import os
import subprocess
import urllib.error
import urllib.request

from berth import client, definition, refused, until
from cli import aws

ecs, ssm, secrets, trail = client(), client("ssm"), client("secretsmanager"), client("cloudtrail")
KEY, SECRET = os.environ["AWS_ACCESS_KEY_ID"], os.environ["AWS_SECRET_ACCESS_KEY"]
HIDDEN = "HIDDEN_DUE_TO_SECURITY_REASONS"
CANARY = "canary-value"
hidden = [CANARY, SECRET]


def berth(*words, **environment):
    return subprocess.run([os.environ["BERTH"], *words], capture_output=True, text=True, env=os.environ | environment, check=False)


def audit(*words):
    done = berth("audit", "--limit", "0", "--output", "json", *words)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def events(source=trail, **attributes):
    wanted = [{"AttributeKey": key, "AttributeValue": value} for key, value in attributes.items()]
    pages = source.get_paginator("lookup_events").paginate(LookupAttributes=wanted)
    return [json.loads(event["CloudTrailEvent"]) for page in pages for event in page["Events"]]


def console(path, body, cookie=""):
    endpoint = os.environ["AWS_ENDPOINT_URL"]
    headers = {"x-berth-console": "1", "origin": endpoint, "cookie": cookie}
    request = urllib.request.Request(f"{endpoint}/console/{path}", json.dumps(body).encode(), headers)
    try:
        return urllib.request.urlopen(request, timeout=30).headers.get("set-cookie", "").split(";")[0]
    except urllib.error.HTTPError as error:
        return error.code


# A change has CloudTrail's fields, in every protocol.
made = ecs.create_cluster(clusterName="json")
[event] = aws("cloudtrail", "lookup-events", "--lookup-attributes", "AttributeKey=ResourceName,AttributeValue=json")["Events"]
assert (event["EventName"], event["EventSource"], event["ReadOnly"]) == ("CreateCluster", "ecs.amazonaws.com", "false"), event
assert (event["Username"], event["AccessKeyId"]) == (KEY, KEY), event
assert event["Resources"] == [{"ResourceType": "AWS::ECS::Cluster", "ResourceName": made["cluster"]["clusterArn"]}], event
record = json.loads(event["CloudTrailEvent"])
assert record["requestID"] == made["ResponseMetadata"]["RequestId"] and record["eventID"] == event["EventId"], record
assert (record["sourceIPAddress"], record["awsRegion"]) == ("127.0.0.1", "us-east-1"), record
assert record["userAgent"].startswith("Boto3/") and record["requestParameters"] == {"clusterName": "json"}, record
assert events(EventId=event["EventId"]) == [record]

assert berth("cluster", "create", "grpc").returncode == 0
assert events(ResourceName="grpc")[0]["sourceIPAddress"] == "127.0.0.1"
client("ec2").create_security_group(GroupName="query", Description="a group")
assert events(EventSource="ec2.amazonaws.com")[0]["requestParameters"]["groupName"] == "query"
client("cloudwatch").delete_alarms(AlarmNames=["cbor"])
assert events(EventSource="monitoring.amazonaws.com")[0]["requestParameters"] == {"alarmNames": ["cbor"]}
cookie = console("login", {"accessKeyId": KEY, "secretAccessKey": SECRET})
console("call/berth.ecs.v1.Clusters/CreateCluster", {"clusterName": "page"}, cookie)
[record] = events(ResourceName="page")
assert (record["sessionCredentialFromConsole"], record["sourceIPAddress"]) == ("true", "127.0.0.1"), record
hidden.append(cookie.split(".")[-1])

# A change that fails has its error.
refused("ClusterNotFoundException", ecs.delete_cluster, cluster="nowhere")
assert events(EventName="DeleteCluster")[0]["errorCode"] == "ClusterNotFoundException"

# Each region has its own events.
client(region_name="eu-west-1").create_cluster(clusterName="abroad")
assert not events(ResourceName="abroad")
assert [it["awsRegion"] for it in events(client("cloudtrail", region_name="eu-west-1"))] == ["eu-west-1"]

# Secret reads are events. Other reads are not.
secret = secrets.create_secret(Name="prod/db", SecretString=CANARY)["ARN"]
secrets.get_secret_value(SecretId="prod/db")
secrets.describe_secret(SecretId="prod/db")
assert [(it["eventName"], it["readOnly"]) for it in events(ResourceName="prod/db")] == [("GetSecretValue", True), ("CreateSecret", False)]
ssm.put_parameter(Name="/prod/key", Value=CANARY, Type="SecureString")
refused("ValidationException", ssm.put_parameter, Name="/prod/pin", Value=CANARY, Type="String", Tier="Unknown")
ssm.get_parameter(Name="/prod/key")
ssm.get_parameter(Name="/prod/key", WithDecryption=True)
assert [it["requestParameters"] for it in events(EventName="GetParameter")] == [{"name": "/prod/key", "withDecryption": True}]

# Credentials: the event names the new key, and not its secret.
key = json.loads(berth("key", "create", "--output", "json").stdout)
session = client("sts").assume_role(RoleArn="arn:aws:iam::000000000000:role/ci", RoleSessionName="run-7", ExternalId=CANARY)["Credentials"]
hidden += [key["secretAccessKey"], session["SecretAccessKey"], session["SessionToken"]]
assert events(ResourceName=key["accessKey"]["accessKeyId"])[0]["eventName"] == "CreateAccessKey"
assert events(EventName="AssumeRole")[0]["responseElements"]["credentials"] == {"accessKeyId": session["AccessKeyId"]}
as_role = {"aws_access_key_id": session["AccessKeyId"], "aws_secret_access_key": session["SecretAccessKey"], "aws_session_token": session["SessionToken"]}
client(**as_role).create_cluster(clusterName="by-role")
[record] = events(Username="run-7")
assert record["userIdentity"]["type"] == "AssumedRole" and audit("--user", "ci") == [record], record

# A real container: its secrets, exec and copy.
container = {
    "image": "berth-shell:1",
    "command": ["sh", "-c", f"trap exit TERM; sleep 600 & wait # {CANARY}"],
    "environment": [{"name": "PASSWORD", "value": CANARY}],
    "secrets": [{"name": "DB", "valueFrom": secret}],
    "dockerLabels": {"token": CANARY},
}
ecs.register_task_definition(**definition("web", executionRoleArn="arn:aws:iam::000000000000:role/pull", container=container))
[recorded] = events(EventName="RegisterTaskDefinition")[0]["requestParameters"]["containerDefinitions"]
assert recorded["image"] == "berth-shell:1" and recorded["environment"] == [{"name": "PASSWORD", "value": HIDDEN}], recorded
overrides = {"containerOverrides": [{"name": "main", "environment": [{"name": "MORE", "value": CANARY}]}]}
task = ecs.run_task(taskDefinition="web", enableExecuteCommand=True, overrides=overrides)["tasks"][0]["taskArn"]
until("the task runs", lambda: ecs.describe_tasks(tasks=[task])["tasks"][0]["lastStatus"] == "RUNNING")
[delivery] = events(EventName="GetContainerSecrets", ResourceName="prod/db")
assert delivery["requestParameters"]["taskId"] == task.split("/")[-1], delivery
assert berth("exec", task.split("/")[-1], "--", "echo", CANARY).stdout.strip() == CANARY
assert berth("cp", f"{task.split('/')[-1]}:/etc/hostname", "-").returncode == 0
targets = [it["requestParameters"]["start"]["target"] for it in events(EventName="OpenConduit")]
assert targets[-1]["command"]["arguments"] == f"echo {HIDDEN}" and targets[0] == {"readFiles": {"path": "/etc/hostname"}}, targets

# Failed authentication, in every protocol.
assert audit("--denied") == []
wrong = {"aws_access_key_id": KEY, "aws_secret_access_key": CANARY}
refused("InvalidSignatureException", client(**wrong).list_clusters)
refused("SignatureDoesNotMatch", client("sts", **wrong).get_caller_identity)
refused("UnrecognizedClientException", client(aws_access_key_id=SECRET.replace("/", ""), aws_secret_access_key=KEY).list_services)
assert console("login", {"accessKeyId": KEY, "secretAccessKey": CANARY}) == 401
assert berth("cluster", "list", BERTH_ACCESS_KEY_ID=KEY, BERTH_SECRET_ACCESS_KEY=CANARY).returncode != 0
denied = [(it["eventName"], it["userIdentity"].get("accessKeyId"), it["sourceIPAddress"]) for it in audit("--denied")]
names = [("ListClusters", KEY), ("ConsoleLogin", KEY), ("ListServices", None), ("Authenticate", KEY), ("ListClusters", KEY)]
assert denied == [(*name, "127.0.0.1") for name in names], denied
assert [it["responseElements"]["ConsoleLogin"] for it in events(EventName="ConsoleLogin")] == ["Failure", "Success"]

# A flood of them is limited.
flooder = client(**wrong)
for _ in range(200):
    refused("InvalidSignatureException", flooder.list_clusters)
assert len(audit("--denied")) < 40

# Pages are newest first, and have each event once.
for number in range(60):
    ssm.put_parameter(Name=f"/page/{number}", Value="x", Type="String")
everything = events()
assert len({it["eventID"] for it in everything}) == len(everything) > 80
paged = aws("cloudtrail", "lookup-events", "--page-size", "7", "--lookup-attributes", "AttributeKey=EventName,AttributeValue=PutParameter")
names = [json.loads(it["CloudTrailEvent"])["requestParameters"]["name"] for it in paged["Events"]]
assert names == [f"/page/{number}" for number in reversed(range(60))] + ["/prod/pin", "/prod/key"], names
assert len(json.loads(berth("audit", "-n", "53", "-o", "json").stdout)) == 53
assert "ecs:CreateCluster" in berth("audit", "--action", "ecs:CreateCluster", "--since", "1h").stdout
assert audit("--until", "1h") == []

oldest = datetime.datetime.fromisoformat(everything[-1]["eventTime"])
second = datetime.timedelta(seconds=1)
assert trail.lookup_events(EndTime=oldest - second)["Events"] == []
assert {it["EventTime"] for it in trail.lookup_events(StartTime=oldest, EndTime=oldest)["Events"]} == {oldest}
refused("InvalidTimeRangeException", trail.lookup_events, StartTime=oldest, EndTime=oldest - second)
refused("InvalidMaxResultsException", trail.lookup_events, MaxResults=51)
refused("InvalidNextTokenException", trail.lookup_events, NextToken="x")
refused("InvalidLookupAttributesException", trail.lookup_events, LookupAttributes=[{"AttributeKey": "Colour", "AttributeValue": "x"}])
assert trail.lookup_events(EventCategory="insight")["Events"] == []

# No secret is anywhere, the agent's routine calls are absent, and the Logs API does not see the trail.
text = json.dumps(everything)
assert [value for value in hidden if value in text] == []
by_agents = {it["eventName"] for it in everything if it["userIdentity"]["type"] == "Host"}
assert by_agents <= {"RegisterContainerInstance", "GetContainerSecrets"}, by_agents
assert client("logs").describe_log_groups()["logGroups"] == []
ecs.stop_task(task=task)
