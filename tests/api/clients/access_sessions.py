"""Users, STS sessions and the access mode, on three controllers."""

import json
import os

from access import ROOT, TASKS, Caller, Console, admin, allow, arn, denied, document, iam, role, user
from berth import definition, refused, until

ecs, secrets = admin("ecs"), admin("secretsmanager")
endpoints = os.environ["AWS_ENDPOINTS"].split()


def is_upgraded():
    try:
        return iam.create_user(UserName="first")
    except iam.exceptions.ClientError:
        return None


until("all controllers know users", is_upgraded)

# A new key and a changed policy apply to the next call, whichever controller gets it.
ann = user("ann")
for number in range(6):
    here, there = admin("iam", endpoints[number % 3]), ann("ecs", endpoints[(number + 1) % 3])
    here.put_user_policy(UserName="ann", PolicyName="own", PolicyDocument=document(allow("ecs:ListClusters")))
    there.list_clusters()
    here.delete_user_policy(UserName="ann", PolicyName="own")
    denied(f"User: {arn('iam', 'user/ann')} is not authorized to perform: ecs:ListClusters on resource: *", there.list_clusters)


def grant(*statements):
    iam.put_user_policy(UserName="ann", PolicyName="own", PolicyDocument=document(*statements))


# Every spelling of a resource is the same resource.
secret = secrets.create_secret(Name="prod/db", SecretString="s")["ARN"]
admin("ssm").put_parameter(Name="/key", Value="v", Type="String")
grant(allow("*"), allow("*", [secret, arn("ssm", "parameter/key"), arn("ecs", "cluster/default")], "Deny"))
for name in ("prod/db", secret, secret[:-7]):
    denied(secret, ann("secretsmanager").get_secret_value, SecretId=name)
denied(secret, ann("secretsmanager").batch_get_secret_value, Filters=[{"Key": "name", "Values": ["prod"]}])
for name in ("key", "/key", "/key:1", arn("ssm", "parameter/key")):
    denied("parameter/key", ann("ssm").get_parameter, Name=name)
for clusters in ([], ["default"], [arn("ecs", "cluster/default")]):
    denied("cluster/default", ann("ecs").describe_clusters, clusters=clusters)

# Condition keys.
for condition, holds in [
    ({"IpAddress": {"aws:SourceIp": "127.0.0.0/8"}}, True),
    ({"IpAddress": {"aws:SourceIp": "10.0.0.0/8"}}, False),
    ({"StringEquals": {"aws:RequestedRegion": "us-east-1", "aws:username": "ann"}}, True),
    ({"DateLessThan": {"aws:CurrentTime": "2020-01-01T00:00:00Z"}}, False),
    ({"Bool": {"aws:SecureTransport": "true"}}, False),
]:
    grant(allow("ecs:*", **condition))
    ann("ecs").list_clusters() if holds else denied("no identity-based policy", ann("ecs").list_clusters)
ann.berth("cluster", "list")  # gRPC has TLS.
grant(allow("ecs:CreateCluster", StringEquals={"aws:RequestTag/team": "a"}), allow("ecs:TagResource", StringEquals={"ecs:CreateAction": "CreateCluster"}),
      allow("ecs:DeleteCluster", StringEquals={"aws:ResourceTag/team": "a"}))
denied("ecs:CreateCluster", ann("ecs").create_cluster, clusterName="a")
denied("ecs:DeleteCluster", ann("ecs").delete_cluster, cluster="default")
ann("ecs").create_cluster(clusterName="a", tags=[{"key": "team", "value": "a"}])
denied("ecs:TagResource", ann("ecs").tag_resource, resourceArn=arn("ecs", "cluster/default"), tags=[{"key": "team", "value": "a"}])
ann("ecs").delete_cluster(cluster="a")

# Trust policies, ExternalId, session policies, tags and chaining.
reader = role("reader", ROOT, allow(["ecs:List*", "ecs:Describe*"]), StringEquals={"sts:ExternalId": "42"})
chained = role("chained", {"AWS": reader}, allow("ecs:ListClusters"))
tagged = role("tagged", ROOT, allow("ecs:ListClusters", StringEquals={"aws:PrincipalTag/team": "a"}), actions=["sts:AssumeRole", "sts:TagSession"])
denied("sts:AssumeRole", ann.assume, role_arn=reader, ExternalId="42")
grant(allow("sts:*"))
denied("sts:AssumeRole", ann.assume, role_arn=reader, ExternalId="41")
denied("sts:AssumeRole", ann.assume, role_arn=chained)
denied("sts:TagSession", ann.assume, role_arn=reader, ExternalId="42", Tags=[{"Key": "team", "Value": "a"}])
ann.assume(tagged, Tags=[{"Key": "team", "Value": "a"}])("ecs").list_clusters()
denied("ecs:ListClusters", ann.assume(tagged)("ecs").list_clusters)
session = ann.assume(reader, ExternalId="42")
assert "default" in session.berth("cluster", "list")
session.berth_fails("ecs:CreateCluster", "cluster", "create", "x")
denied("Cannot call GetSessionToken", session("sts").get_session_token)
next_session = session.assume(chained)
next_session("ecs").list_clusters()
denied("ecs:DescribeClusters", next_session("ecs").describe_clusters)
limited = ann.assume(reader, ExternalId="42", Policy=document(allow(["ecs:ListClusters", "ecs:CreateCluster"])))
limited("ecs").list_clusters()
denied("session policy", limited("ecs").describe_clusters)
denied("ecs:CreateCluster", limited("ecs").create_cluster)
denied("ecs:ListClusters", Caller(ann("sts").get_session_token()["Credentials"])("ecs").list_clusters)

