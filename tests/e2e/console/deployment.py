"""The first deployment, from a cluster that does not exist to HTTP 200, then its charts and a shell: deployment.py LINK AXE PORT

It prints the `berth join` command that the console shows, and expects the host to join. PORT is free for the load balancer."""

import json
import sys

from questions import Person

SCREEN = "[...document.querySelectorAll('.xterm-rows > div')].map(row => row.textContent.replaceAll('\\u00a0', ' ').trimEnd())"


def call(person, operation, request=None):
    options = {"method": "POST", "headers": {"x-berth-console": "1"}, "body": json.dumps(request or {})}
    return person.script(f"fetch('call/berth.{operation}', {json.dumps(options)}).then(response => response.json())")


def prepare(person):
    person.click("Clusters")
    person.click("Create cluster")
    person.fill("Name", "edge")
    person.press("Enter")
    person.see("Deploy the first service in edge")
    person.click("Add host")
    person.fill("Availability zone", "a")
    person.press("Enter")
    print(person.until("the command", "document.querySelector('.join code')?.textContent"), flush=True)
    person.see("1 of 1 host joined", patience=90)
    person.check("the join command")
    person.click("Close")
    person.see("✓ 1 host", patience=90)

    person.click("Register task definition")
    person.fill("Family", "web")
    person.fill("Image", "berth-shell:1")
    person.fill("Container port", "8080")
    person.click("Add variable")
    person.fill("Variable", "REVISION")
    person.fill("Value", "from-the-form")
    person.check("the form of a task definition")
    person.click("JSON")
    definition = json.loads(person.until("its JSON", "document.querySelector('dialog textarea[rows=\"20\"]')?.value"))
    definition["containerDefinitions"][0]["stopTimeout"] = 2
    person.fill("Task definition JSON", json.dumps(definition))
    person.click("Form")
    person.fill("Memory limit, MiB", "64")
    person.click("Register")
    person.see("✓ 1 family")
    person.check("the first steps")
    container = call(person, "ecs.v1.TaskDefinitions/DescribeTaskDefinition", {"taskDefinition": "web"})["taskDefinition"]["containerDefinitions"][0]
    assert (container["stopTimeout"], container["memory"]) == (2, 64), container


def deploy(person, port):
    """Returns the URL of the service."""
    person.click("Create service")
    person.fill("Listener port", port)
    person.fill("Tasks", "1")
    person.tick("Allow shells in its tasks (ECS Exec)")
    person.tick("Scale the number of tasks automatically")
    # Only CreateService rejects this, which is the last step.
    person.choose("Capacity", "Fargate")
    person.check("the form of a service")
    person.click("Create service")
    person.until("the error", "document.querySelector('[role=alert]')?.textContent")
    assert not call(person, "elb.v2.LoadBalancers/DescribeLoadBalancers").get("LoadBalancers")
    assert not call(person, "elb.v2.TargetGroups/DescribeTargetGroups").get("TargetGroups")

    # The connection fails before the service is created.
    person.choose("Capacity", "default")
    person.call("Network.enable")
    person.call("Network.setBlockedURLs", urls=["*/ExposeService"])
    person.click("Create service")
    person.see("Submit the form again")
    person.call("Network.setBlockedURLs", urls=[])
    person.click("Create service")
    person.see("1 of 1 running", patience=90)
    url = person.until("its URL", "document.querySelector('a.address')?.href")
    person.check("the service")
    return url


def chart(person):
    """Built-in metrics take a minute, so the values are those of a custom metric."""
    person.click("Metrics")
    person.see("1 to 4 tasks. Policies: cpu at 60.")
    person.until("six charts", "document.querySelectorAll('.chart canvas').length === 6")
    person.see("the latest of web:1")
    person.click("2w")
    person.check("charts")

    minute = person.script("Math.floor(Date.now() / 60000) * 60")
    data = [{"MetricName": "Queue", "Timestamp": minute - 60 * ago, "Value": value} for ago, value in ((3, 1250), (2, 17))]
    call(person, "cloudwatch.v1.Metrics/PutMetricData", {"Namespace": "shop", "MetricData": data})
    person.click("Alarms")
    person.click("Create alarm")
    person.fill("Name", "queue")
    person.fill("Namespace", "shop")
    person.choose("Metric", "Queue")
    person.click("Create")
    person.click("More about queue")
    person.see("Average 17")
    person.until("the plot", "(plot => (plot?.focus(), plot?.querySelector('canvas') && plot.ariaLabel.includes('Threshold at 80')))(document.querySelector('.plot'))")
    person.press("ArrowLeft")
    person.see("Average 1.25K")
    person.check("an alarm")


def shell(person):
    def expect(what, condition):
        person.until(what, f"(rows => {condition})({SCREEN})")

    assert not person.script("performance.getEntriesByType('resource').some(one => one.name.includes('xterm'))"), "it is loaded on demand"
    person.script("location.hash = '#/service/edge/web'")
    person.click(person.until("a task", "document.querySelector('[aria-label^=\"Shell in \"]')?.ariaLabel"))
    expect("a prompt", "rows.some(row => row.includes('#'))")
    person.type("clear; printf '\\033[38;2;255;200;0m%s\\033[0m\\n' $((6 * 7)); stty size\n")
    expect("the shell knows the size", "rows[1]?.startsWith(`${rows.length} `)")
    colour = "[...document.querySelectorAll('.xterm-rows span')].filter(one => one.textContent === '42').map(one => getComputedStyle(one).color)"
    assert person.script(colour) == ["rgb(255, 200, 0)"]
    assert person.script("getComputedStyle(document.querySelector('.xterm-rows span')).display") == "inline-block", "the styles of xterm.js apply"

    person.type("top -d 1\n")
    expect("top fills the screen", "rows[0].startsWith('Mem:') && rows.some(row => /^ +1 .*berth-app/.test(row))")
    person.type("q")
    expect("top has ended", "rows.findLast(Boolean)?.includes('#')")
    person.type("clear; echo before; vi /tmp/note\n")
    expect("vi fills the screen", "rows[1] === '~' && rows.at(-1).includes('/tmp/note')")
    person.type("ione\nthree")
    person.press("ArrowUp")
    person.type(" two")
    expect("the cursor moved up", "rows[0] === 'one two' && rows[1] === 'three'")
    person.press("Escape")
    expect("vi is in command mode", "rows.at(-1).startsWith('- ')")
    person.type(":wq\n")
    expect("the shell's screen is back", "rows[0] === 'before' && rows.findLast(Boolean).includes('#')")
    person.type("tr '\\n' + </tmp/note\n")
    expect("the file was written", "rows.some(row => row.includes('one two+three+'))")
    person.check("a shell")
    person.press("X", shift=True, control=True)
    assert person.script("document.activeElement.ariaLabel") == "Terminal"


def main():
    link, axe, port = sys.argv[1:]
    with Person(axe) as person:
        person.open(link)
        prepare(person)
        url = deploy(person, port)
        chart(person)
        shell(person)
        person.network.expose(url)
        status = "performance.getEntriesByType('navigation')[0]?.responseStatus"
        # A task runs before the proxy has found it healthy.
        person.retry("the URL responds", lambda: person.call("Page.navigate", url=url) and person.script(status) == 200)
        person.see("revision=from-the-form")
    print("all well", flush=True)


if __name__ == "__main__":
    main()
