"""The page of a project on a good day and on bad ones: project.py LINK AXE

It runs commands as applications.py does."""

import itertools
import json
import re
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from applications import get, has, run, see_in
from deployment import call
from pages import LAPTOP, PHONE, layout, visit
from questions import Person

PROJECT = """
name: notes
services:
  web:
    image: berth-app:1
    restart: always
    environment: {{{web}}}
    ports: [{{target: 8080, published: "8000", app_protocol: http}}]
    x-berth: {{domain: notes.example.test}}
  worker: {{image: "berth-app:1", restart: always, environment: {{LOG_LINES: "600", REVISION: "<i>worker</i>"}}}}
"""
PAGE = "#/project/default/notes"
RELEASE = "[aria-label='Newest release']"
SERVICES = "table[aria-label=Services]"
HISTORY = "table[aria-label=Releases]"
LOG = "[aria-label=Log]"
SUBJECT = "Add <b>tags</b> to notes"


def deploy(folder: str, subject: str, web: str, *flags: str, check: bool = True) -> None:
    """Commits the project with these variables of `web`, and deploys it."""
    file = Path(folder, "compose.yaml")
    file.write_text(PROJECT.format(web=web))
    git = ["git", "-C", folder, "-c", "user.name=Ada", "-c", "user.email=ada@example.test", "-c", "commit.gpgsign=false"]
    for words in (["init"], ["add", "."], ["commit", "--message", subject]):
        subprocess.run([*git, *words], check=True, capture_output=True)
    run("berth", "compose", "-f", str(file), "up", "--detach", *flags, check=check)


def review(person: Person, name: str) -> None:
    """Checks the words, the layout and the accessibility of the open page."""
    text = person.script("document.querySelector('main').innerText")
    assert not re.search("target.group|essential container|[0-9a-f]{40}|arn:aws:iam", text, re.IGNORECASE), text
    for width, scheme in itertools.product((PHONE, LAPTOP), ("dark", "light")):
        layout(person, width, scheme)
        person.until(f"{name} fits into {width} px", f"document.documentElement.scrollWidth <= {width}")
        person.check(f"{name}, {scheme}, {width} px")


def found(person: Person) -> None:
    for place in ("#/", "#/services", "#/service/default/notes-web"):
        visit(person, place)
        person.click("Project notes")
        person.until(f"{place} leads to the project", f"location.hash === '{PAGE}'")
    person.click("Projects")
    see_in(person, "table[aria-label=Projects]", "api .* Service default api notes .* Compose project default notes-web, notes-worker")
    person.click("api")
    see_in(person, RELEASE, "Release 1 ● succeeded")
    see_in(person, SERVICES, "api ● running 1 of 1 ready")
    person.script("document.querySelector('[role=combobox]').focus()")
    person.type("notes")
    see_in(person, "#found", "^Project notes")
    person.press("Enter")
    person.until("the search leads to the project", f"location.hash === '{PAGE}'")


def good_day(person: Person) -> None:
    visit(person, PAGE)
    see_in(person, ".addresses", "https://notes.example.test")
    see_in(person, RELEASE, f"Release 2 ● succeeded {SUBJECT} [0-9a-f]{{7}} ")
    see_in(person, SERVICES, "notes-web ● running 1 of 1 ready berth-app:1 .*notes-worker ● running 1 of 1 ready")
    # Requests before a proxy's first full minute are not counted, so they continue until some are.
    counted = "/Requests [1-9]/.test(document.querySelector('.chart .legend')?.innerText.replace(/\\s+/g, ' '))"
    person.retry("requests are charted", lambda: get("http://127.0.0.1:8000") and person.script(counted), 240)
    person.see("Errors")
    review(person, "a good day")
    visit(person, "#/service/default/notes-worker?tab=metrics")
    see_in(person, ".chart", r"CPU per task .*Average [\d.]+ vCPU", 120)
    visit(person, "#/service/default/api?tab=metrics")
    see_in(person, ".chart", r"CPU, of the reservation .*Average [\d.]+ %", 120)


def search(person: Person, words: str) -> None:
    person.script("(field => (field.focus(), field.select()))(document.querySelector('[aria-label=\"Find in the log\"]'))")
    person.press("Backspace")
    person.type(words)


