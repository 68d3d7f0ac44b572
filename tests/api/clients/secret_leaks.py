"""Puts marked values into the schema's secret fields, provokes failures, and searches outputs, files and backups for them."""

import contextlib
import hashlib
import http.client
import json
import os
import re
import ssl

from berth import definition, until
from pki import issue, revoke
from secret_marks import FLEET, INPUTS, OPERATIONS, SCHEMA, STORED_MARK, b64, berth, call, covered, drive, leaks, mark, outputs
from secret_marks import secret_fields, send, short, spoil, values, view
from secret_peer import HOST, URL, callback, id_token, requests
from secret_workloads import containers, s3, stacks

PRIVATE_KEY = (INPUTS / "key.pem").read_text().splitlines()[2]
# The secret fields that `drive` cannot reach. Any other one fails the test until a request below has it.
INDIRECT = {
    "containers() makes the agent fetch them": """agent.GetContainerSecretsResponse.file_variables agent.GetContainerSecretsResponse.secrets
        agent.GetContainerSecretsResponse.log_options agent.RegistryCredentials.password""",
    "containers() gets them over AWS's protocol": "ecs.Session.token_value ssm.StartSessionResponse.token_value",
    "stacks() describes it, and requests ignore it": "cloudformation.Parameter.resolved_value",
    "load_balancer() sends them through the proxy": """traffic.Entry.body traffic.CacheRecord.table traffic.Certificate.private_key_pem
        traffic.UserSession.access_token traffic.UserSession.grant traffic.AuthenticateUserRequest.code traffic.PendingLogin.verifier""",
    "not searched for: they pass only between Berth's processes": """traffic.Table.cookie_key traffic.Passage.private_key_pem
        traffic.LoginSettings.cookie_key traffic.UserSession.signed_claims traffic.AuthenticateUserRequest.grant""",
    "not searched for: they need a task endpoint, a log router, a Compose project or an open session": """
        agent.GetTaskCredentialsResponse.secret_access_key agent.GetTaskCredentialsResponse.session_token
        agent.GetContainerSecretsResponse.log_router_configuration agent.ExtendedCommand.environment ssm.ResumeSessionResponse.token_value""",
}


def received(text: str) -> str:
    return until(f"the peer gets {text}", lambda: next((it for it in requests if text in it), None))


def stores() -> None:
    for key, value in (("SecretString", mark("string")), ("SecretBinary", b64(mark("binary")))):
        arn = drive("secretsmanager.CreateSecret", Name="s{n}", **{key: value})["ARN"]
        drive("secretsmanager.PutSecretValue", SecretId=arn, **{key: value})
        drive("secretsmanager.UpdateSecret", SecretId=arn, **{key: value})
        assert drive("secretsmanager.GetSecretValue", SecretId=arn)[key] == value
    drive("secretsmanager.GetRandomPassword")
    drive("ssm.PutParameter", Name="secure", Type="SecureString", Value=mark("secure"), AllowedPattern="^[a-z0-9-]+$", Overwrite=True)
    drive("ssm.GetParameter", Name="secure", WithDecryption=True)
    drive("ssm.GetParameterHistory", Name="secure", WithDecryption=True)
    s3.create_bucket(Bucket="files")
    target, content = {"bucketName": "files", "key": "object"}, {"body": b64(mark("object"))}
    drive("s3.PutObject", **target, content=content)
    assert not view("s3.GetObject", **target)
    drive("s3.UploadPart", upload=target | call("s3.CreateMultipartUpload", **target), partNumber=1, content=content)
    call("s3.GetObject", **target)
    call("secretsmanager.CreateSecret", Name="archive", SecretString=b64(mark("archive").ljust(32)))
    drive("volume.PutArchivePart", secretId="archive", sizeBytes=len(mark("part")), data=b64(mark("part")))
    repository, digest = {"repositoryName": "web"}, "sha256:" + hashlib.sha256(b"abc").hexdigest()
    call("ecr.CreateRepository", **repository)
    upload = repository | {"uploadId": call("ecr.InitiateLayerUpload", **repository)["uploadId"]}
    call("ecr.UploadLayerPart", **upload, partFirstByte=0, partLastByte=2, layerPartBlob=b64("abc"))
    call("ecr.CompleteLayerUpload", **upload, layerDigests=[digest])
    drive("ecr.GetDownloadUrlForLayer", **repository, layerDigest=digest)
    drive("ecr.GetAuthorizationToken")
    drive("admin.ValidateRegistryLogin", registry="localhost:1", username="shop", password=mark("registry"))
    call("ecs.RegisterTaskDefinition", **definition("configured"))
    call("ecs.CreateService", serviceName="configured", taskDefinition="configured", desiredCount=0)
    drive("admin.ConfigureService", service="configured", changes={"secretValues": [{"name": "KEY", "value": mark("configured")}]})


