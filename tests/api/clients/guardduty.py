"""GuardDuty with boto3: a stack's detector, filter and rule, then findings, coverage, permissions and errors."""

import json
from collections.abc import Callable
from typing import Any

from access import Caller, admin, allow, arn, denied, iam, user
from berth import client, refused, until

Json = dict[str, Any]

guardduty, ecs, logs, stacks = (client(name) for name in ("guardduty", "ecs", "logs", "cloudformation"))
NO_DETECTOR = "The request is rejected because the input detectorId is not owned by the current account."
BINARY, LIBRARY, REVERSE, SHELL = (f"Execution:Runtime/{it}" for it in ("NewBinaryExecuted", "NewLibraryLoaded", "ReverseShell", "SuspiciousShellCreated"))
IMAGE = "resource.ecsClusterDetails.taskDetails.containers.image"
MANAGED = [{"Name": "ECS_FARGATE_AGENT_MANAGEMENT", "Status": "ENABLED"}, {"Name": "EC2_AGENT_MANAGEMENT", "Status": "DISABLED"}]
MONITORING = {"Name": "RUNTIME_MONITORING", "Status": "ENABLED", "AdditionalConfiguration": MANAGED}


def deploy(call: Callable[..., Json], status: str, features: list[Json], image: str) -> str:
    def rule(pattern: Json, group: str) -> tuple[str, Json]:
        targets = [{"Id": "log", "Arn": arn("logs", f"log-group:{group}")}]
        return "Events::Rule", {"EventPattern": {"source": ["aws.guardduty"], "detail": pattern}, "Targets": targets}

    criteria = {"Criterion": {IMAGE: {"Equals": [image]}}}
    resources = {
        "Detector": ("GuardDuty::Detector", {"Enable": True, "Features": features, "DataSources": {"S3Logs": {"Enable": False}}}),
        "Filter": ("GuardDuty::Filter", {"DetectorId": {"Ref": "Detector"}, "Name": "builds", "Action": "ARCHIVE", "FindingCriteria": criteria}),
        "Serious": rule({"severity": [{"numeric": [">=", 4]}]}, "serious"),
        "Listed": rule({"severity": [8.0]}, "listed"),
        "Gaps": rule({"currentStatus": ["UNHEALTHY"]}, "gaps"),
    }
    template = {"Resources": {name: {"Type": f"AWS::{kind}", "Properties": it} for name, (kind, it) in resources.items()}}
    return settle(call(StackName="watch", TemplateBody=json.dumps(template))["StackId"], status)


def settle(stack: str, expected: str) -> str:
    def status() -> str:
        return stacks.describe_stacks(StackName=stack)["Stacks"][0]["StackStatus"]

    until("the stack has settled", lambda: not status().endswith("IN_PROGRESS"))
    assert status() == expected, stacks.describe_stack_events(StackName=stack)
    return stack


def received(group: str, count: int) -> list[Json]:
    def read() -> list[Json]:
        return [json.loads(it["message"]) for it in logs.filter_log_events(logGroupName=group)["events"]]

    until(f"{group} has {count} events", lambda: len(read()) >= count)
    return read()


def setting() -> str:
    return ecs.list_account_settings(name="guardDutyActivate", effectiveSettings=True)["settings"][0]["value"]


def found(criterion: Json, **more: Any) -> list[Json]:
    pages = guardduty.get_paginator("list_findings").paginate(**OWN, FindingCriteria={"Criterion": criterion}, PaginationConfig={"PageSize": 3}, **more)
    return guardduty.get_findings(**OWN, FindingIds=list(pages.search("FindingIds")))["Findings"]


def bad(text: str, call: Callable[..., Json], **request: Any) -> None:
    response = refused("BadRequestException", call, **request)
    assert text in response["Message"] and response["ResponseMetadata"]["HTTPStatusCode"] == 400, response


def filters_and_rules() -> None:
    guardduty.create_sample_findings(**OWN, FindingTypes=[LIBRARY])
    deploy(stacks.update_stack, "UPDATE_COMPLETE", [MONITORING], "builder:1")
    guardduty.create_sample_findings(**OWN, FindingTypes=[BINARY, REVERSE, SHELL])
    assert sorted(it["detail"]["type"] for it in received("serious", 2)) == [BINARY, REVERSE]
    [event] = received("listed", 1)
    assert (event["detail-type"], event["resources"], event["detail"]["type"]) == ("GuardDuty Finding", [], REVERSE)
    [archived] = found({"service.archived": {"Eq": ["true"]}})
    facts = json.loads(archived["Service"]["AdditionalInfo"]["Value"])
    assert (archived["Type"], facts["filter"], facts["sample"]) == (LIBRARY, "builds", True)


