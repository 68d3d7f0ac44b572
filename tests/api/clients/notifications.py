"""SNS with boto3, and `berth notify`. Creating the file KILL makes the test kill an agent."""

import base64
import email
import email.policy
import http.server
import json
import os
import pathlib
import re
import socketserver
import ssl
import threading

from access import admin, allow, denied, document, user
from berth import client, definition, page, refused, until

sns, ecs, events, cloudwatch = (client(name) for name in ("sns", "ecs", "events", "cloudwatch"))
requests, mails, statuses = [], [], {}
# The replies that replace the usual ones, by SMTP command.
refusals: dict[bytes, bytes] = {}


class Webhook(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["content-length"])).decode()
        status = statuses.get(self.path, 200)
        if status == 200:
            requests.append((self.path, self.headers, body))
        self.send_response(status)
        self.end_headers()

    def log_message(self, *_):
        pass


class Smtp(socketserver.BaseRequestHandler):
    """Accepts mail after STARTTLS and AUTH PLAIN, except for nobody@."""

    def handle(self):
        stream, is_secure, is_known = self.request.makefile("rwb", buffering=0), False, False
        stream.write(b"220 test\r\n")
        while line := stream.readline():
            verb, reply = line[:4].upper(), b"250 ok"
            if verb in refusals:
                reply = refusals[verb]
            elif verb == b"EHLO":
                assert line == b"EHLO out.example.com\r\n", line
                reply = b"250-test\r\n250 " + (b"AUTH PLAIN" if is_secure else b"STARTTLS")
            elif verb == b"STAR":
                stream.write(b"220 go ahead\r\n")
                stream, is_secure = TLS.wrap_socket(self.request, server_side=True).makefile("rwb", buffering=0), True
                continue
            elif verb == b"AUTH":
                is_known = base64.b64decode(line.split()[2]) == b"\0berth\0s3cret-smtp"
                reply = b"235 ok" if is_known else b"535 wrong password"
            elif verb == b"QUIT":
                reply = b"221 bye"
            elif not is_known or b"<nobody@" in line:
                reply = b"550 no such mailbox"
            elif verb == b"DATA":
                stream.write(b"354 go ahead\r\n")
                lines = (line.removeprefix(b".") for line in iter(stream.readline, b".\r\n"))
                mails.append(email.message_from_bytes(b"".join(lines), policy=email.policy.default))
            stream.write(reply + b"\r\n")


def serve(server):
    server.daemon_threads = True
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server.server_address[1]


def received(path, text):
    """The headers and the body of a request to this path that contains the text."""
    return until(f"{path} has {text}", lambda: next((one[1:] for one in requests if one[0] == path and text in one[2]), None), 120)


def mailed(subject):
    return until(f"a mail about {subject}", lambda: next((mail for mail in mails if subject in mail["Subject"]), None), 180)


def subscribe(protocol, endpoint, **attributes):
    return sns.subscribe(TopicArn=TOPIC, Protocol=protocol, Endpoint=endpoint, Attributes=attributes, ReturnSubscriptionArn=True)[
        "SubscriptionArn"
    ]


def attributes(subscription):
    return sns.get_subscription_attributes(SubscriptionArn=subscription)["Attributes"]


def check_formats() -> None:
    hooks = {"/api/v10/webhooks/1/a": [], "/workflows/1/triggers/manual/paths/invoke": [], "/relay": ["--format", "discord"]}
    ids = [admin.berth("notify", "add", f"http://{HOST}{path}", *flags, "-o", "name").strip() for path, flags in hooks.items()]
    admin.berth("notify", "test")
    discord, teams, named = (json.loads(received(path, "test message")[1]) for path in hooks)
    assert discord["content"] == named["content"] == teams["attachments"][0]["content"]["body"][0]["text"]
    refused("InvalidParameter", sns.subscribe, TopicArn=TOPIC, Protocol="chat", Endpoint=f"http://{HOST}/", Attributes={"BerthChatFormat": "irc"})
    for one in ids:
        admin.berth("notify", "remove", one)


def start_chat():
    admin.berth("notify", "settings", "--name", "shop")
    admin.berth("notify", "add", f"http://{HOST}/hooks/s3cret-chat")
    admin.berth("notify", "test")
    assert json.loads(received("/hooks/s3cret-chat", "test message")[1]) == {"text": "[shop] This is a test message from Berth."}
    assert "s3cret" not in admin.berth("notify", "list", "-o", "json")
    statuses["/hooks/s3cret-gone"] = 404
    gone = admin.berth("notify", "add", f"http://{HOST}/hooks/s3cret-gone", "-o", "name").strip()
    admin.berth_fails("404 Not Found", "notify", "test")
    admin.berth("notify", "remove", gone)
    ecs.register_task_definition(**definition("job", container={"image": "sim/exit:3"}))
    admin.berth("schedule", "create", "job", "-t", "job", "--every", "1000d")
    admin.berth_fails("FAILED", "schedule", "run", "job", "--wait")
    pathlib.Path(os.environ["KILL"]).touch()
    for name, image, has_breaker in (("broken", "sim/start-fail", True), ("crashing", "sim/exit:1", False)):
        ecs.register_task_definition(**definition(name, container={"image": image, "environment": [{"name": "A", "value": "b\nc"}]}))
        breaker = {"deploymentCircuitBreaker": {"enable": has_breaker, "rollback": False}}
        ecs.create_service(serviceName=name, taskDefinition=name, desiredCount=1, deploymentConfiguration=breaker)


