"""Follows a release of a project across the failures of controllers."""

from collections.abc import Iterator

import grpc

from berth.admin.v1.project_pb2 import DescribeReleaseRequest, Release
from berth.admin.v1.project_pb2_grpc import ProjectsStub


def watch_release(channel: grpc.Channel, release: Release) -> Iterator[Release]:
    """Yields the release, and again whenever it has changed, until it has ended. The last `status` is its result.

    The release continues if the caller stops watching.
    """
    yield release
    while release.status == "IN_PROGRESS":
        request = DescribeReleaseRequest(cluster=release.cluster, project=release.project, release=release.number, after_generation=release.generation)
        release = ProjectsStub(channel).DescribeRelease(request).release
        if release.generation != request.after_generation:
            yield release
