"""Compares the table of docs/reference/cloudformation-types.md, which a unit test keeps equal to the code, with AWS's schemas.

Usage: schemas.py DB, where DB is db.json.gz of the npm package aws-cdk.
"""

import gzip
import json
import re
import sys
from pathlib import Path

TABLE = Path(__file__).resolve().parents[3] / "docs/reference/cloudformation-types.md"

# Where Berth deliberately differs. The manual lists these.
IN_PLACE = {
    "AWS::EC2::SubnetRouteTableAssociation.RouteTableId",
    "AWS::EC2::SubnetNetworkAclAssociation.NetworkAclId",
    "AWS::ECS::ExpressGatewayService.Tags",
}
REPLACED = {
    "AWS::EC2::PrefixList.AddressFamily",
    # The provider is replaced only for another group, which the schema marks one level down.
    "AWS::ECS::CapacityProvider.AutoScalingGroupProvider",
    "AWS::Scheduler::Schedule.GroupName",
}
FORMER = {"AWS::AutoScaling::ScalingPolicy.MinAdjustmentStep"}


def problems(name, schema, in_place, replacing, no_effect, attributes):
    properties = schema["properties"]
    for known in in_place + replacing + no_effect:
        if known not in properties and f"{name}.{known}" not in FORMER:
            yield f"{name} has no property {known}"
    for known in attributes:
        # Fn::GetAtt also reads properties.
        if known not in schema["attributes"] and known not in properties:
            yield f"{name} has no attribute {known}"
    for known in set(in_place) & set(properties):
        if (properties[known].get("causesReplacement") == "yes") != (f"{name}.{known}" in IN_PLACE):
            yield f"{name}.{known} is updated in place"
    for known in set(replacing) & set(properties):
        if (properties[known].get("causesReplacement", "no") == "no") != (f"{name}.{known}" in REPLACED):
            yield f"{name}.{known} replaces the resource"
    for known, details in properties.items():
        if details.get("required") and known not in in_place + replacing + no_effect:
            yield f"{name}.{known} is required by AWS, and not accepted"


def main():
    with gzip.open(sys.argv[1]) as file:
        schemas = {one["cloudFormationType"]: one for one in json.load(file)["schema"]["resource"]["entities"]}
    found, count = [], 0
    for line in TABLE.read_text().splitlines():
        cells = line.split("|")[1:-1]
        if len(cells) != 5 or not cells[0].startswith(" `AWS::") or re.search("AWS::CDK::|::CustomResource", cells[0]):
            continue
        (name,), *lists = (re.findall(r"`([^`]+)`", cell) for cell in cells)
        if cells[3] == " All ":
            lists[2] = list(schemas[name]["properties"])
        found += problems(name, schemas[name], *lists)
        count += 1
    assert count > 50, f"only {count} types in the table"
    assert not found, "\n".join(found)
    print(f"{count} types agree with AWS's schemas")


main()