def check_chat():
    for text in (
        "run 1 of schedule job ended as FAILED. Container main exited with code 3.",
        "The deployment of service broken in cluster default failed.",
        "Failed: service default/crashing is down",
        "is not connected. ",
    ):
        received("/hooks/s3cret-chat", text)
    assert len([one for one in requests if "service default/crashing" in one[2]]) == 1, requests
    assert re.search(r"crashing +DOWN", admin.berth("service", "list"))
    described = admin.berth("service", "describe", "crashing")
    assert re.match(r"Name: +crashing\nStatus: +DOWN for .*\nImage: +sim/exit:1\nVariables: +A=b c\n", described), described
    mails.clear()
    topic = TOPIC.replace("alerts", "berth-notifications")
    inbox = sns.subscribe(TopicArn=topic, Protocol="email", Endpoint="ops@example.com", ReturnSubscriptionArn=True)["SubscriptionArn"]
    page(re.search(r"http://\S+", mailed("confirm").get_content())[0])
    ecs.update_service(service="crashing", desiredCount=0)
    assert "service default/crashing" in mailed("[shop] Berth notification: Resolved after")["Subject"]
    sns.unsubscribe(SubscriptionArn=inbox)
    admin.berth("notify", "remove", admin.berth("notify", "list", "-o", "name").strip())
    refused("ResourceNotFoundException", events.describe_rule, Name="berth-notifications")
    refused("ResourceNotFoundException", events.describe_rule, Name="berth-notifications-monitoring")


def manage():
    assert sns.create_topic(Name="alerts")["TopicArn"] == TOPIC
    assert {"TopicArn": TOPIC} in sns.list_topics()["Topics"]
    refused("InvalidParameter", sns.create_topic, Name="alerts", Attributes={"DisplayName": "Other"})
    refused("InvalidParameter", sns.create_topic, Name="sealed", Attributes={"KmsMasterKeyId": "alias/aws/sns"})
    refused("InvalidParameter", sns.subscribe, TopicArn=TOPIC, Protocol="email", Endpoint="no address")
    refused("InvalidParameter", sns.publish, TopicArn=TOPIC, Message="a", Subject="a\r\nBcc: b@example.com")
    refused("NotFound", sns.publish, TopicArn=TOPIC + "2", Message="a")
    sns.tag_resource(ResourceArn=TOPIC, Tags=[{"Key": "b", "Value": ""}])
    sns.untag_resource(ResourceArn=TOPIC, TagKeys=["a"])
    assert sns.list_tags_for_resource(ResourceArn=TOPIC)["Tags"] == [{"Key": "b", "Value": ""}]


def deliver_over_http():
    plain = subscribe("http", f"http://user:s3cret%21@{HOST}/plain")
    raw = subscribe("http", f"http://{HOST}/raw", RawMessageDelivery="true", FilterPolicy='{"level": ["high"]}')
    sns.publish(TopicArn=TOPIC, Message="too early")
    headers, body = received("/plain", "SubscriptionConfirmation")
    assert headers["x-amz-sns-message-type"] == "SubscriptionConfirmation", headers
    assert headers["authorization"] == "Basic " + base64.b64encode(b"user:s3cret!").decode()
    assert plain in page(json.loads(body)["SubscribeURL"])
    refused("InvalidParameter", sns.confirm_subscription, TopicArn=TOPIC, Token="0" * 64)
    assert attributes(raw)["PendingConfirmation"] == "true"
    sns.confirm_subscription(TopicArn=TOPIC, Token=json.loads(received("/raw", "SubscriptionConfirmation")[1])["Token"])
    assert attributes(plain)["Endpoint"] == f"http://user:s3cret%21@{HOST}/plain"
    viewer = user("viewer", allow(["sns:Get*", "sns:List*"]))("sns")
    assert f"http://user:****@{HOST}/plain" in [one["Endpoint"] for one in viewer.list_subscriptions()["Subscriptions"]]
    denied("sns:SetSubscriptionAttributes", viewer.get_subscription_attributes, SubscriptionArn=plain)

    statuses["/raw"] = 503
    for level in ("low", "high"):
        tags = {"level": {"DataType": "String", "StringValue": level}}
        message_id = sns.publish(TopicArn=TOPIC, Subject="Disk", Message=f"<{level}> & ü", MessageAttributes=tags)["MessageId"]
    headers, body = received("/plain", "<high>")
    expected = {"Type": "Notification", "MessageId": message_id, "TopicArn": TOPIC, "Subject": "Disk", "Message": "<high> & ü"}
    assert expected.items() <= json.loads(body).items() and headers["x-amz-sns-subscription-arn"] == plain, body
    assert json.loads(body)["MessageAttributes"] == {"level": {"Type": "String", "Value": "high"}}
    until("the failure is visible", lambda: "503" in attributes(raw).get("BerthLastError", ""))
    del statuses["/raw"]
    assert received("/raw", "<high>")[1] == "<high> & ü"
    assert not [one for one in requests if "too early" in one[2] or (one[0] == "/raw" and "<low>" in one[2])]
    sns.unsubscribe(SubscriptionArn=raw)
    refused("NotFound", sns.get_subscription_attributes, SubscriptionArn=raw)


