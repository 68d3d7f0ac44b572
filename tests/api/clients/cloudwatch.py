"""Metrics and alarms through each of the three protocols that clients have: JSON, CBOR and forms. What is read after a write is what was written, so that
Terraform's second plan is empty."""

import json
import threading
import time
from datetime import datetime, timedelta, timezone
from http.server import BaseHTTPRequestHandler, HTTPServer

import botocore.model

from berth import client, refused, until

NOW = datetime.now(timezone.utc).replace(second=0, microsecond=0)
MINUTE = timedelta(minutes=1)


told = {}


class People(BaseHTTPRequestHandler):
    """Who is told of alarms: the first time they are busy."""

    busy = True

    def do_POST(self):
        event = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        busy, People.busy = People.busy, False
        if not busy:
            told[event["detail"]["alarmName"]] = event["detail"]
        self.send_response(503 if busy else 204)
        self.end_headers()

    def log_message(self, *_):
        pass


server = HTTPServer(("127.0.0.1", 0), People)
threading.Thread(target=server.serve_forever, daemon=True).start()
PEOPLE = f"http://127.0.0.1:{server.server_port}/told"


def speaking(protocol):
    """A client that speaks this protocol, as others do whose SDK prefers it."""
    known = botocore.model.ServiceModel.resolved_protocol
    botocore.model.ServiceModel.resolved_protocol = property(lambda _: protocol)
    try:
        made = client("cloudwatch")
    finally:
        botocore.model.ServiceModel.resolved_protocol = known
    # Answers are read by what it says then.
    made.meta.service_model.resolved_protocol = protocol
    return made