def logs(person: Person, between_versions: float) -> None:
    visit(person, f"{PAGE}?tab=logs")
    see_in(person, LOG, "notes-worker .* line 600")
    see_in(person, LOG, "notes-web .*first.* notes-web .*second")
    times = person.script(f"[...document.querySelectorAll('{LOG} time')].map(time => time.dateTime)")
    assert times == sorted(times), "the lines are merged by time"
    assert "line 42\n" not in person.script(f"document.querySelector('{LOG}').innerText"), "it begins with the last lines"
    review(person, "the logs")
    search(person, "LINE 42")
    see_in(person, "main .find", "11 matching lines")
    search(person, "<i>")
    see_in(person, LOG, "<i>worker</i>")
    search(person, "")
    person.choose("Service", "notes-web")
    moment = time.strftime("%Y-%m-%dT%H:%M:%S", time.localtime(between_versions))
    person.choose("Time range", "Between")
    for label, shown, hidden in (("Until", "first", "second"), ("From", "second", "first")):
        for name in ("From", "Until"):
            value = json.dumps(moment if name == label else "")
            person.until(name, f"(field => field && (field.value = {value}, field.dispatchEvent(new Event('change'))))({person.control(name)})")
        see_in(person, LOG, f"^(?!.*({hidden}|worker)).*{shown}")
    review(person, "a time range")


def forgotten_logs(person: Person) -> None:
    stopped = {"serviceName": "notes-web", "desiredStatus": "STOPPED"}
    person.retry("the first task is forgotten", lambda: not call(person, "ecs.v1.Tasks/ListTasks", stopped)["taskArns"], 240)
    visit(person, f"{PAGE}?tab=logs&find=revision")
    see_in(person, LOG, r'notes-web \w+ serving revision "first".* notes-web \w+ serving revision "second"')


def wrong_port(person: Person, folder: str) -> None:
    deploy(folder, "Move to port 9090", "PORT: '9090'")
    visit(person, PAGE)
    see_in(person, RELEASE, "Release 3 ◐ in progress Move to port 9090 .*notes-web Cause: .*9090.* Cure: ")
    see_in(person, SERVICES, "notes-web ◐ not ready 1 of 1 ready, 1 not ready")
    review(person, "a stuck release")
    visit(person, "#/service/default/notes-web")
    see_in(person, ".progress", "0 of 1 new tasks ready")
    assert person.script("document.querySelector('progress').position") == 0
    see_in(person, "[aria-label=Diagnosis]", "9090")
    see_in(person, "table[aria-label=Tasks]", "(◐ not ready|▲ unhealthy) .*notes-web:3 .*● running notes-web:2")
    review(person, "a stuck deployment")
    person.script("document.querySelector('table[aria-label=Tasks] a').click()")
    see_in(person, "table[aria-label=Containers]", "◐ started")
    assert not has(person, "main .status.good"), "nothing of a task that is not ready is green"


def crash(person: Person, folder: str) -> None:
    deploy(folder, "Listen on port 8080 again", "REVISION: third", "--wait", "--bake-time", "0s")
    deploy(folder, "Read the new settings", "EXIT_CODE: '3', LOG_LINES: '2'", "--rollback-on-failure", check=False)
    visit(person, PAGE)
    see_in(person, RELEASE, "Release 5 ▲ failed Read the new settings .*exit.* 3.*Release 6 undoes it: ● succeeded")
    see_in(person, SERVICES, "notes-web ● running 1 of 1 ready")
    see_in(person, "[aria-label^='Tasks that failed']", "notes-web 3")
    review(person, "a rollback")
    person.click("History")
    see_in(person, HISTORY, f"6 .*Undoes release 5.* 5 .*variable EXIT_CODE added.*▲ failed.* 2 .*{SUBJECT}")
    review(person, "the history")


def failed_migration(person: Person) -> None:
    run("berth", "up", "api", "--env", "EXIT_CODE=4", "--env", "LOG_LINES=3", "--release", "/berth-app", check=False)
    visit(person, "#/")
    person.until("its condition", "(link => (link?.click(), !!link))(document.querySelector('[aria-label=Problems] [href$=\"service%2Fapi\"]'))")
    see_in(person, RELEASE, "Release 2 ▲ failed .*the release command of api failed")
    see_in(person, "[aria-label^='Tasks that failed']", " 4 ")
    review(person, "a failed migration")
    visit(person, "#/project/default/service%2Fapi?tab=logs")
    see_in(person, LOG, "line 3")


