"""The ECR API with boto3, the errors of the OCI API, and who may use either."""

import base64
import json
import socket
import urllib.request

from access import ROOT, admin, allow, arn, denied, document, iam, role, user
from berth import client, mismatches, refused, until
from oci import HOST, IMAGE, Image, Index, Registry, digest, keep

ecr = client("ecr")


def check_shape(operation_model, response_dict, **_):
    if response_dict["status_code"] == 200:
        wrong = list(mismatches(operation_model.output_shape, json.loads(response_dict["body"]), ""))
        assert not wrong, (operation_model.name, wrong)


ecr.meta.events.register("before-parse.ecr.*", check_shape)
registry = Registry.of(ecr)
WEB = {"repositoryName": "team/web"}


def repositories():
    made = ecr.create_repository(
        **WEB,
        imageTagMutability="MUTABLE",
        encryptionConfiguration={"encryptionType": "AES256"},
        imageScanningConfiguration={"scanOnPush": True},
        tags=[{"Key": "team", "Value": "shop"}],
    )["repository"]
    assert made["repositoryUri"] == f"{HOST}/team/web", made
    assert ecr.describe_repositories(repositoryNames=["team/web"])["repositories"] == [made]
    refused("RepositoryAlreadyExistsException", ecr.create_repository, **WEB)
    refused("InvalidParameterException", ecr.create_repository, repositoryName="Upper")
    refused("InvalidParameterException", ecr.create_repository, repositoryName="kms", encryptionConfiguration={"encryptionType": "KMS"})
    refused("RepositoryNotFoundException", ecr.describe_repositories, repositoryNames=["none"])
    for name in ("other", "secret"):
        ecr.create_repository(repositoryName=name)
    pages = ecr.get_paginator("describe_repositories").paginate(PaginationConfig={"PageSize": 2})
    assert [[one["repositoryName"] for one in page["repositories"]] for page in pages] == [["other", "secret"], ["team/web"]]
    assert json.loads(registry("GET", "/v2/_catalog?last=other").body) == {"repositories": ["secret", "team/web"]}
    ecr.tag_resource(resourceArn=made["repositoryArn"], tags=[{"Key": "empty", "Value": ""}])
    ecr.untag_resource(resourceArn=made["repositoryArn"], tagKeys=["team"])
    assert ecr.list_tags_for_resource(resourceArn=made["repositoryArn"])["tags"] == [{"Key": "empty", "Value": ""}]


def push_with_the_sdk():
    image = Image(b"layer " * 1000)
    refused("LayersNotFoundException", ecr.put_image, **WEB, imageManifest=image.manifest.decode())
    for blob in image.blobs:
        upload = WEB | {"uploadId": ecr.initiate_layer_upload(**WEB)["uploadId"]}
        ecr.upload_layer_part(**upload, partFirstByte=0, partLastByte=9, layerPartBlob=blob[:10])
        refused("InvalidLayerPartException", ecr.upload_layer_part, **upload, partFirstByte=0, partLastByte=9, layerPartBlob=blob[:10])
        last = ecr.upload_layer_part(**upload, partFirstByte=10, partLastByte=len(blob) - 1, layerPartBlob=blob[10:])
        assert last["lastByteReceived"] == len(blob) - 1
        ecr.complete_layer_upload(**upload, layerDigests=[digest(blob)])
    put = WEB | {"imageManifest": image.manifest.decode(), "imageTag": "sdk"}
    assert ecr.put_image(**put)["image"]["imageId"] == {"imageDigest": image.digest, "imageTag": "sdk"}
    refused("ImageAlreadyExistsException", ecr.put_image, **put)
    registry.pull("team/web", image, "sdk")
    found = ecr.batch_get_image(**WEB, imageIds=[{"imageTag": "sdk"}, {"imageTag": "none"}])
    assert [one["imageManifest"] for one in found["images"]] == [image.manifest.decode()]
    assert [one["failureCode"] for one in found["failures"]] == ["ImageNotFound"]
    url = ecr.get_download_url_for_layer(**WEB, layerDigest=digest(image.blobs[1]))["downloadUrl"]
    assert urllib.request.urlopen(url, timeout=60).read() == image.blobs[1]
    other_layer = url.replace(digest(image.blobs[1]), digest(image.blobs[0]))
    registry("GET", other_layer.removeprefix(f"http://{HOST}")).expect(403, "DENIED")


