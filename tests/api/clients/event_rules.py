"""EventBridge with boto3: its resources, each kind of target, Berth's own events, and what a failure looks like."""

import base64
import http.server
import json
import os
import subprocess
import threading

from access import allow, arn, denied, role, user
from berth import client, definition, mismatches, refused, until
from oci import Image, Registry

events, ecs, logs = client("events"), client("ecs"), client("logs")
EVENTS = {"Service": "events.amazonaws.com"}
CLUSTER, LOG = arn("ecs", "cluster/default"), {"Id": "log", "Arn": arn("logs", "log-group:seen")}
requests, thaw = [], threading.Event()


def check_shape(operation_model, response_dict, **_):
    if response_dict["status_code"] == 200 and operation_model.output_shape:
        wrong = list(mismatches(operation_model.output_shape, json.loads(response_dict["body"]), ""))
        assert not wrong, (operation_model.name, wrong)


class Hook(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers.get("content-length", 0))).decode()
        is_first = not received(self.path)
        requests.append((self.path, self.headers, body))
        if self.path == "/frozen":
            thaw.wait()
        reply = b'{"access_token": "granted", "expires_in": 600}'
        self.send_response({"/gone": 404, "/flaky": 503 if is_first else 200}.get(self.path, 200))
        self.send_header("content-length", str(len(reply)))
        self.end_headers()
        self.wfile.write(reply)

    def log_message(self, *_):
        pass


def received(prefix):
    return [request for request in requests if request[0].startswith(prefix)]


def berth(*arguments):
    return subprocess.run([os.environ["BERTH"], *arguments], check=True, capture_output=True, text=True).stdout


def status(rule, bus="default"):
    """The delivery status of each target, which only Berth's own clients see."""
    targets = json.loads(berth("rule", "describe", rule, "--bus", bus, "-o", "json"))["Targets"]
    return {target["Id"]: target["Deliveries"] for target in targets}


def shows(code, rule, target, bus="default"):
    until(f"{rule} shows {code}", lambda: status(rule, bus)[target].get("LastErrorCode") == code, seconds=120)


def logged(rule):
    pages = logs.get_paginator("filter_log_events").paginate(logGroupName="seen")
    return [json.loads(event["message"]) for page in pages for event in page["events"] if event["logStreamName"] == rule]


def listen(name, pattern, *targets, bus="default"):
    events.put_rule(Name=name, EventPattern=json.dumps(pattern), EventBusName=bus)
    assert events.put_targets(Rule=name, EventBusName=bus, Targets=targets)["FailedEntryCount"] == 0


def send(source, bus="default", **detail):
    entry = {"Source": source, "DetailType": "test", "Detail": json.dumps(detail), "EventBusName": bus}
    return events.put_events(Entries=[entry])["Entries"][0]["EventId"]


def resources():
    bus = events.create_event_bus(Name="shop", Description="", Tags=[{"Key": "a", "Value": ""}])["EventBusArn"]
    refused("ResourceAlreadyExistsException", events.create_event_bus, Name="default")
    assert [one["Name"] for one in events.list_event_buses()["EventBuses"]] == ["default", "shop"]
    pattern = '{ "source" :\n ["é", "a"] }'
    rule = events.put_rule(Name="r", EventBusName=bus, EventPattern=pattern, State="DISABLED")["RuleArn"]
    events.enable_rule(Name="r", EventBusName="shop")
    found = events.describe_rule(Name="r", EventBusName="shop")
    assert (found["EventPattern"], found["State"], rule) == (pattern, "ENABLED", arn("events", "rule/shop/r")), found
    events.tag_resource(ResourceARN=rule, Tags=[{"Key": "b", "Value": "1"}])
    events.untag_resource(ResourceARN=bus, TagKeys=["a"])
    assert [events.list_tags_for_resource(ResourceARN=one)["Tags"] for one in (bus, rule)] == [[], [{"Key": "b", "Value": "1"}]]
    refused("InvalidEventPatternException", events.put_rule, Name="r", EventPattern='{"source": "a"}')
    refused("ValidationException", events.put_rule, Name="r", ScheduleExpression="rate(soon)")
    refused("ResourceNotFoundException", events.describe_rule, Name="r")
    assert events.test_event_pattern(EventPattern=pattern, Event='{"source": "é"}')["Result"]

    put = {"Rule": "r", "EventBusName": "shop"}
    for wrong in (
        {"Arn": arn("lambda", "function:f")},
        {"Arn": CLUSTER, "EcsParameters": {"TaskDefinitionArn": "job"}},
        {"DeadLetterConfig": {"Arn": arn("sqs", "q")}},
        {"InputTransformer": {"InputTemplate": '"<typo>"'}},
        {"Arn": bus},
    ):
        refused("ValidationException", events.put_targets, Targets=[LOG, LOG | {"Id": "wrong"} | wrong], **put)
    refused("LimitExceededException", events.put_targets, Targets=[LOG | {"Id": f"t{n}"} for n in range(6)], **put)
    given = LOG | {"Input": '{ "a": 1 }', "RetryPolicy": {"MaximumRetryAttempts": 0}}
    events.put_targets(Targets=[LOG | {"Arn": arn("sns", "old")}], **put)
    events.put_targets(Targets=[given], **put)
    assert events.list_targets_by_rule(**put)["Targets"] == [given]
    assert events.list_rule_names_by_target(TargetArn=LOG["Arn"], EventBusName="shop")["RuleNames"] == ["r"]
    assert f"rule shop/r had its target log replaced. It was {arn('sns', 'old')}" in berth("events")
    refused("ValidationException", events.delete_rule, Name="r", EventBusName="shop")
    refused("ValidationException", events.delete_event_bus, Name="shop")
    events.remove_targets(Ids=["log"], **put)
    events.delete_rule(Name="r", EventBusName="shop")

    good = {"Source": "a", "DetailType": "b", "Detail": "{}"}
    reply = events.put_events(Entries=[good, good | {"Source": "aws.ecs"}, good | {"Detail": '{},"source":"aws.ecs"'}])
    assert [one.get("ErrorCode") for one in reply["Entries"]] == [None, "NotAuthorizedForSourceException", "MalformedDetail"]
    assert reply["FailedEntryCount"] == 2