def projects() -> None:
    def deploy(project: str, **request: object) -> None:
        drive("admin.DeployProject", project=project, **request)
        view("admin.DeployProject", project=project, planOnly=True, **request)
        until("the release succeeds", lambda: call("admin.DescribeRelease", project=project)["release"]["status"] == "SUCCEEDED")

    service = {"serviceName": "released", "taskDefinition": "released", "desiredCount": 0}
    manifest = {"secrets": [{"name": "released", "value": mark("manifest")}], "taskDefinitions": [definition("released")], "services": [service]}
    deploy("released", manifest=json.dumps(manifest))
    deploy("released", content=manifest | {"secrets": [{"name": "released", "value": mark("content")}], "services": [{"request": service}]})
    # A parser's message may quote what it did not expect.
    for secrets in (mark("list"), [mark("entry")], [{"name": "released", "value": [mark("value")]}]):
        assert not view("admin.DeployProject", project="released", planOnly=True, manifest=json.dumps({"secrets": secrets, "services": []}))
    call("admin.RollBackProject", project="released")
    berth("up", "express", "--image", "berth-app:1", "--port", "8080", "--secret", f"KEY={mark('express')}", "--detach")
    for project in ("released", "service/express"):
        assert call("admin.ListReleases", project=project)["releases"][0]["differences"]
        assert view("admin.ListReleases", project=project) and view("admin.DescribeRelease", project=project)
        berth("compose", "-p", project, "history")
        call("admin.CancelRelease", project=project)
    berth("service", "delete", "express", "--force")


def machines() -> None:
    data = {"UserData": b64(f"#!/bin/sh\necho {STORED_MARK}"), "InstanceType": "small", "ImageId": "ami-12345678"}
    drive("asg.CreateLaunchConfiguration", LaunchConfigurationName="hosts{n}", **data)
    call("asg.DescribeLaunchConfigurations")
    template = {"LaunchTemplateData": {"userData": data["UserData"]}}
    name = drive("ec2.CreateLaunchTemplate", LaunchTemplateName="hosts{n}", **template)["launchTemplate"]["launchTemplateName"]
    drive("ec2.CreateLaunchTemplateVersion", LaunchTemplateName=name, **template)
    spoil("host.JoinHost", token=drive("host.CreateJoinToken", cluster="default")["token"], hostName="new")
    keys = {"eabKeyId": "id", "eabHmacKey": b64(mark("eab")), "tsigKeyName": "berth", "tsigSecret": b64(mark("tsig"))}
    drive("admin.UpdateAcmeSettings", enabled=False, directory=f"{URL}/acme", dnsZone="example.test", dnsServer=HOST, **keys)
    drive("admin.UpdateIngress", program={"name": "custom", "cluster": "default"}, token=mark("ingress"))
    call("admin.DescribeIngress")
    drive("admin.UpdateNotificationSettings", heartbeatUrl=f"{URL}/{mark('heartbeat')}")
    call("admin.DescribeNotificationSettings")
    call("admin.ListConditions")


