"""The console's audit page in a browser: audit.py LINK AXE"""

import sys
from pathlib import Path

from browser import Browser
from questions import AXE

ROWS = "document.querySelectorAll('tr.row').length"

with Browser() as browser:
    browser.open(sys.argv[1])
    browser.see("Audit trail")
    browser.script("location.hash = '#/audit'")
    browser.until("the first page is shown", f"{ROWS} === 50")
    browser.see("ConsoleLogin")
    browser.tab_to("More about DeleteCluster")
    browser.press("Enter")
    browser.see("<img src=x onerror=")
    assert browser.script("!document.querySelector('main img') && document.title !== 'taken'")
    browser.script(Path(sys.argv[2]).read_text())
    assert browser.script(AXE) == [], browser.script(AXE)

    browser.tab_to("Older events")
    browser.press("Enter")
    browser.see("cluster/shop")

    browser.tab_to("Resource")
    browser.type("shop\n")
    browser.until("only the cluster's event is shown", f"{ROWS} === 1")
    browser.see("berth audit --resource=shop")
    assert not browser.faults, browser.faults
