"""The ten questions that people ask of a cluster, asked by keyboard alone in a browser:

    questions.py LINK AXE CONTROLLER…

LINK logs in at the address that this listens at. What comes there goes to the first CONTROLLER that answers, as a load
balancer would do it. Every page that is open at the end of a question is looked at by axe."""

import http.client
import json
import socket
import sys
import threading
import time
from pathlib import Path

from browser import Browser

AXE = "axe.run(document, {runOnly: ['wcag2a', 'wcag2aa', 'wcag21a', 'wcag21aa', 'wcag22aa']}).then(found => found.violations.map(" \
      "one => `${one.id}: ${one.help}: ${one.nodes.map(node => node.html.slice(0, 200)).join(' | ')}`))"


def forward(port, controllers):
    """Listens where the page's address is. A part of the page does not come at first."""
    listener = socket.create_server(("127.0.0.1", port))
    seen = []

    def is_lost(request):
        if b"/table.js " not in request:
            return False
        seen.append(time.monotonic())
        # A browser tries once more by itself.
        return seen[-1] - seen[0] < 1

    def copy(source, target):
        try:
            while data := source.recv(1 << 16):
                if is_lost(data):
                    break
                target.sendall(data)
        except OSError:
            pass
        for end in (source, target):
            try:
                end.shutdown(socket.SHUT_RDWR)
            except OSError:
                pass

    def connect(client):
        for host, port in controllers:
            try:
                server = socket.create_connection((host, port))
            except OSError:
                continue
            threading.Thread(target=copy, args=(client, server), daemon=True).start()
            copy(server, client)
            return
        client.close()

    def accept():
        while True:
            threading.Thread(target=connect, args=(listener.accept()[0],), daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()


class Person(Browser):
    """Somebody who has no mouse."""

    def __init__(self, axe, **size):
        super().__init__(**size)
        self.axe = Path(axe).read_text()

    def go(self, label):
        self.tab_to(label)
        self.press("Enter")

    def control(self, label):
        """The script for the field with this label, in the open dialog if there is one."""
        return (f"[...(document.querySelector('dialog') ?? document).querySelectorAll('label')]"
                f".findLast(one => (one.querySelector('span') ?? one).textContent.trim() === {json.dumps(label)})?.control")

    def fill(self, label, text):
        self.until(f"the field “{label}”", f"(field => (field?.focus(), field?.select(), !!field))({self.control(label)})")
        self.press("Backspace")
        self.call("Input.insertText", text=text)

    def choose(self, label, text):
        option = f"[...field?.options ?? []].find(one => one.text.includes({json.dumps(text)}))"
        pick = "(option.selected = true, field.dispatchEvent(new Event('change')))"
        self.until(f"“{text}” in “{label}”", f"(field => (option => option && {pick})({option}))({self.control(label)})")

    def tick(self, label):
        self.until(f"the box “{label}”", f"(field => (field?.focus(), !!field))({self.control(label)})")
        self.press("Space")

    def click(self, label):
        """Presses a button or a link, once it is there and enabled."""
        found = ("[...(document.querySelector('dialog') ?? document).querySelectorAll('a, button:enabled')]"
                 f".findLast(one => (one.ariaLabel ?? one.textContent.trim()) === {json.dumps(label)})")
        self.until(f"the button “{label}”", f"(button => (button?.focus(), button?.click(), !!button))({found})")

    def start(self):
        """To the first page, from wherever this is."""
        self.go("Berth")
        self.see("problems need attention")

    def check(self, page):
        # Otherwise the result depends on what has scrolled under the header.
        self.script("scrollTo(0, 0)")
        self.script(self.axe + "; 0")
        violations = self.script(AXE)
        assert not violations, f"{page}: {violations}"
        assert not self.faults, f"{page}: {self.faults}"


def ask(person):
    """Each begins at the first page and takes at most two steps."""
    # 1: Is anything wrong now?
    person.see("is down: 0 of 1 running")
    person.check("start")
    # 2: Why did it stop? Its exit code and its last words are in the row.
    failed = person.until("a failed task", "document.querySelector('[aria-label^=\"Tasks that failed\"] .turn')?.ariaLabel")
    person.go(failed)
    person.see("exited with 3")
    person.see("cannot open <app.conf>")
    # 4: Why is it pending?
    person.go("More about huge")
    person.see("cpu 64000 needed")
    person.check("start, with more about two things")
    # 3: What do all tasks of a service say?
    person.go("Logs of web")
    person.see("<script>document.title='taken'</script>")
    person.see("following")
    assert person.script("document.title") != "taken", "a line of a log was run"
    person.tab_to("Find in the log")
    # Only tasks that have stopped said this.
    person.type('the first "version"')
    person.see("2 matching lines")
    person.tab_to("Search stored logs")
    person.press("Enter")
    person.see('2 stored lines contain “the first "version"”')
    person.check("logs")
    # 7: More copies.
    person.start()
    person.go("Scale web")
    person.press("ArrowUp")
    person.check("a dialog")
    person.press("Enter")
    person.see("3 of 3")
    # 5: How far is the deployment? 8: What is used, and what is reserved?
    person.go("web")
    version = "document.body.innerText.match(/3 of 3 running, (web:\\d+)/)?.[1]"
    bad = person.until("all run", version)
    person.see("reserved")
    person.check("a service")
    # 6: Back to the last good version.
    person.go("Roll back web")
    person.press("Enter")
    person.see("new tasks ready")
    person.see("scale up")
    person.until("the version before runs", f"({version} ?? '{bad}') !== '{bad}' && !document.querySelector('.progress')", 90)
    # 10: A shell.
    person.until("the new tasks", "document.querySelectorAll('[aria-label^=\"Shell in \"]').length === 3")
    person.go(person.script("document.querySelector('[aria-label^=\"Shell in \"]').ariaLabel"))
    person.until("a prompt", "document.querySelector('.xterm-rows')?.textContent.includes('#')")
    person.type("echo $((6 * 7)) answers\n")
    person.see("42 answers")
    person.check("a terminal")
    person.press("X", shift=True, control=True)
    # 9: Which host is full, and what runs there?
    person.start()
    person.go("Instances")
    person.see("Bars show reservations")
    host = person.until("an instance", "document.querySelector('.turn')?.ariaLabel")
    person.go(host)
    person.until("its tasks", "document.querySelector('[aria-label=\"Tasks on this instance\"]')?.textContent.includes('web')")
    person.check("instances")


def keep_out(person, address):
    """A login is for pages of this console, and as good as its key."""

    def post(path, body, **headers):
        connection = http.client.HTTPConnection(address)
        connection.request("POST", f"/console/{path}", json.dumps(body), headers)
        answer = connection.getresponse()
        return answer.status, (answer.getheader("set-cookie") or "").split(";")[0], answer.read()

    def call(operation, body):
        return person.script(f"fetch('call/berth.admin.v1.Admin/{operation}', {{method: 'POST', headers: {{'x-berth-console': '1'}}, "
                             f"body: {json.dumps(json.dumps(body))}}}).then(answer => answer.json())")

    mark = {"x-berth-console": "1"}
    made = call("CreateAccessKey", {"description": "for a while"})
    key = {"accessKeyId": made["accessKey"]["accessKeyId"], "secretAccessKey": made["secretAccessKey"]}
    assert post("login", {**key, "secretAccessKey": "guessed"}, **mark)[0] == 401
    status, cookie, _ = post("login", key, **mark)
    assert status == 200 and cookie
    ask = ("call/berth.ecs.v1.Clusters/ListClusters", {})
    assert post(*ask, **mark)[0] == 401, "nobody is logged in"
    assert post(*ask, Cookie=cookie)[0] == 403, "a form of another site can send this"
    assert post(*ask, Cookie=cookie, Origin="http://127.0.0.1:1", **mark)[0] == 403, "another site"
    status, _, answer = post(*ask, Cookie=cookie, Origin=f"http://{address}", **mark)
    assert status == 200 and b"cluster/default" in answer, answer
    call("DeleteAccessKey", {"accessKeyId": key["accessKeyId"]})
    assert post(*ask, Cookie=cookie, **mark)[0] == 401, "the key is gone"


def main():
    link, axe, *controllers = sys.argv[1:]
    controllers = [(host, int(port)) for host, port in (one.split(":") for one in controllers)]
    forward(int(link.split("/")[2].split(":")[1]), controllers)
    with Person(axe) as person:
        person.open(link)
        person.see("failed to load. Reloading")
        person.see("problems need attention")
        assert "login" not in person.script("location.href"), "the link is left in the address"
        ask(person)
        keep_out(person, link.split("/")[2])
        # The page stays open while its controller goes.
        print("kill", flush=True)
        sys.stdin.readline()
        person.until("the page says that it is not live", "!!document.querySelector('.life.bad')")
        person.until("another controller serves it", "!!document.querySelector('.life.good')")
        person.start()
        person.see("unreachable")
        assert person.script("document.cookie") == "", "a script can read the cookie"
    print("all well", flush=True)


if __name__ == "__main__":
    main()