def check(watch, stage):
    shop = [{"Name": "stage", "Value": stage}]
    watch.put_metric_data(
        Namespace="Shop",
        MetricData=[
            {"MetricName": "orders", "Dimensions": shop, "Value": 3.0, "Unit": "Count", "Timestamp": NOW - 3 * MINUTE},
            {"MetricName": "orders", "Dimensions": shop, "Values": [1.0, 2.0], "Counts": [2.0, 1.0], "Unit": "Count", "Timestamp": NOW - 2 * MINUTE},
            {"MetricName": "visits", "Dimensions": shop, "Value": 6.0, "Timestamp": NOW - 3 * MINUTE},
        ],
    )
    refused("InvalidParameterValue", watch.put_metric_data, Namespace="AWS/ECS", MetricData=[{"MetricName": "x", "Value": 1.0}])
    found = watch.list_metrics(Namespace="Shop", Dimensions=[{"Name": "stage", "Value": stage}])["Metrics"]
    assert [metric["MetricName"] for metric in found] == ["orders", "visits"], found
    orders = {"Namespace": "Shop", "MetricName": "orders", "Dimensions": shop}
    asked = {"StartTime": NOW - 5 * MINUTE, "EndTime": NOW}
    got = watch.get_metric_statistics(**orders, **asked, Period=300, Statistics=["Sum", "Average", "Maximum"])
    assert sum(point["Sum"] for point in got["Datapoints"]) == 7.0, got
    got = watch.get_metric_statistics(**orders, **asked, Period=60, Statistics=["SampleCount"], Unit="Bytes")
    assert got["Datapoints"] == [], "a wrong unit finds nothing"
    got = watch.get_metric_statistics(**orders, **asked, Period=60, ExtendedStatistics=["p99.9"])
    assert [point.get("ExtendedStatistics") for point in got["Datapoints"] if "ExtendedStatistics" in point] == [{"p99.9": 3.0}], got
    queries = [
        {"Id": "m1", "MetricStat": {"Metric": orders, "Period": 60, "Stat": "Sum"}},
        {"Id": "m2", "MetricStat": {"Metric": {**orders, "MetricName": "visits"}, "Period": 60, "Stat": "Sum"}, "ReturnData": False},
        {"Id": "e1", "Expression": "100 * m1 / m2", "Label": "share"},
        {"Id": "e2", "Expression": f"""REMOVE_EMPTY(SEARCH('{{Shop,stage}} MetricName="orders" stage="{stage}"', 'Sum', 60))"""},
    ]
    got = watch.get_metric_data(MetricDataQueries=queries, **asked, ScanBy="TimestampAscending")["MetricDataResults"]
    got = {result["Id"]: result for result in got}
    assert got["m1"]["Timestamps"] == [NOW - 3 * MINUTE, NOW - 2 * MINUTE] and got["m1"]["Values"] == [3.0, 4.0], got
    assert got["e1"]["Values"] == [50.0] and got["e1"]["Label"] == "share" and got["e2"]["Values"] == [3.0, 4.0], got

    # aws_cloudwatch_metric_alarm
    name = f"too few orders {stage}"
    alarm = {
        "AlarmName": name,
        "AlarmDescription": "a <b> & \"c\"",
        **orders,
        "Statistic": "Sum",
        "Period": 60,
        "EvaluationPeriods": 2,
        "DatapointsToAlarm": 1,
        "Threshold": 3.5,
        "ComparisonOperator": "LessThanThreshold",
        "TreatMissingData": "notBreaching",
        "AlarmActions": ["arn:aws:sns:us-east-1:000000000000:people", PEOPLE],
    }
    watch.put_metric_alarm(**alarm, Tags=[{"Key": "team", "Value": "a"}])
    [read] = watch.describe_alarms(AlarmNames=[name])["MetricAlarms"]
    assert {member: read[member] for member in alarm} == alarm, read
    assert (read["ActionsEnabled"], read["OKActions"]) == (True, []), read
    assert watch.list_tags_for_resource(ResourceARN=read["AlarmArn"])["Tags"] == [{"Key": "team", "Value": "a"}]
    refused("InvalidParameterValue", watch.put_metric_alarm, **{**alarm, "DatapointsToAlarm": 3})
    refused("InvalidParameterValue", watch.put_metric_alarm, **{**alarm, "Statistic": "p99"})
    slow = {**{member: value for member, value in alarm.items() if member != "Statistic"}, "AlarmName": f"slow {stage}", "ExtendedStatistic": "p99"}
    watch.put_metric_alarm(**slow)
    [read] = watch.describe_alarms(AlarmNames=[slow["AlarmName"]])["MetricAlarms"]
    assert {member: read.get(member) for member in slow} == slow, read
    watch.delete_alarms(AlarmNames=[slow["AlarmName"]])

    def state():
        return watch.describe_alarms(AlarmNames=[name])["MetricAlarms"][0]["StateValue"]

    until("it is looked at", lambda: state() == "ALARM")
    until("people are told", lambda: name in told)
    assert (told[name]["state"]["value"], told[name]["previousState"]["value"]) == ("ALARM", "INSUFFICIENT_DATA"), told

    def actions():
        items = watch.describe_alarm_history(AlarmName=name, HistoryItemType="Action")["AlarmHistoryItems"]
        return sorted(item["HistorySummary"] for item in items)

    until("both actions are over", lambda: len(actions()) == 2)
    assert actions()[0].startswith("Failed to execute action arn:aws:sns:"), actions()
    assert actions()[1] == f"Successfully executed action http://127.0.0.1:{server.server_port}/****", actions()

    # aws_cloudwatch_alarm_mute_rule
    quiet = f"quiet {stage}"
    begin = datetime.now(timezone.utc).strftime("%Y-%m-%dT%H:%M")
    rule = {
        "Name": quiet,
        "Description": "while we work on it",
        "Rule": {"Schedule": {"Expression": f"at({begin})", "Duration": "PT2H", "Timezone": "UTC"}},
        "MuteTargets": {"AlarmNames": [name]},
    }
    refused("InvalidParameterValue", watch.put_alarm_mute_rule, **{**rule, "MuteTargets": {"AlarmNames": ["none"]}})
    watch.put_alarm_mute_rule(**rule, Tags=[{"Key": "team", "Value": "a"}])
    got = watch.get_alarm_mute_rule(AlarmMuteRuleName=quiet)
    assert {member: got[member] for member in rule} == rule and (got["Status"], got["MuteType"]) == ("ACTIVE", "ONE_TIME"), got
    assert watch.list_tags_for_resource(ResourceARN=got["AlarmMuteRuleArn"])["Tags"] == [{"Key": "team", "Value": "a"}]
    [summary] = watch.list_alarm_mute_rules(AlarmName=name, Statuses=["ACTIVE"])["AlarmMuteRuleSummaries"]
    assert summary["AlarmMuteRuleArn"] == got["AlarmMuteRuleArn"], summary
    told.pop(name)
    # An evaluation can return it to ALARM at any time, so it is muted before its state is set.
    watch.set_alarm_state(AlarmName=name, StateValue="OK", StateReason="to try it")
    refused("ResourceNotFound", watch.set_alarm_state, AlarmName="none", StateValue="OK", StateReason="none")
    history = watch.describe_alarm_history(AlarmName=name, HistoryItemType="StateUpdate")["AlarmHistoryItems"]
    assert "Alarm updated from ALARM to OK" in [item["HistorySummary"] for item in history[:2]], history
    watch.set_alarm_state(AlarmName=name, StateValue="ALARM", StateReason="while it is muted")
    time.sleep(2)
    assert name not in told, "it is muted"
    watch.delete_alarm_mute_rule(AlarmMuteRuleName=quiet)
    until("it still rings, and people are told", lambda: name in told)
    refused("ResourceNotFoundException", watch.get_alarm_mute_rule, AlarmMuteRuleName=quiet)
    watch.disable_alarm_actions(AlarmNames=[name])
    assert not watch.describe_alarms(AlarmNames=[name])["MetricAlarms"][0]["ActionsEnabled"]

    # aws_cloudwatch_composite_alarm
    both = f"both {stage}"
    watch.put_composite_alarm(AlarmName=both, AlarmRule=f'ALARM("{name}") OR FALSE')
    assert not watch.describe_alarms(AlarmNames=[both])["MetricAlarms"], "they are shown to whom asks for them"
    [read] = watch.describe_alarms(AlarmNames=[both], AlarmTypes=["CompositeAlarm"])["CompositeAlarms"]
    assert read["AlarmRule"] == f'ALARM("{name}") OR FALSE', read
    held = {"ActionsSuppressor": name, "ActionsSuppressorWaitPeriod": 60, "ActionsSuppressorExtensionPeriod": 120}
    refused("InvalidParameterValue", watch.put_composite_alarm, AlarmName=both, AlarmRule="TRUE", **held | {"ActionsSuppressor": "none"})
    watch.put_composite_alarm(AlarmName=both, AlarmRule="TRUE", **held)
    [read] = watch.describe_alarms(AlarmNames=[both], AlarmTypes=["CompositeAlarm"])["CompositeAlarms"]
    assert {key: read[key] for key in held} == held and read["ActionsSuppressedBy"] == "Alarm", read
    watch.put_composite_alarm(AlarmName=both, AlarmRule=f'ALARM("{name}") OR FALSE')
    refused("ResourceConflict", watch.delete_alarms, AlarmNames=[name])
    watch.delete_alarms(AlarmNames=[both])
    watch.delete_alarms(AlarmNames=[name, "none"])
    assert watch.describe_alarms(AlarmNamePrefix="too few")["MetricAlarms"] == []


for protocol in ["json", "smithy-rpc-v2-cbor", "query"]:
    check(speaking(protocol), protocol)
