"""An alarm, an SNS topic and a deployment hook call a host that only the proxy knows. Each first request gets 429."""

import json
import os
import ssl
import subprocess
import threading
import time
from collections import defaultdict
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from berth import client, until

RETRY_AFTER = 7
TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
TLS.load_cert_chain(os.environ["CERTIFICATE"])
requests = defaultdict(list)


class Proxy(BaseHTTPRequestHandler):
    """It is also the server behind the proxy."""

    def do_CONNECT(self):
        assert self.path == "outside.invalid:443", self.path
        self.send_response(200)
        self.end_headers()
        with TLS.wrap_socket(self.connection.dup(), server_side=True) as tunnel:
            Proxy(tunnel, self.client_address, self.server)

    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        earlier = requests[self.path]
        earlier.append((time.monotonic(), self.headers["berth-delivery-id"], body))
        response = b'{"hookStatus": "IN_PROGRESS", "callBackDelay": 9223372036854775807}'
        self.send_response(429 if len(earlier) == 1 else 200)
        self.send_header("Retry-After", str(RETRY_AFTER))
        self.send_header("Content-Length", str(len(response)))
        self.end_headers()
        self.wfile.write(response)

    def log_message(self, *_):
        pass


def reconcilers(*flags):
    return subprocess.run([os.environ["BERTH"], "reconciler", "list", *flags], capture_output=True, text=True, check=True).stdout


proxy = ThreadingHTTPServer(("127.0.0.1", int(os.environ["PROXY_PORT"])), Proxy)
threading.Thread(target=proxy.serve_forever, daemon=True).start()
ecs, sns, watch = client("ecs"), client("sns"), client("cloudwatch")

ALARM_URL = "https://outside.invalid/alarm"
watch.put_metric_alarm(
    AlarmName="silent", Namespace="shop", MetricName="Orders", Statistic="Sum", Period=60, EvaluationPeriods=1, Threshold=1,
    ComparisonOperator="LessThanThreshold", TreatMissingData="breaching", AlarmActions=[ALARM_URL],
)
sns.subscribe(TopicArn=sns.create_topic(Name="alerts")["TopicArn"], Protocol="http", Endpoint="http://outside.invalid/topic")
ecs.register_task_definition(family="web", containerDefinitions=[{"name": "web", "image": "web", "memory": 16}])
hook = {"hookTargetArn": "https://outside.invalid/hook", "lifecycleStages": ["PRE_SCALE_UP"]}
ecs.create_service(serviceName="web", taskDefinition="web", desiredCount=1, deploymentConfiguration={"lifecycleHooks": [hook]})

# Without TLS, a proxy gets the whole URL.
for path in ["/alarm", "http://outside.invalid/topic", "/hook"]:
    until(f"{path} is called twice", lambda path=path: len(requests[path]) >= 2)
    (first, first_id, _), (second, second_id, _) = requests[path]
    assert second - first >= RETRY_AFTER - 0.1 and first_id == second_id, requests[path]
assert requests["/alarm"][0][1] and requests["/alarm"][0][2]["detail"]["state"]["value"] == "ALARM", requests["/alarm"]


def actions():
    items = watch.describe_alarm_history(AlarmName="silent", HistoryItemType="Action")["AlarmHistoryItems"]
    return [item["HistorySummary"] for item in items]


until("the alarm's history has the result", lambda: actions() == ["Successfully executed action https://outside.invalid/****"])

listed = {one["name"]: one for one in json.loads(reconcilers("-o", "json"))["reconcilers"]}
JOBS = """hook alarm-action metrics remote-write machine machine-driver acme-certificate private-certificate stack image-expiry
    event-router delivery key-rotation volume volume-cleanup"""
assert set(JOBS.split()) <= set(listed), list(listed)
assert not any(one.get("quarantinedKeys") for one in listed.values()), listed
assert "429" in listed["delivery"]["lastError"] and listed["delivery"]["lastRunAt"], listed["delivery"]
assert "Last error: hook " in reconcilers(), reconcilers()
