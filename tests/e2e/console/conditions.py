"""Plants conditions, and finds each in the API, `berth status`, the console, the metrics and the chat until it is cured.

    conditions.py LINK AXE WEBHOOK_CA DATA_DIR

The model's tests walk the kinds that take weeks or a broken controller."""

import http.server
import json
import re
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

from applications import run
from deployment import call
from questions import Person

CA_FILE, DATA_DIR = map(Path, sys.argv[3:5])
chat, broken = [], set()


class Server(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(404 if self.path in broken else 200)
        self.end_headers()

    def do_POST(self):
        text = json.loads(self.rfile.read(int(self.headers["content-length"])))["text"]
        if self.path == "/chat":
            assert text.startswith("[shop] "), text
            chat.extend(text.splitlines())
        self.do_GET()

    def log_message(self, *_):
        pass


def berth(line, **more):
    return run("berth", *line.split(), **more)


def api(operation, **request):
    response = call(person, operation, request)
    assert "__type" not in response, (operation, response)
    return response


def until(what, check):
    deadline = time.monotonic() + 150
    while not (result := check()):
        assert time.monotonic() < deadline, (what, berth("status"), chat)
        time.sleep(1)
    return result


def listed(start):
    return next((it for it in api("admin.v1.Conditions/ListConditions").get("conditions", []) if it["id"].startswith(start)), None)


def places(name):
    """Whether the API, `berth status`, the console, the metrics and the chat have the condition with this id."""
    told = [line for line in chat if line.endswith(f"({name})")]
    return [
        bool(listed(name)),
        f"({name}, for" in berth("status -o wide"),
        bool(re.search(rf"{re.escape(name)}( in cluster \S+)?, for", person.script("document.body.innerText"))),
        bool(re.search(f'id="{re.escape(name)}".*"firing"', run("metrics"))),
        bool(told) and "Resolved after" not in told[-1],
    ]


def walk(*plants):
    """Each of `plants` yields the beginning of its id, and continues with the commands of the printed cure."""
    steps = [(step, next(step)) for step in (plant() for plant in plants)]
    names = [until(start, lambda start=start: listed(start))["id"] for _, start in steps]
    for name in names:
        until(f"{name} is everywhere", lambda name=name: all(places(name)))
    for (step, _), name in zip(steps, names, strict=True):
        cure = re.search(rf"Cure: (.*) \({re.escape(name)}, for", berth("status -o wide"))[1]
        try:
            step.send(re.findall("`berth ([^`]*)`", cure))
        except StopIteration:
            pass
    for name in names:
        until(f"{name} is nowhere", lambda name=name: not any(places(name)))


def define(family, image="app", memory=16):
    api(
        "ecs.v1.TaskDefinitions/RegisterTaskDefinition",
        family=family,
        containerDefinitions=[{"name": "app", "image": image, "memory": memory}],
    )


def serve(name, flags=""):
    define(name)
    berth(f"service create {name} -t {name} -n 1 --wait {flags}")


def certificate(days):
    line = f"openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=shop.example -days {days} -keyout {folder}/key"
    return subprocess.run(line.split(), capture_output=True, text=True, check=True).stdout


def no_backups():
    [enable] = yield "backup"
    (folder / "store").mkdir()
    berth(enable.replace("URL", str(folder / "store")))


def failing_backup():
    (folder / "store").rename(folder / "moved")
    berth("backup run", check=False)
    [again] = yield "backup"
    (folder / "moved").rename(folder / "store")
    berth(again)


def disabled_backups():
    berth("backup disable")
    [enable] = yield "backup"
    berth(enable)


def controller():
    run("kill", "2")
    yield "controller-down:"
    run("start", "2")


def lost_host():
    run("kill", "agent")
    [remove] = yield "host-lost:"
    # A simulated agent cannot return as the same host, so this machine is gone.
    berth(remove)


def draining_host():
    berth("instance drain " + berth("instance list -o name").split()[0])
    [activate] = yield "host-draining:"
    berth(activate)


def outage():
    serve("web", "--minimum-healthy-percent 0 --maximum-percent 100")
    define("web", "sim/start-fail")
    berth("service update web -t web")
    events, logs, rollback = yield "service-unhealthy:default/web"
    for command in events, logs, rollback:
        berth(command)


def failed_deployment():
    serve("api")
    define("api", "sim/start-fail")
    breaker = {"deploymentCircuitBreaker": {"enable": True, "rollback": False}}
    api("ecs.v1.Services/UpdateService", service="api", taskDefinition="api", deploymentConfiguration=breaker)
    [rollback] = yield "deployment-failed:default/api"
    berth(rollback)


def failed_release():
    def apply(image, **more):
        definition = {"family": "cart", "containerDefinitions": [{"name": "app", "image": image, "memory": 16}]}
        service = {"serviceName": "cart", "taskDefinition": "cart", "desiredCount": 1}
        (folder / "cart.json").write_text(json.dumps({"name": "cart", "taskDefinitions": [definition], "services": [service]}))
        berth(f"apply -f {folder}/cart.json --wait", **more)

    apply("app")
    apply("sim/start-fail", check=False)
    yield "release-failed:default/cart"
    cells = person.script("[...document.querySelectorAll('[aria-label=Problems] a[href$=\"/project/default/cart\"]')].map(link => link.parentElement.innerText)")
    assert "Project cart" in cells, cells
    apply("app")


def stuck_deployment():
    serve("large")
    define("large", memory=10**6)
    berth("service update large -t large")
    yield "deployment-stuck:default/large"
    define("large")
    berth("service update large -t large")


def waiting_task():
    define("batch", memory=10**6)
    berth("cluster create staging")
    berth("task run batch --queue --cluster staging")
    [explain] = yield "task-waiting:staging"
    berth(explain)
    berth(explain.replace("explain", "stop"))


def kept_copy():
    (DATA_DIR / "set-aside" / "raft").mkdir(parents=True)
    [disk] = yield "kept-copy:"
    subprocess.run(re.search("To delete it: (.*)", berth(disk))[1], shell=True, check=True)


def ca_file():
    CA_FILE.write_text(certificate(9))
    yield "certificate-file:"
    CA_FILE.write_text(certificate(900))


def full_state():
    names = [f"filler-{number}" for number in range(40)]
    made = [
        it for it in names if "ARN" in call(person, "secretsmanager.v1.Secrets/CreateSecret", {"Name": it, "SecretString": "x" * 60_000})
    ]
    [prune] = yield "state-size"
    berth(prune)
    for name in made:
        api("secretsmanager.v1.Secrets/DeleteSecret", SecretId=name, ForceDeleteWithoutRecovery=True)


def ingress():
    api("admin.v1.Ingress/UpdateIngress", program={"name": "own"})
    describe, _ = yield "ingress"
    assert "own" in berth(describe)
    berth("ingress remove")


def schedule():
    define("job", "sim/exit:3")
    berth("schedule create job -t job --every 1000d")
    berth("schedule run job")
    [again] = yield "schedule-failed:job"
    define("job", "sim/exit:0")
    berth("schedule create job -t job --every 1000d --replace")
    berth(again)


def stack():
    template = {"Resources": {"Web": {"Type": "AWS::ECS::Service", "Properties": {"TaskDefinition": "none"}}}}
    api("cloudformation.v1.Stacks/CreateStack", StackName="web", TemplateBody=json.dumps(template))
    [events] = yield "stack-failed:web"
    assert "CREATE_FAILED" in berth(events)
    api("cloudformation.v1.Stacks/DeleteStack", StackName="web")


def rule():
    bus = {"EventBusName": "shop"}
    api("events.v1.EventBridge/CreateEventBus", Name="shop")
    api("events.v1.EventBridge/PutRule", Name="orders", EventPattern='{"source": ["shop"]}', **bus)
    api("events.v1.EventBridge/PutTargets", Rule="orders", Targets=[{"Id": "1", "Arn": "arn:aws:sns:us-east-1:000000000000:none"}], **bus)
    api("events.v1.EventBridge/PutEvents", Entries=[{"Source": "shop", "DetailType": "order", "Detail": "{}", **bus}])
    [describe] = yield "rule-failing:shop/orders"
    berth(describe)
    api("events.v1.EventBridge/RemoveTargets", Rule="orders", Ids=["1"], **bus)


def alarm():
    api("cloudwatch.v1.Alarms/PutCompositeAlarm", AlarmName="<b>many errors", AlarmRule="TRUE")
    yield "alarm:"
    assert "alarm <b>many errors" in person.script("document.body.innerText")
    api("cloudwatch.v1.Alarms/DeleteAlarms", AlarmNames=["<b>many errors"])


def webhook():
    broken.add("/other")
    berth(f"notify add {URL}/other")
    berth("notify test", check=False)
    [test] = yield "webhook-failing:"
    broken.remove("/other")
    berth(test)


def heartbeat():
    broken.add("/gone")
    assert not berth(f"notify heartbeat {URL}/gone", check=False)
    [again] = yield "heartbeat-failing"
    assert "OK" in berth(again.replace("URL", f"{URL}/monitor"))


def no_quorum():
    """The console needs a quorum, and the chat hears afterwards."""
    for number in "12":
        run("kill", number)
    until("no leader", lambda: "(no-leader, for" in berth("status") and 'id="no-leader"' in run("metrics"))


server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Server)
threading.Thread(target=server.serve_forever, daemon=True).start()
URL = f"http://127.0.0.1:{server.server_address[1]}"
with Person(sys.argv[2]) as person, tempfile.TemporaryDirectory() as name:
    folder = Path(name)
    person.open(sys.argv[1])
    person.see("attention")
    berth("notify settings --name shop --longest-delay 0s")
    berth(f"notify add {URL}/chat")
    for group in (
        (no_backups, draining_host, kept_copy, webhook),
        (failing_backup, lost_host, heartbeat, ingress),
        (outage, failed_deployment, stuck_deployment, waiting_task),
        (schedule, stack, rule, alarm, disabled_backups, failed_release),
        (ca_file, full_state),
        (controller,),
    ):
        walk(*group)
    berth("backup disable")
    person.check("conditions")
    no_quorum()