def long_images(person: Person) -> None:
    for tag in ("@sha256:" + "ab" * 32, ":" + "cd" * 20):
        container = {"name": "app", "image": f"registry.example.test/a-team/tool{tag}", "memory": 32}
        manifest = {
            "taskDefinitions": [{"family": "tool", "containerDefinitions": [container]}],
            "services": [{"serviceName": "tool", "taskDefinition": "tool", "desiredCount": 0}],
        }
        call(person, "admin.v1.Projects/DeployProject", {"project": "tool", "manifest": json.dumps(manifest)})
        visit(person, "#/project/default/tool")
        see_in(person, SERVICES, f" tool{tag[0]}{tag[-12:]} ")
    visit(person, "#/releases/default/tool")
    see_in(person, HISTORY, "image tool@abababababab → tool:cdcdcdcdcdcd ")


def maintenance(person: Person) -> None:
    call(person, "admin.v1.Domains/UpdateDomainMaintenance", {"service": "notes-web", "enabled": True})
    visit(person, "#/domains")
    see_in(person, "table[aria-label=Domains]", "notes.example.test .*maintenance")
    visit(person, PAGE)
    person.see("Visitors of notes.example.test get the maintenance page.")
    review(person, "maintenance")


def log_in(person: Person, key: str, secret: str) -> None:
    person.click("Log out")
    person.fill("Access key id", key)
    person.fill("Secret access key", secret)
    person.press("Enter")
    person.see("Projects")


def readers(person: Person) -> None:
    """A viewer sees all of the page. A user who may only describe services is told what is missing."""
    made = call(person, "admin.v1.Admin/CreateAccessKey", {"role": "viewer", "cluster": "default"})
    user = {"UserName": "grace"}
    policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": ["ecs:Describe*", "ecs:List*"], "Resource": "*"}]}
    call(person, "iam.v1.Users/CreateUser", user)
    call(person, "iam.v1.Users/PutUserPolicy", {**user, "PolicyName": "read", "PolicyDocument": json.dumps(policy)})
    narrow = call(person, "iam.v1.AccessKeys/CreateAccessKey", user)["AccessKey"]
    log_in(person, made["accessKey"]["accessKeyId"], made["secretAccessKey"])
    for tab, selector, pattern in (("", ".charts", "Requests"), ("logs", LOG, "line 600"), ("history", HISTORY, SUBJECT)):
        visit(person, f"{PAGE}?tab={tab}")
        see_in(person, selector, pattern)
        assert not has(person, "main [role=alert]"), tab
    person.until("a viewer cannot roll back", "document.querySelector('[aria-label^=\"Roll back to\"]')?.disabled")
    log_in(person, narrow["AccessKeyId"], narrow["SecretAccessKey"])
    visit(person, PAGE)
    see_in(person, SERVICES, "notes-web ● running 1 of 1 ready")
    for part in ("addresses", "domains", "traffic"):
        person.see(f"You may not read its {part}.")
    review(person, "few rights")
    visit(person, f"{PAGE}?tab=logs")
    see_in(person, "main [role=alert]", "Your policies do not allow this")


def begin(folder: str) -> float:
    """Deploys two versions, and returns a time between their starts."""
    run("berth", "up", "api", "--image", "berth-app:1", "--port", "8080", "--cpu", "256", "--bake-time", "0s")
    deploy(folder, "Start", "REVISION: first", "--wait", "--bake-time", "0s")
    # The fields of a time range have whole seconds.
    time.sleep(1)
    between_versions = time.time()
    deploy(folder, SUBJECT, "REVISION: second", "--wait", "--bake-time", "0s")
    return between_versions


def main() -> None:
    with Person(sys.argv[2]) as person, tempfile.TemporaryDirectory() as folder:
        person.open(sys.argv[1])
        person.see("Overview")
        between_versions = begin(folder)
        found(person)
        logs(person, between_versions)
        good_day(person)
        forgotten_logs(person)
        wrong_port(person, folder)
        crash(person, folder)
        failed_migration(person)
        long_images(person)
        maintenance(person)
        readers(person)


if __name__ == "__main__":
    main()