def findings() -> None:
    assert [it["Severity"] for it in found({}, SortCriteria={"AttributeName": "severity", "OrderBy": "ASC"})] == [2, 5, 5, 8]
    [high] = found({"severity": {"GreaterThan": 5}, "updatedAt": {"GreaterThan": 1_700_000_000_000}})
    assert high["Service"]["RuntimeDetails"]["Process"]["Lineage"][0]["Name"] == "GeneratedFindingParentName"
    one = OWN | {"FindingIds": [high["Id"]]}
    guardduty.update_findings_feedback(**one, Feedback="USEFUL", Comments="thanks")
    for call, is_archived in ((guardduty.archive_findings, True), (guardduty.unarchive_findings, False)):
        call(**one)
        assert [it["Service"]["Archived"] for it in found({"service.userFeedback": {"Equals": ["USEFUL"]}})] == [is_archived]
    counts = guardduty.get_findings_statistics(**OWN, FindingStatisticTypes=["COUNT_BY_SEVERITY"])["FindingStatistics"]
    assert counts == {"CountBySeverity": {"2.0": 1, "5.0": 2, "8.0": 1}}
    for key, totals in {"ACCOUNT": [4], "RESOURCE": [4], "SEVERITY": [2, 1], "FINDING_TYPE": [1, 1]}.items():
        [groups] = guardduty.get_findings_statistics(**OWN, GroupBy=key, MaxResults=2)["FindingStatistics"].values()
        assert [it["TotalFindings"] for it in groups] == totals, groups
    days = guardduty.get_findings_statistics(**OWN, GroupBy="DATE")["FindingStatistics"]["GroupedByDate"]
    assert sum(it["TotalFindings"] for it in days) == 4
    guardduty.create_sample_findings(**OWN)
    assert len({it["Type"] for it in found({})}) == 18


def coverage() -> None:
    def resources(key: str, value: str) -> list[Json]:
        criteria = {"FilterCriterion": [{"CriterionKey": key, "FilterCondition": {"Equals": [value]}}]}
        return guardduty.list_coverage(**OWN, FilterCriteria=criteria)["Resources"]

    # A simulated agent cannot have a sensor.
    assert {it["detail-type"] for it in received("gaps", 2)} == {"GuardDuty Runtime Protection Unhealthy"}
    [cluster], [host] = resources("ECS_CLUSTER_NAME", "default"), resources("RESOURCE_TYPE", "EC2")
    assert host["CoverageStatus"] == "UNHEALTHY" and "sensor" in host["Issue"] and "sensor" in cluster["Issue"], (host, cluster)
    hosts = cluster["ResourceDetails"]["EcsClusterDetails"]["ContainerInstanceDetails"]
    assert hosts == {"CoveredContainerInstances": 0, "CompatibleContainerInstances": 1}
    ecs.tag_resource(resourceArn=arn("ecs", "cluster/default"), tags=[{"key": "GuardDutyManaged", "value": "false"}])
    assert [it["ResourceId"] for it in resources("MANAGEMENT_TYPE", "DISABLED")] == ["default"]
    counts = guardduty.get_coverage_statistics(**OWN, StatisticsType=["COUNT_BY_RESOURCE_TYPE", "COUNT_BY_COVERAGE_STATUS"])
    assert counts["CoverageStatistics"] == {"CountByResourceType": {"ECS": 1}, "CountByCoverageStatus": {"UNHEALTHY": 1}}


def permissions() -> None:
    def key(*flags: str) -> Any:
        made = json.loads(admin.berth("key", "create", *flags, "-o", "json"))
        return Caller({"AccessKeyId": made["accessKey"]["accessKeyId"], "SecretAccessKey": made["secretAccessKey"]})("guardduty")

    deployer = key("--role", "deployer")
    denied("guardduty:ArchiveFindings", deployer.archive_findings, **OWN, FindingIds=deployer.list_findings(**OWN)["FindingIds"])
    denied("guardduty:ListFindings", key("--role", "admin", "--cluster", "default").list_findings, **OWN)
    team = user("team", allow("guardduty:GetFilter", StringEquals={"aws:ResourceTag/team": "ci"}))("guardduty")
    builds = arn("guardduty", f"detector/{OWN['DetectorId']}/filter/builds")
    assert guardduty.tag_resource(ResourceArn=builds, Tags={"team": "ci"})["ResponseMetadata"]["HTTPStatusCode"] == 204
    assert team.get_filter(**OWN, FilterName="builds")["Version"] == 2
    guardduty.untag_resource(ResourceArn=builds, TagKeys=["team"])
    denied("guardduty:GetFilter", team.get_filter, **OWN, FilterName="builds")


def policies_of_the_manual() -> None:
    reader, owner = user("reader")("guardduty"), user("owner")("guardduty")
    for who, policy in (("reader", "ReadOnlyAccess"), ("owner", "FullAccess_v2")):
        iam.attach_user_policy(UserName=who, PolicyArn=f"arn:aws:iam::aws:policy/AmazonGuardDuty{policy}")
    reader.list_coverage(**OWN)
    denied("guardduty:UpdateDetector", reader.update_detector, **OWN, Enable=False)
    owner.update_detector(**OWN, Enable=True)
    condition = {"ForAnyValue:StringEquals": {"aws:TagKeys": "GuardDutyManaged"}}
    tagger = user("tagger", allow("ecs:*"), allow(["ecs:TagResource", "ecs:UntagResource", "ecs:CreateCluster"], effect="Deny", **condition))("ecs")
    cluster, off = arn("ecs", "cluster/default"), [{"key": "GuardDutyManaged", "value": "false"}]
    tagger.tag_resource(resourceArn=cluster, tags=[{"key": "team", "value": "ci"}])
    denied("ecs:TagResource", tagger.tag_resource, resourceArn=cluster, tags=off)
    denied("ecs:UntagResource", tagger.untag_resource, resourceArn=cluster, tagKeys=["GuardDutyManaged"])
    denied("ecs:CreateCluster", tagger.create_cluster, clusterName="dark", tags=off)