def webhooks() -> None:
    topic = call("sns.CreateTopic", Name="news")["TopicArn"]
    drive("sns.Subscribe", TopicArn=topic, Protocol="https", Endpoint=f"https://ada:{mark('basic')}@{HOST}/topic")
    token = json.loads(received("SubscriptionConfirmation").split(" ", 3)[3])["Token"]
    values.add(token)
    drive("sns.ConfirmSubscription", TopicArn=topic, Token=token)
    drive("sns.Publish", TopicArn=topic, Message=STORED_MARK)
    berth("notify", "add", f"{URL}/{mark('chat')}")

    client = {"ClientID": "berth", "ClientSecret": mark("oauth")}
    headers = {"InvocationHttpParameters": {"HeaderParameters": [{"Key": "a", "Value": mark("header"), "IsValueSecret": True}]}}
    kinds = {
        "OAUTH_CLIENT_CREDENTIALS": {"OAuthParameters": {"AuthorizationEndpoint": URL, "HttpMethod": "POST", "ClientParameters": client}},
        "API_KEY": {"ApiKeyAuthParameters": {"ApiKeyName": "key", "ApiKeyValue": mark("key")}},
        "BASIC": {"BasicAuthParameters": {"Username": "ada", "Password": mark("password")}} | headers,
    }
    for kind, parameters in kinds.items():
        connection = drive("events.CreateConnection", Name="c{n}", AuthorizationType=kind, AuthParameters=parameters)["ConnectionArn"]
        drive("events.UpdateConnection", Name=connection.split("/")[1], AuthorizationType=kind, AuthParameters=parameters)
    url = f"{URL}/{mark('destination')}"
    drive("events.CreateApiDestination", Name="hook", ConnectionArn=connection, HttpMethod="POST", InvocationEndpoint=url + "-old")
    drive("events.UpdateApiDestination", Name="hook", InvocationEndpoint=url)
    call("events.UpdateApiDestination", Name="hook", HttpMethod="PUT")
    assert drive("events.DescribeApiDestination", Name="hook")["InvocationEndpoint"] == url
    assert drive("events.ListApiDestinations")["ApiDestinations"][0]["InvocationEndpoint"] == url

    actions = [f"{URL}/{mark('alarm')}", f"{URL}/{mark('failing')}", topic]
    metric = {"Namespace": "shop", "MetricName": "orders", "Statistic": "Sum", "Period": 60, "EvaluationPeriods": 1, "Threshold": 1}
    alarm = metric | {"AlarmName": "idle", "ComparisonOperator": "LessThanThreshold", "TreatMissingData": "breaching"}
    call("cloudwatch.PutMetricAlarm", **alarm, AlarmActions=actions)
    assert received(mark("alarm")) and received(mark("failing"))
    assert json.loads(send("cloudwatch.DescribeAlarms", "{}")[1])["MetricAlarms"][0]["AlarmActions"] == actions
    assert b"is masked" in send("cloudwatch.PutMetricAlarm", json.dumps(alarm | {"AlarmActions": [f"{URL}/****"]}))[1]
    assert view("cloudwatch.DescribeAlarmsForMetric", Namespace="shop", MetricName="orders")

    # A hook's URL is part of the service's settings, so only events and the audit trail hide it.
    call("ecs.RegisterTaskDefinition", **definition("hooked", container={"image": "berth-shell:1"}))
    hooks = {"lifecycleHooks": [{"hookTargetArn": f"{URL}/{STORED_MARK}", "lifecycleStages": ["PRE_SCALE_UP"]}]}
    service = {"serviceName": "hooked", "taskDefinition": "hooked", "desiredCount": 1, "deploymentConfiguration": hooks}
    assert send("ecs.CreateService", json.dumps(service))[0]
    until("the hook fails", lambda: f"{URL}/****" in berth("service", "events", "hooked"))