def scanning_is_never_faked():
    image = WEB | {"imageId": {"imageTag": "sdk"}}
    [detail] = ecr.describe_images(**WEB, imageIds=[image["imageId"]])["imageDetails"]
    assert detail["imageScanStatus"]["status"] == "UNSUPPORTED_IMAGE", detail
    assert "No scanner" in refused("UnsupportedImageTypeException", ecr.start_image_scan, **image)["Error"]["Message"]
    assert "No scanner" in refused("ScanNotFoundException", ecr.describe_image_scan_findings, **image)["Error"]["Message"]


def tags_and_deletion():
    index = Index("v1")
    for tag in ("v1", "latest"):
        registry.push("team/web", index, tag)
    filters = [{"filterType": "WILDCARD", "filter": "lat*"}]
    ecr.put_image_tag_mutability(**WEB, imageTagMutability="IMMUTABLE_WITH_EXCLUSION", imageTagMutabilityExclusionFilters=filters)
    registry.put_manifest("team/web", index, "v1").expect(201)
    registry.put_manifest("team/web", index.children[0], "v1").expect(400, "TAG_INVALID")
    registry.put_manifest("team/web", index.children[0], "latest").expect(201)
    page = registry("GET", "/v2/team/web/tags/list?n=2")
    assert json.loads(page.body)["tags"] == ["latest", "sdk"] and "last=sdk" in page.headers["link"]
    untagged = ecr.list_images(**WEB, filter={"tagStatus": "UNTAGGED"})["imageIds"]
    assert untagged == [{"imageDigest": index.children[1].digest}]
    [failure] = ecr.batch_delete_image(**WEB, imageIds=untagged)["failures"]
    assert failure["failureCode"] == "ImageReferencedByManifestList"
    registry("DELETE", f"/v2/team/web/blobs/{digest(index.children[1].blobs[1])}").expect(405, "UNSUPPORTED")
    assert not ecr.batch_delete_image(**WEB, imageIds=[*untagged, {"imageTag": "v1"}])["failures"]
    refused("ImageNotFoundException", ecr.describe_images, **WEB, imageIds=[{"imageDigest": index.digest}])
    refused("RepositoryNotEmptyException", ecr.delete_repository, **WEB)


def lifecycle_policies():
    refused("LifecyclePolicyNotFoundException", ecr.get_lifecycle_policy, **WEB)
    refused("InvalidParameterException", ecr.put_lifecycle_policy, **WEB, lifecyclePolicyText=keep(0))
    ecr.start_lifecycle_policy_preview(**WEB, lifecyclePolicyText=keep(1))
    ecr.get_waiter("lifecycle_policy_preview_complete").wait(**WEB)
    assert [one["imageTags"] for one in ecr.get_lifecycle_policy_preview(**WEB)["previewResults"]] == [["sdk"]]
    ecr.put_lifecycle_policy(**WEB, lifecyclePolicyText=keep(9))
    assert ecr.get_lifecycle_policy(**WEB)["lifecyclePolicyText"] == keep(9)
    assert ecr.delete_lifecycle_policy(**WEB)["lifecyclePolicyText"] == keep(9)


def send_truncated(method, path, body):
    host, port = HOST.split(":")
    with socket.create_connection((host, int(port)), timeout=60) as connection:
        head = f"{method} {path} HTTP/1.1\r\nhost: {HOST}\r\nauthorization: {registry.authorization}\r\ncontent-length: {len(body) + 1}\r\n\r\n"
        connection.sendall(head.encode() + body)
        connection.shutdown(socket.SHUT_WR)
        connection.recv(1)


def bad_uploads():
    blob = b"0123456789"
    registry("POST", "/v2/none/blobs/uploads/").expect(404, "NAME_UNKNOWN")
    upload = registry.begin("other")
    registry("PUT", f"{upload}?digest={digest(blob)}", b"something else").expect(400, "DIGEST_INVALID")
    registry("GET", upload).expect(404, "BLOB_UPLOAD_UNKNOWN")
    upload = registry.begin("other")
    registry("GET", upload.replace("other", "secret")).expect(404, "BLOB_UPLOAD_UNKNOWN")
    registry("PATCH", upload, blob[:4], content_range="0-3").expect(202)
    assert registry("PATCH", upload, blob[5:], content_range="5-9").expect(416).headers["range"] == "0-3"
    send_truncated("PUT", f"{upload}?digest={digest(blob)}", blob[4:])
    registry("HEAD", f"/v2/other/blobs/{digest(blob)}").expect(404)
    upload = registry.begin("other")
    send_truncated("PATCH", upload, blob[:6])

    def resume():
        last = int(registry("GET", upload).expect(204).headers["range"].split("-")[1])
        first = last + 1 if last else 0
        return registry("PATCH", upload, blob[first:], content_range=f"{first}-9").status == 202

    until("an interrupted chunk is resumed", resume)
    registry("PUT", f"{upload}?digest={digest(blob)}").expect(201)
    assert registry("GET", f"/v2/other/blobs/{digest(blob)}", range="bytes=2-4").expect(206).body == b"234"
    registry("PUT", "/v2/other/manifests/big", b" " * 4_000_001, content_type=IMAGE).expect(413, "MANIFEST_INVALID")
    registry("PUT", "/v2/other/manifests/bad", b"{", content_type=IMAGE).expect(400, "MANIFEST_INVALID")
    registry.put_manifest("other", Image(b"never uploaded"), "v1").expect(400, "MANIFEST_BLOB_UNKNOWN")
    registry.put_manifest("other", Image(blob), digest(blob)).expect(400, "DIGEST_INVALID")
    assert ecr.list_images(repositoryName="other")["imageIds"] == []


