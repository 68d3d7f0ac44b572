"""The console's image page in a browser: images.py LINK AXE"""

import sys

from questions import Person

with Person(sys.argv[2]) as person:
    person.open(sys.argv[1])
    person.see("Audit trail")
    person.go("Images")
    person.see("shop/app")
    person.go("More about default/web")
    person.see("default/web (rollback)")
    person.see(".dkr.ecr.")
    person.see(" KiB")
    person.check("images")
    person.go("default/web")
    person.until("the link opens the service", "location.hash === '#/service/default/web'")