def webhooks(url):
    def connection(name, kind, **parameters):
        return events.create_connection(Name=name, AuthorizationType=kind, AuthParameters=parameters)["ConnectionArn"]

    def hook(name, connection_arn, path=None, **more):
        endpoint = {"InvocationEndpoint": f"{url}/{path or name}", "HttpMethod": "POST"}
        made = events.create_api_destination(Name=name, ConnectionArn=connection_arn, **endpoint)
        return {"Id": name, "Arn": made["ApiDestinationArn"], **more}

    extra = {"BodyParameters": [{"Key": "token", "Value": "s3cret-body", "IsValueSecret": True}]}
    key = connection("key", "API_KEY", ApiKeyAuthParameters={"ApiKeyName": "x-key", "ApiKeyValue": "old"}, InvocationHttpParameters=extra)
    events.update_connection(Name="key", AuthParameters={"ApiKeyAuthParameters": {"ApiKeyValue": "s3cret-key"}})
    basic = connection("basic", "BASIC", BasicAuthParameters={"Username": "u", "Password": "s3cret"})
    credentials = {"ClientID": "id", "ClientSecret": "s3cret"}
    grant = {"ClientParameters": credentials, "AuthorizationEndpoint": f"{url}/token", "HttpMethod": "POST"}
    oauth = connection("oauth", "OAUTH_CLIENT_CREDENTIALS", OAuthParameters=grant)
    assert "s3cret" not in str([events.describe_connection(Name=name) for name in ("key", "basic", "oauth")])

    transformer = {"InputPathsMap": {"n": "$.detail.n"}, "InputTemplate": '{"text": "got <n>"}'}
    invoker = role("invoker", EVENTS, allow("events:InvokeApiDestination", arn("events", "api-destination/ok/*")))
    ok = hook("ok", key, "ok/*", InputTransformer=transformer, HttpParameters={"PathParameterValues": ["$.detail.n"]}, RoleArn=invoker)
    others = [hook("frozen", basic), hook("flaky", oauth), hook("gone", basic), hook("denied", basic, RoleArn=invoker)]
    listen("hooks", {"source": ["hooks"], "detail": {"n": [{"prefix": "a"}]}}, ok, *others)
    send("hooks", n="b")
    send("hooks", n='a/"')
    path, headers, body = until("a frozen target holds up no other", lambda: received("/frozen") and received("/ok"))[0]
    assert (path, headers["x-key"], json.loads(body)) == ("/ok/a%2F%22", "s3cret-key", {"text": 'got a/"', "token": "s3cret-body"})
    assert received("/frozen")[0][1]["authorization"] == "Basic " + base64.b64encode(b"u:s3cret").decode()
    shows("HTTP404", "hooks", "gone")
    shows("AccessDeniedException", "hooks", "denied")
    assert "rule hooks failed to deliver to its target denied and gave up: AccessDeniedException" in berth("events")
    assert int(status("hooks")["frozen"]["Pending"]) == 1
    until("the retry succeeds", lambda: int(status("hooks")["flaky"]["Delivered"]) == 1)
    assert len({(one["authorization"], one["berth-delivery-id"]) for _, one, _ in received("/flaky")}) == 1
    assert received("/flaky")[0][1]["authorization"] == "Bearer granted" and received("/token")[0][2] == "grant_type=client_credentials"
    assert {json.loads(body)["detail"]["n"] for _, _, body in received("/gone")} == {'a/"'} and not received("/denied")
    thaw.set()
    events.delete_connection(Name="key")
    assert events.describe_api_destination(Name="ok")["ApiDestinationState"] == "INACTIVE"


