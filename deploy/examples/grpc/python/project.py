"""Deploys a manifest or rolls a project back, watches the release, and prints the history. See docs/reference/api.md."""

import sys
from pathlib import Path

import berth
from berth.admin.v1.project_pb2 import DeployProjectRequest, ListReleasesRequest, RollBackProjectRequest
from berth.admin.v1.project_pb2_grpc import ProjectsStub


def main(verb: str, argument: str) -> int:
    with berth.connect() as channel:
        projects = ProjectsStub(channel)
        if verb == "deploy":
            started = projects.DeployProject(DeployProjectRequest(manifest=Path(argument).read_text()))
        else:
            started = projects.RollBackProject(RollBackProjectRequest(project=argument))

        for release in berth.watch_release(channel, started.release):
            print(f"release {release.number}: {release.status} {release.reason}", flush=True)
        for kept in projects.ListReleases(ListReleasesRequest(project=release.project)).releases:
            print(kept.number, kept.status, kept.created_by, "; ".join(kept.differences))
        return 0 if release.status == "SUCCEEDED" else 1


if __name__ == "__main__":
    if len(sys.argv) != 3 or sys.argv[1] not in ("deploy", "rollback"):
        sys.exit("usage: project.py deploy FILE | rollback PROJECT")
    sys.exit(main(*sys.argv[1:]))
