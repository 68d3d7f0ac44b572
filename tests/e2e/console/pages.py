"""Traffic, backups and sleep on the start page, every page in four layouts, and a viewer's rights: pages.py LINK AXE

It runs commands as applications.py does."""

import itertools
import sys
import tempfile

from applications import SHOP, apply, get, has, run, see_in, submit
from deployment import call
from questions import Person

LAPTOP, PHONE = 1366, 390


def visit(person: Person, place: str) -> None:
    person.script(f"location.hash = {place!r}; new Promise(then => requestAnimationFrame(() => requestAnimationFrame(then)))")
    person.until(place, "!!document.querySelector('h1') && !document.querySelector('main').innerText.includes('Loading…')")


def layout(person: Person, width: int, scheme: str) -> None:
    person.call("Emulation.setDeviceMetricsOverride", width=width, height=800, deviceScaleFactor=1, mobile=False)
    person.call("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])


def figures(person: Person) -> None:
    see_in(person, "[aria-label='Service preview']", "https://preview.example.test .*○ sleeping", 180)
    assert "preview" not in person.script("document.querySelector('[aria-label=Problems]').innerText")
    see_in(person, SHOP, r"Backups \d+ \w+ ago, 1 volume", 180)
    # Requests before a proxy's first full minute are not counted, so they continue until some are.
    person.retry("requests are counted", lambda: get("http://127.0.0.1:8000") and has(person, f"{SHOP} .sparkline"), 180)
    see_in(person, SHOP, r"[1-9]\d* request")
    visit(person, "#/service/default/preview?tab=metrics")
    person.see("The next request wakes it.")
    person.see("Latency")
    visit(person, "#/service/default/shop-mailer")
    person.see("Down for")


def restore(person: Person) -> None:
    visit(person, "#/service/default/shop-db")
    person.click("shop_data")
    person.click(person.until("a backup", "document.querySelector('[aria-label^=\"Restore backup\"]')?.ariaLabel"))
    person.see("these services stop: shop-db")
    person.click("Restore")
    person.click("Close")
    person.see("The data is from", 180)


def secret(person: Person) -> None:
    call(person, "secretsmanager.v1.Secrets/CreateSecret", {"Name": "token", "SecretString": "old"})
    person.go("Secrets and parameters")
    submit(person, "Change secret token", **{"New value": "new"})
    assert call(person, "secretsmanager.v1.Secrets/GetSecretValue", {"SecretId": "token"})["SecretString"] == "new"
    submit(person, "Delete secret token")
    assert "token" not in run("berth", "secret", "list")


def every_page(person: Person) -> None:
    visit(person, "#/service/default/shop-web")
    places = person.script("[...document.querySelectorAll('nav a, .way a, main table a')].map(link => link.hash)")
    places += [f"#/project/default/service%2Fpreview?tab={tab}" for tab in ("", "history", "logs")]
    for place in dict.fromkeys([*places, "#/new-service", "#/new-stack", "#/definition/shop-web", "#/volume/default/shop_data", "#/releases/default/shop"]):
        visit(person, place)
        for width, scheme in itertools.product((PHONE, LAPTOP), ("dark", "light")):
            layout(person, width, scheme)
            person.until(f"{place} fits into {width} px", f"document.documentElement.scrollWidth <= {width}")
            person.check(f"{place}, {scheme}, {width} px")
    layout(person, PHONE, "light")
    visit(person, "#/service/default/shop-web?tab=deployments")
    person.click(person.until("a deployment", "document.querySelector('.turn')?.ariaLabel"))
    person.until("its revisions fit", f"document.querySelector('.revisions')?.getBoundingClientRect().right <= {PHONE}")
    is_shown = "document.querySelector('#pages').checkVisibility()"
    assert not person.script(is_shown)
    person.go("Menu")
    person.go("Volumes")
    person.until("the menu closes", f"location.hash === '#/volumes' && !{is_shown}")


def viewer(person: Person) -> None:
    made = call(person, "admin.v1.Admin/CreateAccessKey", {"role": "viewer", "cluster": "default", "description": "Ada"})
    person.click("Log out")
    person.fill("Access key id", made["accessKey"]["accessKeyId"])
    person.fill("Secret access key", made["secretAccessKey"])
    person.press("Enter")
    see_in(person, ".who", "^Ada")
    visit(person, "#/")
    see_in(person, SHOP, ":8000")
    for tab in ("environment", "domains"):
        visit(person, f"#/service/default/preview?tab={tab}")
        person.until("a viewer cannot edit", "!document.querySelector('main button:enabled:not(.plain)')")
    person.see("Private CA")
    visit(person, "#/volume/default/shop_data")
    person.until("a viewer cannot restore", "document.querySelector('[aria-label^=\"Restore backup\"]')?.disabled")
    visit(person, "#/service/default/shop-web")
    person.until("a viewer is offered no shell", "!!document.querySelector('main td [title*=ExecuteCommand]')")
    visit(person, "#/")
    see_in(person, "[aria-label=Hosts]", r"\d+ %")


def main() -> None:
    with Person(sys.argv[2]) as person, tempfile.TemporaryDirectory() as store:
        person.open(sys.argv[1])
        person.see("Overview")
        apply()
        run("berth", "up", "preview", "--image", "berth-app:1", "--port", "8080", "--idle", "1m", "--domain", "preview.example.test")
        run("berth", "backup", "enable", store)
        run("berth", "backup", "run")
        figures(person)
        restore(person)
        secret(person)
        every_page(person)
        viewer(person)


if __name__ == "__main__":
    main()
