"""What the tests of Auto Scaling groups share."""

import botocore.exceptions
from berth import client, until

asg, ec2 = client("autoscaling"), client("ec2")


def fails(code, text, call, **parameters):
    """That a call fails with this code, and a message that contains this text."""
    try:
        response = call(**parameters)
    except botocore.exceptions.ClientError as error:
        got = error.response["Error"]
        assert got["Code"] == code and text in got["Message"], (got, parameters)
        return
    raise AssertionError(f"accepted: {parameters}: {response}")


def invalid(text, call, **parameters):
    fails("ValidationError", text, call, **parameters)


def template(name, **data):
    """Creates a launch template, once the leader has learned the driver's shapes."""

    def has_shapes():
        return ec2.describe_instance_types()["InstanceTypes"]

    until("the driver is described", has_shapes)
    made = ec2.create_launch_template(LaunchTemplateName=name, LaunchTemplateData={"InstanceType": "small"} | data)
    return made["LaunchTemplate"]["LaunchTemplateId"]


def describe(name):
    return next(iter(asg.describe_auto_scaling_groups(AutoScalingGroupNames=[name])["AutoScalingGroups"]), None)