def identities() -> None:
    call("iam.CreateUser", UserName="ada")
    drive("iam.CreateAccessKey", UserName="ada")
    provider = call("iam.CreateOpenIDConnectProvider", Url=URL, ClientIDList=["berth"])["OpenIDConnectProviderArn"]
    trust = {"Effect": "Allow", "Action": "sts:AssumeRoleWithWebIdentity", "Principal": {"Federated": provider}}
    policy = json.dumps({"Statement": [trust | {"Condition": {"StringEquals": {f"{HOST}:sub": "ada"}}}]})
    role = call("iam.CreateRole", RoleName="ci", AssumeRolePolicyDocument=policy)["Role"]["Arn"]
    call("iam.AttachRolePolicy", RoleName="ci", PolicyArn="arn:aws:iam::aws:policy/ReadOnlyAccess")
    request = {"RoleArn": role, "RoleSessionName": "ci", "WebIdentityToken": id_token()}
    spoil("sts.AssumeRoleWithWebIdentity", **request)
    call("sts.AssumeRoleWithWebIdentity", **request)
    assert not view("sts.AssumeRoleWithWebIdentity", **request | {"WebIdentityToken": id_token(aud="other")})
    call("iam.EnableOutboundWebIdentityFederation")
    drive("sts.GetWebIdentityToken", Audience=["shop"], SigningAlgorithm="ES384")

    mappings = [{"group": "staff", "role": "viewer"}]
    drive("admin.UpdateLoginProvider", issuer=URL, clientId="berth", clientSecret=mark("client"), addMappings=mappings)
    login = call("admin.StartLogin", redirectUri="http://127.0.0.1:1/callback")
    assert not view("admin.CompleteLogin", ticket=login["ticket"], callbackQuery=callback(login["url"], "bad"))
    request = {"ticket": login["ticket"], "callbackQuery": callback(login["url"], "good")}
    spoil("admin.CompleteLogin", **request)
    call("admin.CompleteLogin", **request)


def browse(path: str, cookie: str = "") -> http.client.HTTPResponse | None:
    context = ssl.create_default_context(cafile=INPUTS / "ca.pem")
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    connection = http.client.HTTPSConnection("localhost", int(os.environ["LISTENER_PORT"]), context=context, timeout=60)
    try:
        connection.request("GET", path, headers={"cookie": cookie})
        response = connection.getresponse()
    except OSError:
        return None
    outputs.append(("the load balancer's response", response.headers.as_bytes() + response.read()))
    return response


def load_balancer() -> None:
    pem = {"Certificate": b64((INPUTS / "cert.pem").read_text()), "PrivateKey": b64((INPUTS / "key.pem").read_text())}
    values.add(PRIVATE_KEY)
    certificate = drive("acm.ImportCertificate", **pem)
    oidc = {f"{name}Endpoint": f"{URL}/{name.lower()}" for name in ("Authorization", "Token", "UserInfo")}
    actions = [
        {"Order": 1, "Type": "authenticate-oidc", "AuthenticateOidcConfig": oidc | {"Issuer": URL, "ClientId": "berth", "ClientSecret": mark("gate")}},
        {"Order": 2, "Type": "fixed-response", "FixedResponseConfig": {"StatusCode": "200", "ContentType": "text/plain"}},
    ]
    balancer = call("elb.CreateLoadBalancer", Name="shop")["LoadBalancers"][0]["LoadBalancerArn"]
    request = {"LoadBalancerArn": balancer, "Protocol": "HTTPS", "Port": int(os.environ["LISTENER_PORT"]), "Certificates": [certificate]}
    listener = call("elb.CreateListener", **request, DefaultActions=actions)["Listeners"][0]["ListenerArn"]
    for code in ("bad", "good"):
        redirect = until("the proxy starts a login", lambda: (it := browse("/")) and it.status == 302 and it)
        cookies = "; ".join(it.split(";")[0] for it in redirect.headers.get_all("set-cookie"))
        response = browse("/oauth2/idpresponse?" + callback(redirect.headers["location"], code), cookies)
        assert response and (response.status == 302) == (code == "good"), outputs[-1]
    values.update(re.findall(r"code_verifier=([\w-]+)", " ".join(requests)))
    spoil("elb.CreateListener", **request, DefaultActions=actions)
    drive("elb.ModifyListener", ListenerArn=listener, DefaultActions=actions)
    rule = {"ListenerArn": listener, "Conditions": [{"Field": "path-pattern", "Values": ["/a"]}], "Actions": actions}
    spoil("elb.CreateRule", **rule, Priority=1)
    drive("elb.ModifyRule", RuleArn=call("elb.CreateRule", **rule, Priority=2)["Rules"][0]["RuleArn"], Actions=actions)
    assert view("elb.DescribeListeners", LoadBalancerArn=balancer) and view("elb.DescribeRules", ListenerArn=listener)

    s3.put_object(Bucket="files", Key="bundle", Body=issue("root", kind="authority"))
    s3.put_object(Bucket="files", Key="revoked", Body=revoke("root"))
    made = call("elb.CreateTrustStore", Name="clients", CaCertificatesBundleS3Bucket="files", CaCertificatesBundleS3Key="bundle")
    store = {"TrustStoreArn": made["TrustStores"][0]["TrustStoreArn"]}
    added = call("elb.AddTrustStoreRevocations", **store, RevocationContents=[{"S3Bucket": "files", "S3Key": "revoked"}])
    drive("elb.GetTrustStoreCaCertificatesBundle", **store)
    drive("elb.GetTrustStoreRevocationContent", **store, RevocationId=added["TrustStoreRevocations"][0]["RevocationId"])


