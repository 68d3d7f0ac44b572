"""Garbage collection with a grace period of two seconds, while images are pushed and deleted."""

import concurrent.futures
import os
import pathlib
import time

from berth import client, until
from oci import Image, Index, Registry, digest, keep

GRACE = 2
ecr = client("ecr")
registry = Registry.of(ecr)


def is_on_disk(blob):
    name = digest(blob).split(":")[1]
    return any(name in file for _, _, files in os.walk(pathlib.Path(os.environ["DATA_DIR"])) for file in files)


def push_in_time(name, image, tag):
    """Pushes an image. A push that is slower than the grace period has no guarantee, and is repeated."""
    for _ in range(30):
        began = time.monotonic()
        try:
            registry.push(name, image, tag)
        except AssertionError:
            if time.monotonic() - began < GRACE / 2:
                raise
        if time.monotonic() - began < GRACE / 2:
            return
    raise AssertionError("the machine is too slow for the grace period")


def delete(name, image):
    registry("DELETE", f"/v2/{name}/manifests/{image.digest}").expect(202)


def tags_and_indexes_keep_their_blobs():
    ecr.create_repository(repositoryName="multi")
    first, second = Index("first"), Index("second")
    push_in_time("multi", first, "latest")
    push_in_time("multi", second, "latest")
    registry.put_manifest("multi", second, "stable").expect(201)
    ecr.put_lifecycle_policy(repositoryName="multi", lifecyclePolicyText=keep(1))
    garbage = [first.manifest] + [blob for child in first.children for blob in (child.manifest, *child.blobs)]
    until("the expired index is collected", lambda: not any(map(is_on_disk, garbage)), 120)
    registry.pull("multi", second)
    registry.pull("multi", second, "stable")


def a_collected_image_can_be_pushed_again():
    ecr.create_repository(repositoryName="again")
    image = Image(b"again")
    push_in_time("again", image, "v1")
    assert is_on_disk(image.blobs[1])
    delete("again", image)
    until("its layer is collected", lambda: not is_on_disk(image.blobs[1]), 120)
    push_in_time("again", image, "v1")
    registry.pull("again", image, "v1")


def a_push_races_the_collector(number):
    """Each racer pushes its image again at another moment of the collection."""
    name, image = f"race{number}", Image(f"racer {number}".encode())
    ecr.create_repository(repositoryName=name)
    for _ in range(2):
        push_in_time(name, image, "v1")
        delete(name, image)
        time.sleep(GRACE * (0.6 + number / 3))
    push_in_time(name, image, "v1")
    registry.pull(name, image, "v1")
    return name, image


with concurrent.futures.ThreadPoolExecutor(8) as pool:
    claims = [pool.submit(tags_and_indexes_keep_their_blobs), pool.submit(a_collected_image_can_be_pushed_again)]
    raced = list(pool.map(a_push_races_the_collector, range(6)))
    for claim in claims:
        claim.result()
registry.push_blob("again", b"never used")
until("another collection has run", lambda: not is_on_disk(b"never used"), 120)
for repository, pushed in raced:
    registry.pull(repository, pushed, "v1")
