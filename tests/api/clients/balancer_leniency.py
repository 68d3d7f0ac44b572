"""Uncommon requests for load balancers, Cloud Map and Service Connect that AWS accepts."""

import os

from berth import client, definition, refused

elb, ecs, logs, discovery = map(client, ["elbv2", "ecs", "logs", "servicediscovery"])

elb.create_target_group(Name="internal-api", Protocol="TCP", Port=80, HealthCheckProtocol="HTTP", Matcher={"HttpCode": "200-599"})
elb.create_target_group(Name="quick", Protocol="TCP", Port=80, HealthCheckProtocol="HTTP", HealthCheckIntervalSeconds=6)
refused("ValidationError", elb.create_target_group, Name="api", Protocol="HTTP", Port=80, Matcher={"HttpCode": "200-599"})
refused("ValidationError", elb.create_load_balancer, Name="internal-api")

rules = []
for port in os.environ["PORTS"].split()[:2]:
    balancer = elb.create_load_balancer(Name=f"on-{port}")["LoadBalancers"][0]
    arn = balancer["LoadBalancerArn"]
    fixed = [{"Type": "fixed-response", "FixedResponseConfig": {"StatusCode": "200", "MessageBody": "\u00e4" * 1024}}]
    listener = elb.create_listener(LoadBalancerArn=arn, Protocol="HTTP", Port=int(port), DefaultActions=fixed)["Listeners"][0]
    query = {"Field": "query-string", "QueryStringConfig": {"Values": [{"Key": "k" * 128, "Value": "v" * 128}]}}
    rules += elb.create_rule(ListenerArn=listener["ListenerArn"], Priority=1, Conditions=[query], Actions=fixed)["Rules"]
moved = elb.set_rule_priorities(RulePriorities=[{"RuleArn": it["RuleArn"], "Priority": 7} for it in rules])["Rules"]
assert [it["Priority"] for it in moved] == ["7", "7"], moved

elb.modify_capacity_reservation(LoadBalancerArn=arn, MinimumLoadBalancerCapacity={"CapacityUnits": 100})
assert elb.describe_capacity_reservation(LoadBalancerArn=arn)["MinimumLoadBalancerCapacity"] == {"CapacityUnits": 100}
assert "MinimumLoadBalancerCapacity" not in elb.modify_capacity_reservation(LoadBalancerArn=arn, ResetCapacityReservation=True)

discovery.create_private_dns_namespace(Name="shop.test", Vpc=balancer["VpcId"])
namespace = discovery.list_namespaces()["Namespaces"][0]["Id"]
plain = discovery.create_service(Name="plain", NamespaceId=namespace)["Service"]["Id"]
discovery.register_instance(ServiceId=plain, InstanceId="a", Attributes={"AWS_INSTANCE_PORT": "1"} | {f"k{n}": "v" for n in range(30)})
alias = {"InstanceId": "web", "Attributes": {"AWS_ALIAS_DNS_NAME": balancer["DNSName"]}}
refused("InvalidInput", discovery.register_instance, ServiceId=plain, **alias)
records = {"RoutingPolicy": "WEIGHTED", "DnsRecords": [{"Type": "A", "TTL": 5}]}
discovery.register_instance(ServiceId=discovery.create_service(Name="web", NamespaceId=namespace, DnsConfig=records)["Service"]["Id"], **alias)

ecs.register_task_definition(**definition("api"))
connect = {"enabled": True, "namespace": "shop.test", "accessLogConfiguration": {"format": "JSON"}}
service = {"serviceName": "api", "taskDefinition": "api", "desiredCount": 0, "serviceConnectConfiguration": connect}
refused("InvalidParameterException", ecs.create_service, "accessLogConfiguration needs a logConfiguration.", **service)
connect["logConfiguration"] = {"logDriver": "awslogs", "options": {"awslogs-group": "calls", "awslogs-create-group": "true"}}
stored = ecs.create_service(**service)["service"]["deployments"][0]["serviceConnectConfiguration"]
assert stored["accessLogConfiguration"] == {"format": "JSON"}, stored
assert logs.describe_log_groups(logGroupNamePrefix="calls")["logGroups"]
