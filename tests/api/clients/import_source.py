"""Creates the shop as a team would on ECS, in moto or in Berth. As a program: import_source.py COUNT, or `reader`."""

import json
import re
import sys
from ipaddress import ip_network
from pathlib import Path
from typing import Any

import boto3

PASSWORD = "hunter2"
Json = dict[str, Any]


def policy(**statement: object) -> str:
    return json.dumps({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", **statement}]})


def reader() -> dict[str, str]:
    """Returns the environment of a user who has only the manual's policy."""
    manual = (Path(__file__).parents[3] / "docs/aws/import.md").read_text()
    iam = boto3.client("iam")
    iam.create_user(UserName="reader")
    iam.put_user_policy(UserName="reader", PolicyName="import", PolicyDocument=re.findall(r"```json\n(.*?)```", manual, re.DOTALL)[0])
    key = iam.create_access_key(UserName="reader")["AccessKey"]
    return {"AWS_ACCESS_KEY_ID": key["AccessKeyId"], "AWS_SECRET_ACCESS_KEY": key["SecretAccessKey"]}


def network() -> tuple[str, list[str], dict[str, str]]:
    ec2 = boto3.client("ec2")
    vpc = ec2.create_vpc(CidrBlock="10.77.0.0/16", AmazonProvidedIpv6CidrBlock=True)["Vpc"]["VpcId"]
    gateway = ec2.create_internet_gateway()["InternetGateway"]["InternetGatewayId"]
    ec2.attach_internet_gateway(VpcId=vpc, InternetGatewayId=gateway)
    table = ec2.describe_route_tables(Filters=[{"Name": "vpc-id", "Values": [vpc]}])["RouteTables"][0]["RouteTableId"]
    ec2.create_route(RouteTableId=table, DestinationCidrBlock="0.0.0.0/0", GatewayId=gateway)
    zones = enumerate(ec2.meta.region_name + letter for letter in "ab")
    subnets = [ec2.create_subnet(VpcId=vpc, CidrBlock=f"10.77.{n}.0/24", AvailabilityZone=zone)["Subnet"]["SubnetId"] for n, zone in zones]
    block = ec2.describe_vpcs(VpcIds=[vpc])["Vpcs"][0]["Ipv6CidrBlockAssociationSet"][0]["Ipv6CidrBlock"]
    ec2.associate_subnet_cidr_block(SubnetId=subnets[0], Ipv6CidrBlock=str(list(ip_network(block, strict=False).subnets(new_prefix=64))[7]))
    ec2.create_route(RouteTableId=table, DestinationIpv6CidrBlock="::/0", GatewayId=gateway)
    groups = {name: ec2.create_security_group(GroupName=name, Description=name, VpcId=vpc)["GroupId"] for name in ("front", "tasks", "bastion")}
    ports = {"IpProtocol": "tcp", "FromPort": 5000, "ToPort": 9000}
    ec2.authorize_security_group_ingress(GroupId=groups["front"], IpPermissions=[{**ports, "IpRanges": [{"CidrIp": "0.0.0.0/0"}]}])
    peers = [{"GroupId": group} for group in groups.values()]
    ec2.authorize_security_group_ingress(GroupId=groups["tasks"], IpPermissions=[{**ports, "UserIdGroupPairs": peers}])
    return vpc, subnets, groups


def balancer(vpc: str, subnets: list[str], group: str) -> tuple[str, str]:
    """Returns the target group and its resource label."""
    elb = boto3.client("elbv2")
    arn = elb.create_load_balancer(Name="shop", Subnets=subnets, SecurityGroups=[group])["LoadBalancers"][0]["LoadBalancerArn"]
    settings = {"Protocol": "HTTP", "Port": 8000, "VpcId": vpc, "TargetType": "ip", "HealthCheckIntervalSeconds": 6, "HealthyThresholdCount": 2}
    web, other = (elb.create_target_group(Name=name, **settings)["TargetGroups"][0]["TargetGroupArn"] for name in ("web", "other"))
    elb.modify_target_group_attributes(TargetGroupArn=web, Attributes=[{"Key": "deregistration_delay.timeout_seconds", "Value": "1"}])
    common = {"LoadBalancerArn": arn, "DefaultActions": [{"Type": "forward", "TargetGroupArn": web}]}
    listener = elb.create_listener(Protocol="HTTP", Port=8000, **common)["Listeners"][0]["ListenerArn"]
    admin = [{"Field": "path-pattern", "Values": ["/admin"]}]
    elb.create_rule(ListenerArn=listener, Priority=5, Conditions=admin, Actions=[{"Type": "forward", "TargetGroupArn": other}])
    acm = boto3.client("acm")
    certificate = acm.request_certificate(DomainName="shop.example.com")["CertificateArn"]
    while acm.describe_certificate(CertificateArn=certificate)["Certificate"]["Status"] == "PENDING_VALIDATION":
        pass
    elb.create_listener(Protocol="HTTPS", Port=8443, Certificates=[{"CertificateArn": certificate}], **common)
    return web, f"{arn.split(':loadbalancer/')[1]}/{web.split(':')[-1]}"


def task_settings() -> tuple[Json, list[Json]]:
    """Returns the roles and the secrets of the tasks."""
    iam, logs, ssm = (boto3.client(name) for name in ("iam", "logs", "ssm"))
    secret = boto3.client("secretsmanager").create_secret(Name="shop/db", SecretString=json.dumps({"password": PASSWORD}))["ARN"]
    ssm.put_parameter(Name="/shop/user", Type="SecureString", Value="shop")
    logs.create_log_group(logGroupName="/ecs/shop")
    logs.put_retention_policy(logGroupName="/ecs/shop", retentionInDays=14)
    trust = policy(Action="sts:AssumeRole", Principal={"Service": "ecs-tasks.amazonaws.com"})
    roles = {f"{name}RoleArn": iam.create_role(RoleName=f"shop-{name}", AssumeRolePolicyDocument=trust)["Role"]["Arn"] for name in ("task", "execution")}
    group = logs.describe_log_groups(logGroupNamePrefix="/ecs/shop")["logGroups"][0]["arn"].removesuffix(":*")
    managed = iam.create_policy(PolicyName="logs", PolicyDocument=policy(Action="logs:*", Resource=f"{group}*"))["Policy"]["Arn"]
    iam.attach_role_policy(RoleName="shop-execution", PolicyArn=managed)
    iam.put_role_policy(RoleName="shop-task", PolicyName="queue", PolicyDocument=policy(Action="sqs:SendMessage", Resource="*"))
    sources = {"PASSWORD": f"{secret}:password::", "USER": "/shop/user"}
    return roles, [{"name": prefix + name, "valueFrom": source} for prefix in ("PG", "POSTGRES_") for name, source in sources.items()]


def scaling(count: int, label: str) -> None:
    api = boto3.client("application-autoscaling")
    target = {"ServiceNamespace": "ecs", "ScalableDimension": "ecs:service:DesiredCount", "ResourceId": "service/shop/web"}
    api.register_scalable_target(MinCapacity=count, MaxCapacity=4, **target)
    tracking = {"TargetValue": 900, "PredefinedMetricSpecification": {"PredefinedMetricType": "ALBRequestCountPerTarget", "ResourceLabel": label}}
    api.put_scaling_policy(PolicyName="requests", PolicyType="TargetTrackingScaling", TargetTrackingScalingPolicyConfiguration=tracking, **target)
    steps = {"AdjustmentType": "ChangeInCapacity", "StepAdjustments": [{"MetricIntervalLowerBound": 0, "ScalingAdjustment": 1}]}
    arn = api.put_scaling_policy(PolicyName="burst", PolicyType="StepScaling", StepScalingPolicyConfiguration=steps, **target)["PolicyARN"]
    sale = {"Schedule": "cron(0 8 1 12 ? *)", "StartTime": "2090-01-01T00:00:00Z", "ScalableTargetAction": {"MinCapacity": 3}}
    api.put_scheduled_action(ScheduledActionName="sale", **sale, **target)
    metric = {"Namespace": "AWS/ECS", "MetricName": "MemoryUtilization", "Statistic": "Average", "Period": 60, "EvaluationPeriods": 3}
    dimensions = [{"Name": "ClusterName", "Value": "shop"}, {"Name": "ServiceName", "Value": "web"}]
    boto3.client("cloudwatch").put_metric_alarm(
        AlarmName="full", Dimensions=dimensions, Threshold=95, ComparisonOperator="GreaterThanThreshold", AlarmActions=[arn], **metric
    )


def create(count: int) -> None:
    ecs, discovery = boto3.client("ecs"), boto3.client("servicediscovery")
    vpc, subnets, groups = network()
    target_group, label = balancer(vpc, subnets, groups["front"])
    roles, secrets = task_settings()
    operation = discovery.create_private_dns_namespace(Name="shop.local", Vpc=vpc)["OperationId"]
    namespace = discovery.get_operation(OperationId=operation)["Operation"]["Targets"]["NAMESPACE"]
    ecs.create_cluster(clusterName="shop")
    variables = {"PGHOST": "db.shop.local", "REDIS_HOST": "queue.shop.local", "START_SECONDS": "0", "VERSION": "${as.is}"}
    options = {"awslogs-group": "/ecs/shop", "awslogs-region": ecs.meta.region_name, "awslogs-stream-prefix": "ecs"}
    common = {
        "memory": 200,
        "secrets": secrets,
        "environment": [{"name": name, "value": value} for name, value in variables.items()],
        "logConfiguration": {"logDriver": "awslogs", "options": options},
    }
    containers: dict[str, Json] = {
        "db": {"image": "berth-postgres:1", "secrets": secrets[2:], "environment": []},
        "queue": {"image": "berth-redis:1"},
        "web": {"image": "berth-shop:1", "portMappings": [{"containerPort": 8000}]},
        "worker": {"image": "berth-shop:1", "command": ["python3", "worker.py"]},
    }
    for name, container in containers.items():
        ecs.register_task_definition(family=name, networkMode="awsvpc", containerDefinitions=[{"name": name, **common, **container}], **roles)
        more: Json = {"networkConfiguration": {"awsvpcConfiguration": {"subnets": subnets, "securityGroups": [groups["tasks"]]}}}
        if name == "web":
            more["loadBalancers"] = [{"targetGroupArn": target_group, "containerName": name, "containerPort": 8000}]
            more["healthCheckGracePeriodSeconds"] = 120
        elif name != "worker":
            registry = discovery.create_service(Name=name, NamespaceId=namespace, DnsConfig={"DnsRecords": [{"Type": "A", "TTL": 1}]})
            more["serviceRegistries"] = [{"registryArn": registry["Service"]["Arn"]}]
        ecs.create_service(cluster="shop", serviceName=name, taskDefinition=name, desiredCount=count, **more)
    scaling(count, label)


if __name__ == "__main__":
    if sys.argv[1] == "reader":
        print(json.dumps(reader()))
    else:
        create(int(sys.argv[1]))