def deliver_by_mail():
    nobody = subscribe("email", "nobody@example.com")
    ops = subscribe("email", "ops@example.com")
    page(re.search(r"http://\S+", mailed("confirm").get_content())[0])
    until("the failure is visible", lambda: "no such mailbox" in attributes(nobody).get("BerthLastError", ""))
    sns.publish(TopicArn=TOPIC, Subject="Größe", MessageStructure="json", Message=json.dumps({"default": "a", "email": "ü\n.\nb"}))
    mail = mailed("Größe")
    assert (mail["From"], mail["To"]) == ("Shop <berth@example.com>", "ops@example.com"), mail
    assert mail.get_content().splitlines()[:3] == ["ü", ".", "b"], mail
    assert (mail["Auto-Submitted"], attributes(nobody)["BerthFailed"]) == ("auto-generated", "1")
    for verb, reply in ((b"AUTH", "535 bad login"), (b"EHLO", "550 bad name"), (b"RCPT", "554 5.7.1 relay denied")):
        refusals[verb] = reply.encode()
        sns.publish(TopicArn=TOPIC, Subject=reply, Message="a")
        until("the refusal is visible", lambda text=reply[4:]: text in attributes(ops).get("BerthLastError", ""))
        refusals.clear()
        mailed(reply)


def publish_for_others():
    metric = {"Namespace": "n", "MetricName": "m", "Statistic": "Sum", "Period": 60, "EvaluationPeriods": 1, "Threshold": 1}
    cloudwatch.put_metric_alarm(
        AlarmName="slow", ComparisonOperator="GreaterThanThreshold", TreatMissingData="breaching", AlarmActions=[TOPIC], **metric
    )
    assert json.loads(mailed('ALARM: "slow"').get_content().splitlines()[0])["Trigger"]["MetricName"] == "m"
    events.put_rule(Name="orders", EventPattern='{"source": ["shop"]}')
    events.put_targets(Rule="orders", Targets=[{"Id": "topic", "Arn": TOPIC}])
    order = [{"Source": "shop", "DetailType": "order", "Detail": '{"item": "anchor"}'}]
    events.put_events(Entries=order)
    until("the denial is visible", lambda: "does not allow sns:Publish" in admin.berth("rule", "describe", "orders", "-o", "json"))
    guest = user("guest")("sns")
    denied("sns:Publish", guest.publish, TopicArn=TOPIC, Message="a")
    principals = {"Service": "events.amazonaws.com", "AWS": "arn:aws:iam::000000000000:user/guest"}
    policy = document(allow("sns:Publish", TOPIC) | {"Principal": principals})
    sns.set_topic_attributes(TopicArn=TOPIC, AttributeName="Policy", AttributeValue=policy)
    assert sns.get_topic_attributes(TopicArn=TOPIC)["Attributes"]["Policy"] == policy
    guest.publish(TopicArn=TOPIC, Message="a")
    events.put_events(Entries=order)
    assert json.loads(json.loads(received("/plain", "anchor")[1])["Message"])["detail"] == {"item": "anchor"}


TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
TLS.load_cert_chain(os.environ["SMTP_CERTIFICATE"])
socketserver.ThreadingTCPServer.allow_reuse_address = True
serve(socketserver.ThreadingTCPServer(("127.0.0.1", int(os.environ["SMTP_PORT"])), Smtp))
HOST = f"127.0.0.1:{serve(http.server.ThreadingHTTPServer(('127.0.0.1', 0), Webhook))}"
TOPIC = sns.create_topic(Name="alerts", Attributes={"DisplayName": "Shop"}, Tags=[{"Key": "a", "Value": "1"}])["TopicArn"]
check_formats()
start_chat()
manage()
deliver_over_http()
deliver_by_mail()
publish_for_others()
check_chat()
sns.delete_topic(TopicArn=TOPIC)
assert sns.list_subscriptions()["Subscriptions"] == []