def audit_trail() -> None:
    trail, source = client("cloudtrail"), [{"AttributeKey": "EventSource", "AttributeValue": "guardduty.amazonaws.com"}]

    def calls() -> set[tuple[str, str]]:
        return {(it["EventName"], it.get("Username", "")) for it in trail.lookup_events(LookupAttributes=source)["Events"]}

    until("the change and the denial are recorded", lambda: {("UpdateDetector", "owner"), ("UpdateDetector", "reader")} <= calls())
    assert ("ListCoverage", "reader") not in calls()


def a_second_stack_leaves_the_detector_alone() -> None:
    template = {"Resources": {"Detector": {"Type": "AWS::GuardDuty::Detector", "Properties": {"Enable": False}}}}
    settle(stacks.create_stack(StackName="second", TemplateBody=json.dumps(template))["StackId"], "ROLLBACK_COMPLETE")
    assert guardduty.get_detector(**OWN)["Status"] == "ENABLED"


def errors() -> None:
    pattern = {"Criterion": {"type": {"Matches": ["*"]}}}
    for _ in range(2):
        guardduty.create_filter(**OWN, Name="saved", FindingCriteria=pattern, ClientToken="once")
    assert guardduty.list_filters(**OWN)["FilterNames"] == ["builds", "saved"]
    bad("already exists", guardduty.create_filter, **OWN, Name="saved", FindingCriteria=pattern)
    bad("3 to 64", guardduty.create_filter, **OWN, Name="a/b", FindingCriteria=pattern)
    bad("at least one", guardduty.create_filter, **OWN, Name="all", FindingCriteria={})
    bad("The request is rejected since no such resource found.", guardduty.get_filter, **OWN, FilterName="none")
    bad("Only filters", guardduty.list_findings, **OWN, FindingCriteria=pattern)
    bad("not a member", guardduty.list_findings, **OWN, FindingCriteria={"Criterion": {"Severity": {"Gt": 1}}})
    bad("50", guardduty.get_findings, **OWN, FindingIds=["x"] * 51)
    bad("does not exist", guardduty.archive_findings, **OWN, FindingIds=["x"])
    bad("must be one of", guardduty.create_sample_findings, **OWN, FindingTypes=["Trojan:Runtime/DropPoint"])
    bad("already exists", guardduty.create_detector, Enable=True)
    bad("both", guardduty.update_detector, **OWN, Features=[MONITORING, {"Name": "EKS_RUNTIME_MONITORING", "Status": "ENABLED"}])
    bad("S3_DATA_EVENTS is not supported", guardduty.update_detector, **OWN, DataSources={"S3Logs": {"Enable": True}})
    bad(NO_DETECTOR, guardduty.list_findings, DetectorId="0" * 32)


def updates() -> None:
    guardduty.update_detector(**OWN, Features=[{"Name": "RDS_LOGIN_EVENTS", "Status": "ENABLED"}])
    features = {it["Name"]: it for it in guardduty.get_detector(**OWN)["Features"]}
    assert features["RUNTIME_MONITORING"]["AdditionalConfiguration"] == MANAGED and features["RDS_LOGIN_EVENTS"]["Status"] == "ENABLED"
    for is_enabled, value in ((False, "disabled"), (True, "enabled")):
        guardduty.update_detector(**OWN, Enable=is_enabled)
        assert setting() == value
    deploy(stacks.update_stack, "UPDATE_COMPLETE", [], "builder:1")
    assert setting() == "disabled"


for name in ("serious", "listed", "gaps"):
    logs.create_log_group(logGroupName=name)
STACK = deploy(stacks.create_stack, "CREATE_COMPLETE", [], "GeneratedFindingContainerImage")
OWN = {"DetectorId": guardduty.list_detectors()["DetectorIds"][0]}
for step in (filters_and_rules, findings, permissions, policies_of_the_manual, audit_trail, a_second_stack_leaves_the_detector_alone, errors, coverage, updates):
    step()
guardduty.delete_filter(**OWN, FilterName="builds")
stacks.delete_stack(StackName=STACK)
settle(STACK, "DELETE_COMPLETE")
bad(NO_DETECTOR, guardduty.get_detector, **OWN)
[second] = {guardduty.create_detector(Enable=True, ClientToken="once")["DetectorId"] for _ in range(2)}
assert not guardduty.list_findings(DetectorId=second)["FindingIds"] and not guardduty.list_filters(DetectorId=second)["FilterNames"]
