"""A stack from its template to its deletion, and a schedule that runs the stack's task definition: stacks.py LINK AXE"""

import sys

from questions import Person

TEMPLATE = """\
Description: Nightly <b>report</b>
Parameters:
  Image: {Type: String}
  Memory: {Type: String, Default: "32", AllowedValues: ["32", "64"]}
Resources:
  Report:
    Type: AWS::ECS::TaskDefinition
    Properties:
      Family: report
      ContainerDefinitions: [{Name: app, Image: !Ref Image, Memory: !Ref Memory}]
Outputs:
  Definition: {Value: !Ref Report}
"""
UNSUPPORTED = TEMPLATE.replace("Resources:\n", "Resources:\n  Database: {Type: AWS::RDS::DBInstance}\n")
# A link must work from the moment that it is shown.
CLICK_STACKS_AT_ONCE = """
new MutationObserver((_, observer) => {
  const link = document.querySelector('a[href="#/stacks"]');
  if (!link) return;
  observer.disconnect();
  link.click();
}).observe(document, { childList: true, subtree: true });
"""


def state(person, text):
    person.until(f"the state is “{text}”", f"document.querySelector('.head .status')?.textContent.includes({text!r})", 60)


def create_stack(person):
    person.click("Create stack")
    person.fill("Stack name", "reports")
    person.fill("Template, JSON or YAML", UNSUPPORTED)
    person.fill("Image", "berth-app:1")
    person.check("the form of a stack")
    person.click("Review changes")
    person.until("the change set names the resource", "document.querySelector('.fault')?.textContent.includes('Database')")
    person.click("Discard and edit")
    person.fill("Template, JSON or YAML", TEMPLATE)
    person.click("Review changes")
    person.see("1 resource changes")
    person.check("a change set")
    person.click("Execute")
    state(person, "create complete")
    person.see("Nightly <b>report</b>")
    person.check("a stack")
    for tab, text in (("Resources", "ECS::TaskDefinition"), ("Parameters", "berth-app:1"), ("Template", "!Ref Memory"), ("Outputs", "/report:1")):
        person.click(tab)
        person.see(text)


def update_stack(person):
    person.click("Update")
    person.choose("Memory", "64")
    person.click("Review changes")
    person.see("replaced")
    person.click("Execute")
    state(person, "update complete")
    person.click("Parameters")
    person.until("the image is unchanged", "/Image\\s+berth-app:1\\s+Memory\\s+64/.test(document.querySelector('main').innerText)")


def schedule(person):
    person.click("Schedules")
    person.click("Create schedule")
    person.fill("Name", "nightly")
    person.fill("Expression", "cron(0 3 1 1 ? 2190)")
    person.fill("Time zone", "Europe/Berlin")
    person.choose("Task definition", "report")
    person.check("the form of a schedule")
    person.click("Create")
    person.see("It has not run yet")
    person.click("Run now: nightly")
    person.click("Run now")
    person.until("the run has a task", "!!document.querySelector('[aria-label=History] a[href^=\"#/task/\"]')", 60)
    person.check("a schedule")
    person.click("Disable nightly")
    person.click("Disable")
    state(person, "disabled")
    person.click("Schedules")
    person.see("Europe/Berlin")
    person.check("schedules")


with Person(sys.argv[2]) as user:
    user.call("Page.addScriptToEvaluateOnNewDocument", source=CLICK_STACKS_AT_ONCE)
    user.open(sys.argv[1])
    create_stack(user)
    update_stack(user)
    schedule(user)
    user.click("Stacks")
    user.click("reports")
    user.click("Delete reports")
    user.click("Delete")
    state(user, "delete complete")
    assert not user.faults, user.faults