def backups() -> None:
    store = {"url": f"{URL}/backups", "ca": (INPUTS / "ca.pem").read_text(), "accessKeyId": "id", "secretAccessKey": mark("store")}
    spoil("backup.EnableBackups", store=store | {"passphrase": mark("passphrase")})
    (FLEET / "store").mkdir()
    call("backup.EnableBackups", store={"url": str(FLEET / "store"), "passphrase": mark("passphrase")})
    drive("backup.SetBackupPassphrase", passphrase=mark("passphrase"))
    berth("backup", "run")
    berth("backup", "save", str(FLEET / "saved"))


def uncovered() -> list[str]:
    """Returns the secret fields that had no value, and the operations that were not sent each of theirs."""
    indirect = set(" ".join(INDIRECT.values()).split())
    fields = {short(field) for message in SCHEMA["messages"].values() for field in message if field["secret"]}
    assert indirect <= fields, indirect - fields
    inputs = {(name, field) for name, it in OPERATIONS.items() for field in secret_fields(it["input"], set()) if field not in indirect}
    return [f"not covered: {it}" for it in [*(inputs - covered), *(fields - indirect - {field for _, field in covered})]]


def search() -> list[str]:
    for name in OPERATIONS:
        if re.search(r"\.(Describe|List)", name):
            view(name)
    for command in ("events", "notify list", "reconciler list", "sso sessions"):
        berth(*command.split(), "--output", "json")
    until("the trail has the last call", lambda: "SaveBackup" in berth("audit", "--action", "SaveBackup"))
    assert '"logGroupName": "HIDDEN_DUE_TO_SECURITY_REASONS !"' in berth("audit", "--limit", "0", "--output", "json")
    call("audit.ListAccessActivity")
    paths = [path for folder in ("controller-0", "agent-0", "proxy", "store") for path in (FLEET / folder).rglob("*") if path.is_file()]
    files = []
    for path in [*paths, FLEET / "saved"]:
        with contextlib.suppress(FileNotFoundError):
            files.append((str(path.relative_to(FLEET)), path.read_bytes().rstrip(b"\0")))
    logs = [it for it in files if it[0].count("/") == 1 and not it[0].startswith("store")]
    assert len(logs) >= 3 and leaks(files[-1:], {STORED_MARK}), "the search cannot read the logs or the backup"
    # A proxy keeps its certificates, so that it can start without a controller.
    keyless = [it for it in files if not it[0].startswith("proxy/data")]
    return leaks(outputs + logs, values) + leaks(files, values - {STORED_MARK, PRIVATE_KEY}) + leaks(keyless, {PRIVATE_KEY})


for scenario in (stores, machines, webhooks, identities, load_balancer, containers, stacks, projects, backups):
    scenario()
problems = uncovered() + search()
assert not problems, "\n".join(problems)
