"""The picture of two hosts with 4 GiB each, and what the loss of one would do: fleet.py LINK AXE

It runs commands as applications.py does."""

import itertools
import sys

from applications import has, run, see_in
from deployment import call
from pages import LAPTOP, PHONE, layout
from questions import Person

SHOP = ".block[title^=shop]"


def serve(person: Person, name: str, memory: int, *flags: str) -> None:
    container = {"name": "app", "image": "sim/app", "cpu": 1024, "memory": memory}
    call(person, "ecs.v1.TaskDefinitions/RegisterTaskDefinition", {"family": name, "containerDefinitions": [container]})
    run("berth", "service", "create", name, "-t", name, "-n", "1", "--wait", *flags)


def fills(person: Person, share: float) -> None:
    is_right = f"block => Math.abs(block?.offsetHeight / block?.parentNode.offsetHeight - {share}) < 0.01"
    person.until(f"shop fills {share} of its host", f"({is_right})(document.querySelector('{SHOP}'))")


def point_and_click(person: Person, selector: str) -> None:
    box = person.script(f"document.querySelector('{selector}').getBoundingClientRect().toJSON()")
    for kind in ("mousePressed", "mouseReleased"):
        person.call("Input.dispatchMouseEvent", type=kind, x=box["x"] + 5, y=box["y"] + 5, button="left", clickCount=1)


with Person(sys.argv[2]) as person:
    person.open(sys.argv[1])
    person.see("Overview")
    serve(person, "shop", 2560)
    person.go("Fleet")
    fills(person, 2560 / 4096)
    person.go("CPU")
    fills(person, 1024 / 4096)
    person.click("Memory")
    fills(person, 2560 / 4096)
    person.check("the fleet")

    point_and_click(person, SHOP)
    see_in(person, ".forecast", "● Survives.*shop starts on")
    assert has(person, f".lost {SHOP}.leaves") and has(person, f".changed {SHOP}.arrives")
    serve(person, "preview", 2048, "--expires", "2d")
    see_in(person, ".forecast", "Does not survive.*preview lacks 1 of 1 task Priority.*preview stops on .*, for shop")
    see_in(person, ".changed", "2.5 GiB of 4.0 GiB 1 new, 1 stopped")

    person.press("ArrowRight" if has(person, ".lost:first-child") else "ArrowLeft")
    person.press("Enter")
    see_in(person, ".lost .down", "preview down")
    see_in(person, ".forecast", "2048 MiB")
    assert person.script("document.activeElement.ariaPressed") == "true"
    for width, scheme in itertools.product((PHONE, LAPTOP), ("dark", "light")):
        layout(person, width, scheme)
        person.until(f"the fleet fits into {width} px", f"document.documentElement.scrollWidth <= {width}")
        person.check(f"a forecast, {scheme}, {width} px")

    address = person.script("location.hash")
    person.press("Escape")
    person.see("Select a host")
    assert not has(person, ".lost")
    person.script(f"location.hash = {address!r}")
    see_in(person, ".lost .down", "preview down")
    person.script("location.hash = '#/fleet?zone=a'")
    see_in(person, ".forecast", "Without zone a.*shop lacks 1 of 1 task")
    person.script("location.hash = '#/fleet?zone=<u>x</u>'")
    see_in(person, ".forecast .fault", "no container instance in zone <u>x</u>")
    assert not has(person, "main u") and not person.faults, person.faults
