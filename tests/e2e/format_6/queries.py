"""Prints, as JSON, what the AWS APIs return for the resources that record.py creates."""

import json
import pathlib
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from format_5.queries import HOME, query, query_format_5, responses  # noqa: E402

query_format_5()

query(HOME, "ec2", "describe_nat_gateways")
query(HOME, "ec2", "describe_vpc_endpoints")
for family in ("blog-db", "blog-web", "worker"):
    query("eu-west-1", "ecs", "describe_task_definition", taskDefinition=family, include=["TAGS"])
query("eu-west-1", "ecs", "describe_services", services=["blog-db", "blog-web", "worker"], include=["TAGS"])

print(json.dumps(responses, indent=1, default=lambda time: time.timestamp()))
