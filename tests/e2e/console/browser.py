"""A browser without a window, driven over two pipes as its developers' tools do it."""

import base64
import json
import os
import signal
import subprocess
import tempfile
import time

from isolation import Network

KEYS = {
    "Tab": 9, "Enter": 13, "Escape": 27, "Space": 32, "ArrowDown": 40, "ArrowUp": 38, "ArrowLeft": 37, "Backspace": 8,
}
FLAGS = [
    "--headless=new", "--disable-gpu", "--disable-dev-shm-usage", "--disable-quic", "--no-first-run", "--hide-scrollbars",
    "--disable-background-networking", "--disable-component-update", "--disable-extensions", "--disable-sync",
    "--remote-debugging-pipe",
]


class Browser:
    """One page. What it asks of scripts that break, and of what never comes true, ends the test."""

    def __init__(self, width=1280, height=800, isolated=True):
        self.network = Network(isolated)
        self.profile = tempfile.TemporaryDirectory(ignore_cleanup_errors=True)
        to_browser, self.requests = os.pipe()
        self.answers, from_browser = os.pipe()

        def pipes():
            # Where the browser expects them; copied first, as one may be where the other goes.
            ends = os.dup(to_browser), os.dup(from_browser)
            for end, number in zip(ends, (3, 4)):
                os.dup2(end, number)

        # Its sandbox is nothing that root can have.
        sandbox = ["--no-sandbox"] if os.geteuid() == 0 else []
        command = ["chromium", *FLAGS, *sandbox, f"--user-data-dir={self.profile.name}", f"--window-size={width},{height}", "about:blank"]
        self.process = self.network.run(subprocess.Popen, command, preexec_fn=pipes, close_fds=False, start_new_session=True,
                                        stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        os.close(to_browser)
        os.close(from_browser)
        self.number, self.rest, self.session, self.faults = 0, b"", None, []
        target = self.call("Target.createTarget", url="about:blank")["targetId"]
        self.session = self.call("Target.attachToTarget", targetId=target, flatten=True)["sessionId"]
        for domain in ("Page", "Runtime", "Log"):
            self.call(f"{domain}.enable")

    def __enter__(self):
        return self

    def __exit__(self, *_):
        os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()
        self.profile.cleanup()

    def call(self, method, **parameters):
        self.number += 1
        message = {"id": self.number, "method": method, "params": parameters}
        if self.session:
            message["sessionId"] = self.session
        os.write(self.requests, json.dumps(message).encode() + b"\0")
        while True:
            answer = self.next()
            if answer.get("id") == self.number:
                if "error" in answer:
                    raise AssertionError(f"{method}: {answer['error']}")
                return answer["result"]

    def next(self):
        while b"\0" not in self.rest:
            more = os.read(self.answers, 1 << 20)
            if not more:
                raise AssertionError("the browser ended")
            self.rest += more
        message, self.rest = self.rest.split(b"\0", 1)
        message = json.loads(message)
        self.note(message)
        return message

    def note(self, message):
        """Keeps what a page complains of: scripts that break, and what its policy forbids."""
        parameters = message.get("params", {})
        if message.get("method") == "Runtime.exceptionThrown":
            details = parameters["exceptionDetails"]
            self.faults.append(details.get("exception", {}).get("description") or details["text"])
        if message.get("method") == "Log.entryAdded" and parameters["entry"]["source"] in ("security", "javascript"):
            self.faults.append(parameters["entry"]["text"])
        if message.get("method") == "Runtime.consoleAPICalled" and parameters["type"] == "error":
            self.faults.append(" ".join(str(one.get("description") or one.get("value")) for one in parameters["args"]))

    def open(self, url):
        self.network.expose(url)
        answer = self.call("Page.navigate", url=url)
        assert "errorText" not in answer, answer

    def script(self, source):
        answer = self.call("Runtime.evaluate", expression=source, awaitPromise=True, returnByValue=True, userGesture=True)
        if "exceptionDetails" in answer:
            details = answer["exceptionDetails"]
            raise AssertionError(f"{source}: {details.get('exception', {}).get('description', details['text'])}")
        return answer["result"].get("value")

    def until(self, what, source, patience=60):
        """Waits until a script gives something that is true, and returns it."""
        end = time.monotonic() + patience
        while True:
            found = self.script(source)
            if found:
                return found
            if time.monotonic() > end:
                text = self.script("document.body.innerText")
                how = self.script("[location.href, document.readyState, ...performance.getEntriesByType('resource')"
                                  ".map(one => `${one.name.split('/').at(-1)}:${one.responseStatus}`)].join(' ')")
                raise AssertionError(f"{what}: not after {patience} s at {how}; the page says:\n{text[:3000]}\n{self.faults}")
            time.sleep(0.05)

    def retry(self, what, attempt, patience=60):
        """Repeats a function until it returns something that is true."""
        end = time.monotonic() + patience
        while not attempt():
            assert time.monotonic() < end, f"{what}: not after {patience} s"
            time.sleep(0.25)

    def see(self, text, patience=60):
        self.until(f"“{text}” is seen", f"document.body?.innerText.includes({json.dumps(text)})", patience)

    def press(self, key, shift=False, control=False):
        code = KEYS.get(key, 0)
        text = {"Enter": "\r", "Space": " "}.get(key, key if len(key) == 1 and not control else "")
        for kind in ("keyDown", "keyUp"):
            typed = {"text": text} if text and kind == "keyDown" else {}
            self.call("Input.dispatchKeyEvent", type=kind, key=" " if key == "Space" else key, windowsVirtualKeyCode=code,
                      code=f"Key{key.upper()}" if len(key) == 1 and key.isalpha() else key,
                      modifiers=8 * shift + 2 * control, **typed)

    def type(self, text):
        for char in text:
            self.press("Enter" if char == "\n" else char)

    def tab_to(self, label, most=150):
        """Moves the focus by keyboard to what is called so."""
        name = "(document.activeElement.getAttribute('aria-label') || document.activeElement.textContent || '').trim()"
        for _ in range(most):
            self.press("Tab")
            if self.script(name) == label:
                return
        raise AssertionError(f"no way by keyboard to “{label}”")

    def picture(self, path, whole=False):
        shown = self.call("Page.captureScreenshot", format="png", captureBeyondViewport=whole)
        with open(path, "wb") as file:
            file.write(base64.b64decode(shown["data"]))