# A role without a policy has the default rights, for administrators only. A session never gains them later.
plain = role("plain", ROOT)
denied("only an administrator", ann.assume, role_arn=plain)
denied("not in IAM", ann.assume, role_arn=arn("iam", "role/missing"))
unrestricted, narrowed = admin.assume(plain), admin.assume(plain, Policy=document(allow("ecs:ListClusters")))
unrestricted("secretsmanager").get_secret_value(SecretId=secret)
narrowed("ecs").list_clusters()
denied("session policy", narrowed("secretsmanager").get_secret_value, SecretId=secret)
of_admin = admin.assume(reader)
iam.delete_role_policy(RoleName="reader", PolicyName="own")
for holder in (session, of_admin):
    denied("ecs:ListClusters", holder("ecs").list_clusters)
grant(allow(["ecs:*", "iam:PassRole"]))
denied("only an administrator may pass", ann("ecs").register_task_definition, **definition("web", taskRoleArn=role("empty", TASKS)))
iam.update_access_key(UserName="ann", AccessKeyId=ann.id, Status="Inactive")
refused("UnrecognizedClientException", next_session("ecs").list_clusters)
iam.update_access_key(UserName="ann", AccessKeyId=ann.id, Status="Active")

# A stream ends when its caller loses the right to it.
ecs.register_task_definition(**definition("web"))
ecs.create_service(serviceName="web", taskDefinition="web", desiredCount=0)
grant(allow(["berth:WatchEvents", "ecs:DescribeServices"]))
watch = ann.start("events", "--follow", "-o", "json")
assert watch.stdout.readline(), watch.communicate()
grant(allow("ecs:DescribeServices"))
assert "berth:WatchEvents" in watch.communicate(timeout=60)[1] and watch.returncode != 0

# The console's feed names only what the user may describe.
grant(allow("ecs:DescribeServices", arn("ecs", "service/default/mine")))
console = Console(ann)
assert (console.who["arn"], console.who["isAdministrator"], console.who["isStrict"]) == (arn("iam", "user/ann"), False, False), console.who
mine, other = console.post("may/berth.ecs.v1.Services/DescribeServices", [{"services": ["mine"]}, {"services": ["web"]}])
assert mine is None and "service/default/web" in other, other
feed, changes = console.live(), []
ecs.register_task_definition(**definition("hidden"))
for name in ("hidden", "mine"):
    ecs.create_service(serviceName=name, taskDefinition="hidden", desiredCount=0)
while "mine" not in json.dumps(changes):
    changes += next(feed).get("changes", [])
assert "hidden" not in json.dumps(changes), changes

# Audit mode records what it would deny, and `berth iam enforce` ends it.
old = role("old", ROOT, allow("ecs:ListClusters"))
admin.berth("iam", "enforce", "--audit", "old")
audited = admin.assume(old)
audited("ecs").describe_clusters()
until("the call is listed", lambda: "ecs:DescribeClusters" in admin.berth("iam", "enforce", "--dry-run"))
assert "ecs:DescribeClusters" in admin.berth_fails("nothing was changed", "iam", "enforce")
audited("ecs").describe_clusters()
grant(allow("*"))
ann.berth_fails("only an administrator", "iam", "enforce", "--force")
admin.berth("iam", "enforce", "--force")
denied("ecs:DescribeClusters", audited("ecs").describe_clusters)

# Strict mode takes the default rights away, and holds administrators to trust policies.
assert "plain" in admin.berth_fails("would lose their rights", "iam", "enforce", "--strict")
assert json.loads(admin.berth("iam", "enforce", "--strict", "--force", "-o", "json"))["accessMode"]["strict"]
denied("ecs:ListClusters", unrestricted("ecs").list_clusters)
denied("sts:AssumeRole", admin.assume, role_arn=chained)
denied("ecs:ListClusters", admin.assume(plain)("ecs").list_clusters)
admin.berth("iam", "enforce", "--no-strict")
unrestricted("ecs").list_clusters()
