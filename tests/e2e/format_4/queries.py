"""Prints, as JSON, what the AWS APIs return for the resources that record.py creates."""

import json
import pathlib
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "format_3"))
from queries import HOME, query, query_format_3, responses  # noqa: E402


def query_format_4() -> None:
    query_format_3()

    detector = query(HOME, "guardduty", "list_detectors")["DetectorIds"][0]
    query(HOME, "guardduty", "get_detector", DetectorId=detector)
    query(HOME, "guardduty", "get_filter", DetectorId=detector, FilterName="low")
    findings = query(HOME, "guardduty", "list_findings", DetectorId=detector)["FindingIds"]
    query(HOME, "guardduty", "get_findings", DetectorId=detector, FindingIds=findings)
    query(HOME, "ecs", "describe_services", services=["preview"])
    query(HOME, "acm", "list_certificates")
    query(HOME, "cloudwatch", "describe_alarms")
    query(HOME, "logs", "describe_log_groups")
    query(HOME, "logs", "get_log_events", logGroupName="shop", logStreamName="web")
    query(HOME, "application-autoscaling", "describe_scaling_policies", ServiceNamespace="ecs")


if __name__ == "__main__":
    query_format_4()
    print(json.dumps(responses, indent=1, default=lambda time: time.timestamp()))