def buses():
    listen("out", {"source": ["loop"]}, {"Id": "bus", "Arn": arn("events", "event-bus/shop")})
    listen("back", {"source": ["loop"]}, {"Id": "bus", "Arn": arn("events", "event-bus/default")}, LOG | {"InputPath": "$.id"}, bus="shop")
    sent = send("loop")
    assert until("the event is forwarded", lambda: logged("back")) == [sent]
    shows("LoopDetected", "back", "bus", "shop")


def tasks():
    job = ecs.register_task_definition(**definition("job", container={"image": "sim/exit:3"}))["taskDefinition"]["taskDefinitionArn"]
    starter, powerless = role("starter", EVENTS, allow("ecs:RunTask", job)), role("powerless", EVENTS)
    run = {"Id": "run", "Arn": CLUSTER, "RoleArn": starter, "EcsParameters": {"TaskDefinitionArn": job, "Group": "jobs"}}
    listen("start", {"source": ["jobs"]}, run, run | {"Id": "denied", "RoleArn": powerless})
    failed = {"lastStatus": ["STOPPED"], "group": ["jobs"], "containers": {"exitCode": [{"anything-but": 0}]}}
    listen("again", {"source": ["aws.ecs"], "detail": failed}, run, LOG)
    send("jobs")
    shows("AccessDeniedException", "start", "denied")
    shows("LoopDetected", "again", "run")
    stopped = until("the chain is logged", lambda: len(logged("again")) == 10 and logged("again"))
    assert {one["detail"]["startedBy"] for one in stopped} == {"events-rule/start"} | {f"events-rule/again/{n}" for n in range(2, 11)}
    event, detail = stopped[0], stopped[0]["detail"]
    assert (event["detail-type"], event["resources"], event["region"]) == ("ECS Task State Change", [detail["taskArn"]], "us-east-1")
    assert (detail["stopCode"], detail["stoppedAt"][-1], detail["clusterArn"]) == ("EssentialContainerExited", "Z", CLUSTER), detail

    author = user("author", allow("events:PutTargets"), allow("iam:PassRole", powerless))("events")
    denied("iam:PassRole", author.put_targets, Rule="start", Targets=[run])
    denied("logs:PutLogEvents", author.put_targets, Rule="start", Targets=[LOG])
    author.put_targets(Rule="start", Targets=[run | {"RoleArn": powerless}])


def cause_own_events():
    listen("own", {"$or": [{"source": ["aws.ecr", "aws.cloudwatch"]}, {"detail": {"eventName": [{"exists": True}]}}]}, LOG)
    breaker = {"deploymentCircuitBreaker": {"enable": True, "rollback": False}}
    for name, container, configuration in (
        ("well", {}, {}),
        ("crashing", {"image": "sim/exit:1"}, {}),
        ("broken", {"image": "sim/start-fail"}, breaker),
        ("huge", {"memory": 10_000_000}, {}),
    ):
        ecs.register_task_definition(**definition(name, container=container))
        ecs.create_service(serviceName=name, taskDefinition=name, desiredCount=1, deploymentConfiguration=configuration)
    cloudwatch, ecr = client("cloudwatch"), client("ecr")
    metric = {"Namespace": "n", "MetricName": "m", "Statistic": "Sum", "Period": 60, "EvaluationPeriods": 1}
    cloudwatch.put_metric_alarm(AlarmName="slow", Threshold=1, ComparisonOperator="GreaterThanThreshold", **metric)
    cloudwatch.set_alarm_state(AlarmName="slow", StateValue="ALARM", StateReason="test")
    ecr.create_repository(repositoryName="web")
    Registry.of(ecr).push("web", Image(b"layer"), "v1")


def check_own_events():
    def summary(event):
        detail = event["detail"]
        if event["source"] == "aws.ecr":
            return detail["repository-name"], detail["image-tag"]
        return (event["resources"][0].replace(":", "/").split("/")[-1], detail.get("eventName") or detail["state"]["value"])

    def wait_for(*expected):
        until(f"the events {expected}", lambda: set(expected) <= {summary(event) for event in logged("own")}, seconds=120)

    wait_for(("web", "v1"), ("slow", "ALARM"), ("huge", "SERVICE_TASK_PLACEMENT_FAILURE"), ("broken", "SERVICE_DEPLOYMENT_FAILED"))
    wait_for(*(("well", f"SERVICE_{name}") for name in ("DEPLOYMENT_IN_PROGRESS", "DEPLOYMENT_COMPLETED", "STEADY_STATE")))
    wait_for(("crashing", "SERVICE_TASK_START_IMPAIRED"))
    [instance] = ecs.list_container_instances()["containerInstanceArns"]
    ecs.update_container_instances_state(containerInstances=[instance], status="DRAINING")
    wait_for((instance.split("/")[-1], "DRAINING"))


events.meta.events.register("before-parse.*.*", check_shape)
server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Hook)
threading.Thread(target=server.serve_forever, daemon=True).start()
logs.create_log_group(logGroupName="seen")
cause_own_events()
resources()
webhooks(f"http://127.0.0.1:{server.server_port}")
buses()
tasks()
check_own_events()
