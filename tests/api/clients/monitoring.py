"""Metric filters, resource policies, dashboards, and the details of metric queries that tools rely on."""

import json
import time

from berth import client, refused, until

logs, watch = client("logs"), client("cloudwatch")
NOW = int(time.time()) // 60 * 60
# Alarms look at minutes that ended at least ten seconds ago.
THEN = NOW - 120
SPAN = {"StartTime": NOW - 3600, "EndTime": NOW + 600}
GROUP = {"logGroupName": "/shop"}


def sums(name, **more):
    points = watch.get_metric_statistics(Namespace="shop", MetricName=name, Period=60, Statistics=["Sum"], **SPAN, **more)["Datapoints"]
    return sorted((point["Sum"], point["Unit"]) for point in points)


def put(name, *data):
    watch.put_metric_data(Namespace="shop", MetricData=[{"MetricName": name, "Timestamp": THEN} | one for one in data])


def query(name, stat="Sum", period=60):
    return {"Id": stat.lower(), "MetricStat": {"Metric": {"Namespace": "shop", "MetricName": name}, "Period": period, "Stat": stat}}


def alarm(name, metric, **more):
    """The state of a new alarm. Its window is long, so that the samples stay in it."""
    settings = {"Period": 3600, "EvaluationPeriods": 1, "Threshold": 1, "ComparisonOperator": "GreaterThanThreshold"} | more
    watch.put_metric_alarm(AlarmName=name, Namespace="shop", MetricName=metric, **settings)
    return lambda: watch.describe_alarms(AlarmNames=[name])["MetricAlarms"][0]["StateValue"]


def transformation(name, value, **more):
    return [{"metricNamespace": "shop", "metricName": name, "metricValue": value, **more}]


logs.create_log_group(**GROUP)
logs.create_log_stream(**GROUP, logStreamName="web")
errors = {"filterName": "errors", "filterPattern": '{ $.level = "error" }', "metricTransformations": transformation("Errors", "1", defaultValue=0.0)}
took = transformation("Took", "$.ms", dimensions={"Level": "$.level"}, unit="Milliseconds")
for wrong in ({"filterPattern": "{ $.level = "}, {"metricTransformations": transformation("Errors", "one")}, {"metricTransformations": [took[0] | {"metricNamespace": "AWS/ECS"}]}):
    refused("InvalidParameterException", logs.put_metric_filter, **GROUP, **errors | wrong)
logs.put_metric_filter(**GROUP, **errors)
logs.put_metric_filter(**GROUP, filterName="took", filterPattern="{ $.ms > 0 }", metricTransformations=took)
[read] = logs.describe_metric_filters(metricNamespace="shop", metricName="Errors")["metricFilters"]
assert read.items() >= (errors | GROUP).items(), read
assert logs.describe_log_groups()["logGroups"][0]["metricFilterCount"] == 2

lines = [(THEN - 60, "not JSON"), *((THEN, json.dumps({"level": level, "ms": ms})) for level, ms in [("error", 5), ("info", 7), ("error", 30)])]
logs.put_log_events(**GROUP, logStreamName="web", logEvents=[{"timestamp": at * 1000, "message": line} for at, line in lines])
until("errors are counted", lambda: sums("Errors") == [(0, "None"), (2, "None")])
assert sums("Took", Dimensions=[{"Name": "Level", "Value": "error"}]) == [(35, "Milliseconds")]
state = alarm("errors", "Errors", Statistic="Sum")
until("the alarm fires", lambda: state() == "ALARM", 120)

logs.delete_metric_filter(**GROUP, filterName="errors")
refused("ResourceNotFoundException", logs.delete_metric_filter, **GROUP, filterName="errors")
logs.put_log_events(**GROUP, logStreamName="web", logEvents=[{"timestamp": THEN * 1000, "message": '{"level": "error", "ms": 1}'}])
until("the other filter goes on", lambda: sums("Took", Dimensions=[{"Name": "Level", "Value": "error"}]) == [(36, "Milliseconds")])
assert sums("Errors") == [(0, "None"), (2, "None")]
[match] = logs.test_metric_filter(filterPattern="[..., status = 5*, bytes]", logEventMessages=["a 200 1", "b 503 7"])["matches"]
assert match == {"eventNumber": 2, "eventMessage": "b 503 7", "extractedValues": {"$1": "b", "$status": "503", "$bytes": "7"}}, match

logs.tag_log_group(**GROUP, tags={"a": "1", "b": "2"})
logs.untag_log_group(**GROUP, tags=["a"])
assert logs.list_tags_log_group(**GROUP)["tags"] == {"b": "2"}

