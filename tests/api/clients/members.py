"""Holds every top-level request member of botocore's models against the schema and controller/src/protocol/members.txt.

SCHEMA names a JSON file: for each served PACKAGE.OPERATION, the wire name and the field name of each request member.
"""

import json
import os
import pathlib
import re

import botocore.exceptions

from berth import client, minimal
from length_table import SERVICES

ROOT = pathlib.Path(__file__).parents[3]
SCHEMA = json.loads(pathlib.Path(os.environ["SCHEMA"]).read_text())
clients = {package: client(SERVICES.get(package, package)) for package in {name.split(".")[0] for name in SCHEMA}}

# Members of the schema that no code reads, and why that is right.
UNREAD = {
    "asg WaitForTransitioningInstances": "A refresh is cancelled at once, and instances that are draining continue.",
    "cloudformation IncludeNestedStacks": "A nested stack is checked when its own operation begins.",
    "cloudwatch IncludeLinkedAccounts": "There are no linked accounts.",
    "cloudwatch LabelOptions": "Its time zone is for dynamic labels, which are not expanded.",
    "cloudwatch StrictEntityValidation": "It applies to EntityMetricData, which is rejected.",
    "discovery UpdaterRequestId": "The update is idempotent without it.",
    "ecr acceptedMediaTypes": "Manifests are never converted.",
    "ecs instanceIdentityDocument": "It proves an identity on EC2. Hosts authenticate with their credentials.",
    "ecs instanceIdentityDocumentSignature": "The same.",
    "elb LoadBalancerType": "Both types have the same policies.",
    "iam AllUsers": "The list is always empty.",
    "iam AssignmentStatus": "The same.",
    "logs interleaved": "AWS ignores it too.",
    "logs sequenceToken": "AWS ignores it too.",
    "logs unmask": "Nothing is masked.",
    "secretsmanager ForceOverwriteReplicaSecret": "It applies to AddReplicaRegions, which is rejected.",
    "sns AuthenticateOnUnsubscribe": "Unsubscribing is always authenticated.",
    "sts SerialNumber": "It needs TokenCode, which is rejected.",
}


def listed():
    for line in (ROOT / "controller/src/protocol/members.txt").read_text().splitlines():
        if line and not line.startswith("#"):
            package, operations, member, treatment, *rest = line.split()
            assert treatment == "rejected" or (treatment == "ignored" and rest), line
            for operation in operations.split(","):
                yield (package, operation, member), (treatment, rest)


def wire_name(package, name, shape):
    if package == "guardduty":
        return name[0].lower() + name[1:]
    if package != "ec2":
        return name
    name = shape.serialization.get("queryName") or shape.serialization.get("name", name)
    return name[0].upper() + name[1:]


def example(shape, text=None):
    """A value that asks for something or, given a default, for that."""
    kind = shape.type_name
    if kind == "structure":
        first = next(iter(shape.members))
        return {name: example(shape.members[name], text) for name in [*shape.required_members, first]}
    if kind == "list":
        return [example(shape.member, text)]
    if kind == "string":
        return text or "x" * max(shape.metadata.get("min", 1), 1)
    if kind == "map":
        return {"x": example(shape.value)}
    return True if kind == "boolean" else max(shape.metadata.get("min", 1), 1)


def error_of(package, model, name, value):
    """The message with which a request with this member fails, if it does."""
    required = {member: example(model.input_shape.members[member]) for member in minimal(model.input_shape)}
    try:
        getattr(clients[package], botocore.xform_name(model.name))(**required | {name: value})
    except botocore.exceptions.ClientError as error:
        return error.response["Error"]["Message"]
    return ""


def check(package, model, name, wire, treatment, defaults):
    shape = model.input_shape.members[name]
    rejection = f"The parameter {wire} is not supported."
    message = error_of(package, model, name, example(shape))
    assert (message == rejection) == (treatment == "rejected") and "is not recognized" not in message, (model.name, name, message)
    if treatment == "rejected":
        empty = {"list": [[]], "boolean": [False]}.get(shape.type_name, []) if not shape.metadata.get("min") else []
        for value in empty + [example(shape, default) for default in defaults]:
            message = error_of(package, model, name, value)
            assert message != rejection and "is not recognized" not in message, (model.name, name, value, message)


def words_in_source():
    files = [file for folder in ("model", "controller") for file in (ROOT / folder).glob("**/src/**/*.rs")]
    texts = [file.read_text().split("#[cfg(test)]\nmod tests {")[0] for file in files if "tests" not in str(file.relative_to(ROOT))]
    return set(re.findall(r"\w+", " ".join(texts)))


table, words, problems, count = dict(listed()), words_in_source(), [], 0
for served, fields in sorted(SCHEMA.items()):
    package, operation = served.split(".")
    model = clients[package].meta.service_model.operation_model(operation)
    for name, shape in model.input_shape.members.items() if model.input_shape else []:
        wire, count = wire_name(package, name, shape), count + 1
        if wire in fields:
            if fields[wire] not in words and f"{package} {wire}" not in UNREAD:
                problems.append(f"{served}: {wire} is in the schema, but no code names {fields[wire]}")
        elif row := table.pop((package, operation, wire), None):
            # botocore signs a request for a global endpoint with SigV4a, which needs a native library.
            if (package, wire) != ("events", "EndpointId"):
                check(package, model, name, wire, *row)
        # The query protocol handles DryRun itself.
        elif (package, wire) != ("ec2", "DryRun"):
            problems.append(f"{served}: {wire} is dropped silently; add it to the schema or to members.txt")
problems += [f"{' '.join(row)} is in members.txt, but botocore lacks it or the schema has it" for row in table]
assert count > 1000, count
assert not problems, "\n".join(problems)

# Filters for another account match nothing.
logs, cloudwatch, OTHER = clients["logs"], clients["cloudwatch"], "999999999999"
logs.create_log_group(logGroupName="own")
cloudwatch.put_metric_data(Namespace="own", MetricData=[{"MetricName": "own", "Value": 1}])
for account, count in (("000000000000", 1), (OTHER, 0)):
    assert len(logs.describe_log_groups(includeLinkedAccounts=True, accountIdentifiers=[account])["logGroups"]) == count
    assert len(cloudwatch.list_metrics(Namespace="own", IncludeLinkedAccounts=True, OwningAccount=account)["Metrics"]) == count
