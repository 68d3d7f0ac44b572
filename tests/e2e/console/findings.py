"""The Findings page, with a program whose path is HTML: findings.py LINK AXE

It runs commands as applications.py does."""

import sys

from applications import has, run, see_in, submit
from deployment import call
from pages import LAPTOP, PHONE, layout, visit
from questions import Person

FOLDER = "/tmp/<img src=x onerror=alert(1)>"


def main() -> None:
    with Person(sys.argv[2]) as person:
        person.open(sys.argv[1])
        person.click("Findings")
        person.see("Runtime Monitoring is off")
        run("berth", "monitor", "enable", "--quarantine", "medium", "--timeout", "2m")
        script = 'mkdir "$0"; cp /bin/busybox "$0/true"; "$0/true"; exec sleep 900'
        container = {"name": "app", "image": "berth-shell:1", "memory": 32, "command": ["sh", "-c", script, FOLDER]}
        call(person, "ecs.v1.TaskDefinitions/RegisterTaskDefinition", {"family": "job", "containerDefinitions": [container]})
        task = call(person, "ecs.v1.Tasks/RunTask", {"taskDefinition": "job"})["tasks"][0]["taskArn"].split("/")[-1]
        person.see(FOLDER, 120)
        see_in(person, "table[aria-label=Coverage]", "● healthy Cluster default 1 of 1")
        see_in(person, "table[aria-label=Quarantine]", "quarantined .*alder")
        finding = run("berth", "finding", "list", "-o", "name")[:12]
        person.click(f"More about {finding}")
        see_in(person, "[aria-label='Process and parents']", "<img src=x")
        assert not has(person, "main img")
        for width, scheme in ((PHONE, "dark"), (LAPTOP, "light")):
            layout(person, width, scheme)
            person.until(f"the page fits into {width} px", f"document.documentElement.scrollWidth <= {width}")
            person.check(f"findings, {width} px")
        visit(person, "#/")
        person.see("has 1 finding")
        visit(person, "#/findings")
        submit(person, f"Release task {task[:12]}")
        person.until("the record is gone", "!document.querySelector('table[aria-label=Quarantine]')")
        submit(person, f"Archive finding {finding}")
        person.see("No findings.")
        person.click("Archived")
        person.see(FOLDER)


if __name__ == "__main__":
    main()
