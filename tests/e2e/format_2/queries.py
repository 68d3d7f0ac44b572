"""Prints, as JSON, what the AWS APIs return for the resources that record.py creates. The argument is the time of the recording."""

import json
import sys

import boto3

recorded_at = int(sys.argv[1])
responses = {}


def query(service, operation, **request):
    response = getattr(boto3.client(service), operation)(**request)
    del response["ResponseMetadata"]
    responses[f"{service}.{operation}"] = response
    return response


balancer = query("elbv2", "describe_load_balancers")["LoadBalancers"][0]["LoadBalancerArn"]
listeners = query("elbv2", "describe_listeners", LoadBalancerArn=balancer)["Listeners"]
query("elbv2", "describe_rules", ListenerArn=next(one["ListenerArn"] for one in listeners if one["Protocol"] == "HTTP"))
query("elbv2", "describe_target_groups")
certificate = query("acm", "list_certificates")["CertificateSummaryList"][0]["CertificateArn"]
query("acm", "get_certificate", CertificateArn=certificate)
query("servicediscovery", "list_namespaces")
names = query("servicediscovery", "list_services")["Services"]
query("servicediscovery", "list_instances", ServiceId=next(one["Id"] for one in names if one["Name"] == "db"))
query("cloudwatch", "describe_alarms", AlarmNamePrefix="shop", AlarmTypes=["MetricAlarm", "CompositeAlarm"])
query(
    "cloudwatch", "get_metric_statistics", Namespace="shop", MetricName="Orders", Statistics=["Sum"],
    Period=60, StartTime=recorded_at - 6 * 3600, EndTime=recorded_at + 60,
)
query("application-autoscaling", "describe_scalable_targets", ServiceNamespace="ecs")
query("application-autoscaling", "describe_scaling_policies", ServiceNamespace="ecs")
query("logs", "filter_log_events", logGroupName="web")
query("ecs", "describe_services", services=["api"])
print(json.dumps(responses, indent=2, default=lambda time: time.timestamp()))
