"""Who may do what in S3: identity policies, bucket policies, sessions, presigned URLs and the audit trail."""

import json
import urllib.error
import urllib.request

import botocore.config
from access import ROOT, Caller, admin, allow, arn, denied, document, role, user
from berth import refused, session, until

s3, B, OBJECTS = admin("s3"), {"Bucket": "teams"}, "arn:aws:s3:::teams/"
s3.create_bucket(**B)
for key in ["web/a", "db/a"]:
    s3.put_object(**B, Key=key, Body=b"confidential " + key.encode())

own = allow("s3:*Object", OBJECTS + "web/*"), allow("s3:ListBucket", "arn:aws:s3:::teams", StringLike={"s3:prefix": "web/*"})
web = user("web", *own)("s3")
web.put_object(**B, Key="web/b", Body=b"b")
assert web.list_objects_v2(**B, Prefix="web/")["KeyCount"] == 2
denied("s3:ListBucket on resource: arn:aws:s3:::teams ", web.list_objects_v2, **B)
denied(f"s3:GetObject on resource: {OBJECTS}db/a", web.get_object, **B, Key="db/a")
denied("s3:GetObject", web.copy_object, **B, Key="web/c", CopySource="teams/db/a")
denied("s3:PutObject", web.put_object, **B, Key="db/a", Body=b"x")
upload = B | {"Key": "web/c", "UploadId": web.create_multipart_upload(**B, Key="web/c")["UploadId"]}
denied("s3:GetObject", web.upload_part_copy, **upload, PartNumber=1, CopySource="teams/db/a")
result = web.delete_objects(**B, Delete={"Objects": [{"Key": "web/b"}, {"Key": "db/a"}]})
assert result["Deleted"] == [{"Key": "web/b"}] and [(one["Key"], one["Code"]) for one in result["Errors"]] == [("db/a", "AccessDenied")]

# A bucket policy grants and denies.
denied("BlockPublicPolicy", s3.put_bucket_policy, **B, Policy=document(allow("s3:GetObject", OBJECTS + "*") | {"Principal": "*"}))
grant = allow("s3:GetObject", OBJECTS + "db/*") | {"Principal": {"AWS": arn("iam", "user/web")}}
only_tls = allow("s3:PutObject", OBJECTS + "*", "Deny", Bool={"aws:SecureTransport": "false"}) | {"Principal": "*"}
s3.put_bucket_policy(**B, Policy=document(grant, only_tls))
assert web.get_object(**B, Key="db/a")["Body"].read() == b"confidential db/a"
denied("explicit deny", web.put_object, **B, Key="web/b", Body=b"b")
s3.delete_bucket_policy(**B)

refused("SignatureDoesNotMatch", Caller({"AccessKeyId": admin.id, "SecretAccessKey": "wrong"})("s3").list_buckets)
refused("InvalidAccessKeyId", Caller({"AccessKeyId": "BKNOBODY", "SecretAccessKey": "wrong"})("s3").list_buckets)


def fetch(url, body=None, **headers):
    headers = {name.replace("_", "-"): value for name, value in headers.items()}
    request = urllib.request.Request(url, body, headers, method="GET" if body is None else "PUT")
    try:
        response = urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=60)
    except urllib.error.HTTPError as error:
        response = error
    return response.status, response.read()


# Presigned URLs of a role session, in both versions of the signature.
assumed = admin.assume(role("web", ROOT, *own))
assert assumed("s3").head_object(**B, Key="web/a")["ContentLength"] == 18
keys = {"aws_access_key_id": assumed.id, "aws_secret_access_key": assumed.secret, "aws_session_token": assumed.token}
for version in ["s3", "s3v4"]:
    presign = session().client("s3", config=botocore.config.Config(signature_version=version), **keys).generate_presigned_url
    put = presign("put_object", B | {"Key": "web/p", "ContentType": "text/plain"})
    assert fetch(put, version.encode(), content_type="text/plain")[0] == 200
    assert fetch(put, b"", content_type="text/plain", x_amz_copy_source="teams/web/a")[0] == 403
    get = presign("get_object", B | {"Key": "web/p"})
    assert fetch(get) == (200, version.encode())
    assert fetch(get + "&tagging")[0] == 403
    assert fetch(get.replace("web/p", "web/a"))[0] == fetch(presign("get_object", B | {"Key": "db/a"}))[0] == 403
    assert fetch(presign("get_object", B | {"Key": "web/p"}, ExpiresIn=8 * 24 * 3600))[0] == 400


def events():
    found = admin("cloudtrail").lookup_events(LookupAttributes=[{"AttributeKey": "ResourceName", "AttributeValue": OBJECTS + "db/a"}])
    return [json.loads(event["CloudTrailEvent"]) for event in found["Events"]]


expected = {("PutObject", None), ("PutObject", "AccessDeniedException"), ("GetObject", None), ("GetObject", "AccessDeniedException")}
until("the trail has them", lambda: expected <= {(event["eventName"], event.get("errorCode")) for event in events()})
assert {event["eventSource"] for event in events()} == {"s3.amazonaws.com"}