statement = {"Effect": "Allow", "Principal": {"Service": "events.amazonaws.com"}, "Action": "logs:PutLogEvents", "Resource": "*"}
document, arn = json.dumps({"Statement": [statement]}), logs.describe_log_groups()["logGroups"][0]["logGroupArn"]
refused("InvalidParameterException", logs.put_resource_policy, policyName="events", policyDocument=document.replace("Allow", "Deny"))
logs.put_resource_policy(policyName="events", policyDocument=document)
revision = logs.put_resource_policy(resourceArn=arn, policyDocument=document)["revisionId"]
logs.put_resource_policy(resourceArn=arn, policyDocument=document, expectedRevisionId=revision)
refused("InvalidParameterException", logs.delete_resource_policy, resourceArn=arn, expectedRevisionId=revision)
assert [(one["policyName"], one["policyDocument"]) for one in logs.describe_resource_policies()["resourcePolicies"]] == [("events", document)]
logs.delete_resource_policy(policyName="events")
refused("ResourceNotFoundException", logs.delete_resource_policy, policyName="events")
logs.delete_log_group(**GROUP)
assert logs.describe_resource_policies(policyScope="RESOURCE")["resourcePolicies"] == logs.describe_metric_filters()["metricFilters"] == []

body = '{"widgets": [{"type": "text", "properties": {"markdown": "<b> & ü"}}]}'
refused("InvalidParameterInput", watch.put_dashboard, DashboardName="shop", DashboardBody="{}")
watch.put_dashboard(DashboardName="shop", DashboardBody='{"widgets": []}', Tags=[{"Key": "team", "Value": "a"}])
watch.put_dashboard(DashboardName="shop", DashboardBody=body)
read = watch.get_dashboard(DashboardName="shop")
assert read["DashboardBody"] == body and watch.list_tags_for_resource(ResourceARN=read["DashboardArn"])["Tags"] == [{"Key": "team", "Value": "a"}]
assert [one["DashboardName"] for one in watch.list_dashboards(DashboardNamePrefix="sh")["DashboardEntries"]] == ["shop"]
watch.delete_dashboards(DashboardNames=["shop"])
assert refused("ResourceNotFound", watch.get_dashboard, DashboardName="shop")["ResponseMetadata"]["HTTPStatusCode"] == 404

put("time", {"Value": 2, "Unit": "Seconds"}, {"Value": 700, "Unit": "Milliseconds"})
assert sums("time") == [(2, "Seconds"), (700, "Milliseconds")]
put("both", {"Values": [1, 3], "StatisticValues": {"SampleCount": 2, "Sum": 4, "Minimum": 1, "Maximum": 3}})
results = watch.get_metric_data(MetricDataQueries=[query("both", period=10), query("both", "Maximum")], **SPAN)["MetricDataResults"]
assert [(one["Label"], one["Values"]) for one in results] == [("both Sum", [4]), ("both Maximum", [3])], results
put("many", *({"Value": 1, "Dimensions": [{"Name": "n", "Value": str(number)}]} for number in range(501)))
assert [len(page["Metrics"]) for page in watch.get_paginator("list_metrics").paginate(MetricName="many")] == [500, 1]
refused("InvalidParameterValue", watch.get_metric_data, MetricDataQueries=[query("both")], StartTime=NOW, EndTime=THEN)

# The console's longest range.
put("long", *({"Value": 1, "Timestamp": NOW - hours * 3600} for hours in range(1, 331)))
pages = watch.get_paginator("get_metric_data").paginate(
    MetricDataQueries=[query("long", period=3600)], StartTime=NOW - 14 * 86400, EndTime=NOW, PaginationConfig={"PageSize": 200}
)
assert [len(page["MetricDataResults"][0]["Values"]) for page in pages] == [200, 130]

put("latency", {"Value": 9})
ignoring = alarm("ignoring", "latency", ExtendedStatistic="p95", EvaluateLowSampleCountPercentile="ignore")
evaluating = alarm("evaluating", "latency", ExtendedStatistic="p95")
until("one sample is enough by default", lambda: evaluating() == "ALARM", 120)
assert ignoring() == "INSUFFICIENT_DATA"
state = alarm("short", "latency", Statistic="Sum", Period=30, EvaluationPeriods=40, DatapointsToAlarm=2)
until("a short period is evaluated by the minute", lambda: state() == "ALARM", 120)
[short] = watch.describe_alarms(AlarmNames=["short"])["MetricAlarms"]
assert (short["Period"], short["EvaluationPeriods"]) == (30, 40), short
watch.delete_alarms(AlarmNames=["short"])
assert watch.list_tags_for_resource(ResourceARN=short["AlarmArn"])["Tags"] == []