def access():
    hidden, own = Image(b"hidden"), Image(b"own")
    registry.push("secret", hidden, "v1")
    assert "Basic" in registry("GET", "/v2/", authorization="").expect(401, "UNAUTHORIZED").headers["www-authenticate"]
    Registry(admin.id, "wrong")("GET", "/v2/").expect(401, "UNAUTHORIZED")
    Registry(admin.id, admin.secret).pull("secret", hidden)
    login = allow("ecr:GetAuthorizationToken")
    caller = user("ci", login, allow("ecr:*", arn("ecr", "repository/other")))
    limited = Registry.of(caller("ecr"))
    limited.push("other", own, "v1")
    limited("GET", "/v2/secret/manifests/v1").expect(403, "DENIED")
    limited("GET", "/v2/_catalog").expect(403, "DENIED")
    # A digest alone gives no access to a layer, neither by a mount nor by a manifest.
    layer = digest(hidden.blobs[1])
    limited("GET", f"/v2/secret/blobs/{layer}").expect(403, "DENIED")
    limited("GET", f"/v2/other/blobs/{layer}").expect(404, "BLOB_UNKNOWN")
    limited("POST", f"/v2/other/blobs/uploads/?mount={layer}&from=secret").expect(202)
    limited.put_manifest("other", hidden).expect(400, "MANIFEST_BLOB_UNKNOWN")
    denied("ecr:CreateRepository", caller("ecr").create_repository, repositoryName="more")

    pull = ["ecr:BatchGetImage", "ecr:GetDownloadUrlForLayer"]
    policy = document({"Effect": "Allow", "Principal": {"AWS": arn("iam", "user/ci")}, "Action": pull})
    ecr.set_repository_policy(repositoryName="secret", policyText=policy)
    assert ecr.get_repository_policy(repositoryName="secret")["policyText"] == policy
    limited.pull("secret", hidden, "v1")
    limited("POST", f"/v2/other/blobs/uploads/?mount={layer}&from=secret").expect(201)
    limited("POST", "/v2/secret/blobs/uploads/").expect(403, "DENIED")
    ecr.delete_repository_policy(repositoryName="secret")
    limited("GET", "/v2/secret/manifests/v1").expect(403, "DENIED")

    # A password has the rights of its session, and is no credential for the rest of the API.
    session = admin.assume(role("pusher", ROOT, login, allow("ecr:*")), Policy=document(login, allow(pull)))
    reader = Registry.of(session("ecr"))
    reader.pull("secret", hidden)
    reader("DELETE", "/v2/secret/manifests/v1").expect(403, "DENIED")
    password = base64.b64decode(reader.authorization.split()[1]).decode().split(":")[1]
    thief = client("sts", aws_access_key_id=session.id, aws_secret_access_key=session.secret, aws_session_token=password)
    refused("InvalidClientTokenId", thief.get_caller_identity)
    Registry("AWS", session.token)("GET", "/v2/").expect(401, "UNAUTHORIZED")
    iam.delete_access_key(UserName="ci", AccessKeyId=caller.id)
    limited("GET", "/v2/other/manifests/v1").expect(401, "UNAUTHORIZED")


def audit():
    def pushes():
        found = client("cloudtrail").lookup_events(LookupAttributes=[{"AttributeKey": "EventName", "AttributeValue": "PutImage"}])
        return any('"v1"' in event["CloudTrailEvent"] and event.get("Username") == "ci" for event in found["Events"])

    until("a push is in the audit trail", pushes)


repositories()
push_with_the_sdk()
scanning_is_never_faked()
tags_and_deletion()
lifecycle_policies()
bad_uploads()
access()
audit()
ecr.delete_repository(**WEB, force=True)
registry("GET", "/v2/team/web/manifests/sdk").expect(404, "NAME_UNKNOWN")
