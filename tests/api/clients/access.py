"""What the tests of authorisation share: policies, users, sessions, `berth` and the console."""

import http.cookiejar
import json
import os
import subprocess
import urllib.error
import urllib.request

import botocore.exceptions
from berth import client

ACCOUNT = "000000000000"
TASKS = {"Service": "ecs-tasks.amazonaws.com"}
ROOT = {"AWS": f"arn:aws:iam::{ACCOUNT}:root"}
iam = client("iam")


def arn(service, resource):
    return f"arn:aws:{service}:{'' if service == 'iam' else 'us-east-1'}:{ACCOUNT}:{resource}"


def allow(action, resource="*", effect="Allow", **condition):
    return {"Effect": effect, "Action": action, "Resource": resource} | ({"Condition": condition} if condition else {})


def document(*statements):
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


def role(name, principal, *statements, actions="sts:AssumeRole", **condition):
    trust = {"Effect": "Allow", "Principal": principal, "Action": actions} | ({"Condition": condition} if condition else {})
    made = iam.create_role(RoleName=name, AssumeRolePolicyDocument=document(trust))["Role"]["Arn"]
    if statements:
        iam.put_role_policy(RoleName=name, PolicyName="own", PolicyDocument=document(*statements))
    return made


def user(name, *statements):
    iam.create_user(UserName=name)
    if statements:
        iam.put_user_policy(UserName=name, PolicyName="own", PolicyDocument=document(*statements))
    return Caller(iam.create_access_key(UserName=name)["AccessKey"])


class Caller:
    """The holder of an access key, or of temporary credentials."""

    def __init__(self, keys):
        self.id, self.secret = keys["AccessKeyId"], keys["SecretAccessKey"]
        self.token = keys.get("SessionToken") or keys.get("Token")
        self.clients = {}

    def __call__(self, service, endpoint=None):
        if (service, endpoint) not in self.clients:
            self.clients[service, endpoint] = client(
                service, endpoint_url=endpoint, aws_access_key_id=self.id, aws_secret_access_key=self.secret, aws_session_token=self.token
            )
        return self.clients[service, endpoint]

    def assume(self, role_arn, **more):
        return Caller(self("sts").assume_role(RoleArn=role_arn, RoleSessionName="test", **more)["Credentials"])

    def environment(self):
        keys = {"ACCESS_KEY_ID": self.id, "SECRET_ACCESS_KEY": self.secret, "SESSION_TOKEN": self.token}
        return os.environ | {f"{tool}_{name}": value for tool in ("AWS", "BERTH") for name, value in keys.items() if value}

    def start(self, *arguments):
        pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        return subprocess.Popen([os.environ["BERTH"], *arguments], env=self.environment(), text=True, **pipes)

    def berth(self, *arguments):
        process = self.start(*arguments)
        out, error = process.communicate(timeout=120)
        assert process.returncode == 0, (arguments, out, error)
        return out

    def berth_fails(self, text, *arguments):
        process = self.start(*arguments)
        out, error = process.communicate(timeout=120)
        assert process.returncode != 0 and text in error, (arguments, out, error)
        return out


admin = Caller({"AccessKeyId": os.environ["AWS_ACCESS_KEY_ID"], "SecretAccessKey": os.environ["AWS_SECRET_ACCESS_KEY"]})


def denied(text, call, **parameters):
    """That a call is denied, with a message that contains this text."""
    try:
        response = call(**parameters)
    except botocore.exceptions.ClientError as error:
        told = error.response["Error"]
        assert told["Code"] in ("AccessDenied", "AccessDeniedException") and text in told["Message"], told
        return
    raise AssertionError(f"not denied: {response}")


class Console:
    """A browser that is logged in."""

    def __init__(self, caller):
        cookies = urllib.request.HTTPCookieProcessor(http.cookiejar.CookieJar())
        self.opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), cookies)
        self.url = os.environ["AWS_ENDPOINT_URL"] + "/console/"
        self.who = self.post("login", {"accessKeyId": caller.id, "secretAccessKey": caller.secret})

    def post(self, path, body):
        request = urllib.request.Request(self.url + path, json.dumps(body).encode(), {"x-berth-console": "1"})
        try:
            return json.load(self.opener.open(request, timeout=60))
        except urllib.error.HTTPError as error:
            return json.load(error)

    def live(self):
        """The documents of the change feed, which is open when this returns."""
        lines = self.opener.open(self.url + "live", timeout=60)
        documents = (json.loads(line[6:]) for line in lines if line.startswith(b"data: "))
        next(documents)
        return documents
