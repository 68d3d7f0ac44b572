"""The console's Capacity page in a browser: capacity.py LINK AXE"""

import sys

from questions import Person

with Person(sys.argv[2]) as person:
    person.open(sys.argv[1])
    person.see("Audit trail")
    person.go("Capacity")
    person.see("Waiting tasks")
    person.go("More about driver test")
    person.see("16.0 GiB")
    person.check("capacity")

    person.go("Resize pool")
    person.press("Tab")
    person.press("ArrowUp")
    person.see("berth capacity update pool --max 3")
    person.press("Enter")
    person.until("the dialog closes", "!document.querySelector('dialog')")
    person.go("pool")
    person.see("0 to 3")
    person.see("Why not smaller")
    person.check("a group")

    person.go("Capacity")
    person.see("Drivers")
    person.go("Create group")
    person.type("extra")
    person.press("Tab")
    person.press("ArrowUp")
    person.see("capacity create extra --max 4 --min 1 --driver test --default=false --fargate=false")
    person.check("the form for a group")
    person.press("Enter")
    person.see("1 of 1 in service", patience=60)
    assert person.script("location.hash") == "#/group/extra"
    assert not person.faults, person.faults
