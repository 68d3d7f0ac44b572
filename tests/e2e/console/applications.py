"""A Compose project on the start page, edits of its variables, secrets and domains, and its releases: applications.py LINK AXE

It prints each `berth` or `curl` command that it needs as a line of JSON, and reads the result from its input."""

import json
import sys
import tempfile
from pathlib import Path

from deployment import call
from questions import Person

PROJECT = """
name: shop
services:
  web:
    image: berth-app:1
    restart: always
    shm_size: 32m
    environment: {REVISION: first, EMPTY: ""}
    ports: [{target: 8080, published: "8000", app_protocol: http}]
  db: {image: "berth-app:1", restart: always, volumes: ["data:/data"]}
  mailer: {image: "berth-app:1", restart: "on-failure:1", environment: {EXIT_CODE: "3"}, ports: ["8025:8080"]}
volumes: {data: {}}
"""
SHOP = "[aria-label='Compose project shop']"
MARKUP = "<b>it's</b> $HOME\nsecond line"


def run(*command: str, check: bool = True) -> str:
    print(json.dumps(command), flush=True)
    result = json.loads(sys.stdin.readline())
    assert "Ok" in result or not check, (command, result)
    return result.get("Ok", "")


def get(*arguments: str) -> str:
    return run("curl", "--silent", "--fail", "--max-time", "20", *arguments, check=False)


def apply() -> None:
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder, "compose.yaml")
        file.write_text(PROJECT)
        run("berth", "apply", "-f", str(file))


def see_in(person: Person, selector: str, pattern: str, patience: int = 90) -> None:
    text = f"document.querySelector({json.dumps(selector)})?.innerText.replace(/\\s+/g, ' ')"
    person.until(f"“{pattern}” in {selector}", f"{text}?.match({json.dumps(pattern)})", patience)


def has(person: Person, selector: str) -> bool:
    return person.script(f"!!document.querySelector({json.dumps(selector)})")


def submit(person: Person, button: str, **fields: str) -> None:
    person.click(button)
    for label, text in fields.items():
        person.fill(label, text)
    person.click(button.split()[0])
    person.until("the dialog closes", "!document.querySelector('dialog')")


def container(person: Person) -> dict:
    """Returns the container of shop-web, with its variables and secrets by name."""
    [service] = call(person, "ecs.v1.Services/DescribeServices", {"services": ["shop-web"]})["services"]
    described = call(person, "ecs.v1.TaskDefinitions/DescribeTaskDefinition", {"taskDefinition": service["taskDefinition"]})
    [found] = described["taskDefinition"]["containerDefinitions"]
    variables = {one["name"]: one["value"] for one in found.get("environment", [])}
    return {**found, "environment": variables, "secrets": {one["name"]: one["valueFrom"] for one in found.get("secrets", [])}}


def overview(person: Person) -> None:
    see_in(person, ".who", "^Administrator")
    see_in(person, "nav [aria-label=Infrastructure]", "Instances Capacity Volumes")
    see_in(person, SHOP, r"http://\S+:8000/ .*not enabled, 1 volume .*shop-db ● running 1 of 1 .*shop-mailer ▲ down .*shop-web ● running")
    see_in(person, "[aria-label=Problems]", "failed Service shop-mailer")
    see_in(person, "[aria-label=Hosts]", r"alder [\d.]+ ● active .*\d % \d+ % \d+ % .* free")
    assert not has(person, "[aria-label^='Roll back']"), "a first revision has nothing to roll back to"
    person.check("the overview")
    person.click("shop-web")
    see_in(person, "[aria-label=Tasks]", "alder")
    person.see("vCPU used, none reserved")
    assert not has(person, ".facts > :first-child .meter"), "without a reservation there is no meter"


def edit(person: Person) -> None:
    before = container(person)
    person.click("Environment")
    person.see("the next berth apply undoes it")
    submit(person, "Add variable", Name="NOTE", Value=MARKUP)
    person.see(MARKUP)
    assert container(person) == {**before, "environment": {**before["environment"], "NOTE": MARKUP}}, "nothing else changes"
    assert has(person, "[aria-label='Roll back shop-web']")
    submit(person, "Remove variable NOTE")
    assert container(person) == before

    submit(person, "Add secret", Name="REVISION", Value="hidden-1")
    first = container(person)
    assert first["environment"] == {"EMPTY": ""}, "the secret replaces the variable"
    submit(person, "Change secret REVISION", Value="hidden-2")
    assert container(person)["secrets"] != first["secrets"], "each revision keeps its own version"
    assert "hidden-" not in person.script("document.body.innerHTML") + json.dumps(container(person))
    person.check("the environment")


def domain(person: Person) -> None:
    person.click("Domains")
    person.click("Add domain")
    person.fill("Name", "not a name")
    person.click("Add")
    see_in(person, "dialog [role=alert]", "not a name")
    person.click("Cancel")
    submit(person, "Add domain", Name="shop.example.test")
    see_in(person, "table[aria-label=Domains]", "https://shop.example.test ● active Private CA until .* shop.example.test A ")
    see_in(person, ".addresses", "^https://shop.example.test")
    person.check("the domains")
    request = ("--insecure", "--resolve", "shop.example.test:443:127.0.0.1", "https://shop.example.test")
    person.retry("the domain responds with the secret", lambda: "revision=hidden-2" in get(*request), 120)
    submit(person, "Remove domain shop.example.test")
    person.see("No domains.")
    person.retry("the domain no longer responds", lambda: not get(*request))


def releases(person: Person) -> None:
    table = "table[aria-label=Releases]"
    person.click("Berth")
    person.click("Releases of shop")
    see_in(person, table, r"Actions 1 \d+ (s|min) ago by ")

    # No host has this much memory, so the release waits until it is cancelled.
    web = {"name": "web", "image": "berth-app:1", "memory": 900_000, "environment": [{"name": "REVISION", "value": "hidden-3"}]}
    manifest = {
        "taskDefinitions": [{"family": "shop-extra", "containerDefinitions": [web]}],
        "services": [{"serviceName": "shop-extra", "taskDefinition": "shop-extra", "desiredCount": 1}],
    }
    call(person, "admin.v1.Projects/DeployProject", {"project": "shop", "manifest": json.dumps(manifest), "options": {"commit": "<b>c0ffee</b>"}})
    see_in(person, table, "2 .*<b>c0ffee</b> .*shop-extra.* ◐ in progress")
    assert "hidden-" not in person.script("document.body.innerHTML")
    person.click("Cancel release 2")
    person.click("Cancel release")
    see_in(person, table, "Actions 2 .*○ cancelled")
    person.check("the releases")

    person.click("Roll back to release 1")
    see_in(person, "dialog", "update service shop-web")
    person.click("Roll back")
    see_in(person, table, "Actions 3 .*Back to release 1")
    person.retry("the first variables are back", lambda: container(person)["environment"].get("REVISION") == "first")


def main() -> None:
    with Person(sys.argv[2]) as person:
        person.open(sys.argv[1])
        apply()
        overview(person)
        edit(person)
        domain(person)
        releases(person)


if __name__ == "__main__":
    main()
