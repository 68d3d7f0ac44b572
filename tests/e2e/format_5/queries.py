"""Prints, as JSON, what the AWS APIs return for the resources that record.py creates."""

import json
import pathlib
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from format_4.queries import HOME, query, query_format_4, responses  # noqa: E402


def query_format_5() -> None:
    query_format_4()

    query(HOME, "kms", "describe_key", KeyId="alias/shop")
    query(HOME, "rds", "describe_db_subnet_groups")
    query(HOME, "ecr", "describe_repositories", repositoryNames=["hardened"])
    query(HOME, "s3", "get_bucket_encryption", Bucket="hardened")
    offices = query(HOME, "ec2", "describe_managed_prefix_lists", Filters=[{"Name": "prefix-list-name", "Values": ["offices"]}])
    query(HOME, "ec2", "get_managed_prefix_list_entries", PrefixListId=offices["PrefixLists"][0]["PrefixListId"])
    query(HOME, "ecs", "describe_task_definition", taskDefinition="member")


if __name__ == "__main__":
    query_format_5()
    print(json.dumps(responses, indent=1, default=lambda time: time.timestamp()))
