"""S3's operations with boto3: conditions, ranges, checksums, lists, settings, and what is rejected."""

import base64
import concurrent.futures
import hashlib
import http.client
import os
import urllib.parse
import zlib

import botocore.auth
import botocore.awsrequest
import botocore.credentials
import botocore.exceptions
from berth import client, refused

s3, B = client("s3"), {"Bucket": "api"}
ENDPOINT = urllib.parse.urlsplit(os.environ["AWS_ENDPOINT_URL"])
KEYS = botocore.credentials.Credentials(os.environ["AWS_ACCESS_KEY_ID"], os.environ["AWS_SECRET_ACCESS_KEY"])


def read(key, **more):
    return s3.get_object(**B, Key=key, **more)["Body"].read()


def crc32(content):
    return base64.b64encode(zlib.crc32(content).to_bytes(4, "big")).decode()


def raw(method, path, body=b"", headers=None, host=ENDPOINT.netloc, sent=None):
    """The status and body of the response to a request that no SDK would make. `sent` replaces the body after signing."""
    request = botocore.awsrequest.AWSRequest(method, f"http://{host}{path}", {"Host": host} | (headers or {}), body)
    signer = botocore.auth.SigV4Auth if "X-Amz-Content-SHA256" in request.headers else botocore.auth.S3SigV4Auth
    signer(KEYS, "s3", "us-east-1").add_auth(request)
    connection = http.client.HTTPConnection(ENDPOINT.netloc, timeout=60)
    connection.request(method, path, sent or body, dict(request.headers))
    response = connection.getresponse()
    return response.status, response.read()


refused("NoSuchBucket", s3.put_object, **B, Key="a", Body=b"x")
s3.create_bucket(**B, CreateBucketConfiguration={"Tags": [{"Key": "team", "Value": "db"}]})
assert s3.head_bucket(**B)["BucketRegion"] == "us-east-1"
assert s3.get_bucket_location(**B)["LocationConstraint"] is None
assert [bucket["Name"] for bucket in s3.list_buckets(Prefix="ap")["Buckets"]] == ["api"]

# Metadata, ranges and conditions.
content = bytes(range(256)) * 600
attributes = {"ContentType": "text/plain", "CacheControl": "no-cache", "Metadata": {"owner": "ana"}}
etag = s3.put_object(**B, Key="a", Body=content, Tagging="team=web", ServerSideEncryption="AES256", **attributes)["ETag"]
assert etag == f'"{hashlib.md5(content).hexdigest()}"'
s3.copy_object(**B, Key="copy", CopySource="api/a")
head = s3.head_object(**B, Key="copy", ChecksumMode="ENABLED")
assert head == head | attributes | {"ETag": etag, "ContentLength": len(content), "ChecksumCRC32": crc32(content)}, head
assert s3.get_object_tagging(**B, Key="copy")["TagSet"] == [{"Key": "team", "Value": "web"}]
assert read("a", Range="bytes=65530-131080") == content[65530:131081] and read("a", Range="bytes=-3") == content[-3:]
refused("InvalidRange", s3.get_object, **B, Key="a", Range=f"bytes={len(content)}-")
refused("304", s3.get_object, **B, Key="a", IfNoneMatch=etag)
refused("304", s3.head_object, **B, Key="copy", IfModifiedSince=head["LastModified"])
refused("PreconditionFailed", s3.get_object, **B, Key="a", IfMatch='"0"')
refused("PreconditionFailed", s3.put_object, **B, Key="a", Body=b"x", IfMatch='"0"')
s3.put_object(**B, Key="a", Body=b"new", IfMatch=etag)
assert (read("a"), read("copy")) == (b"new", content)


def lock(owner):
    try:
        return s3.put_object(**B, Key="lock", Body=owner, IfNoneMatch="*") and owner
    except botocore.exceptions.ClientError as error:
        assert error.response["Error"]["Code"] == "PreconditionFailed", error
        return None


with concurrent.futures.ThreadPoolExecutor(8) as pool:
    assert [owner for owner in pool.map(lock, [b"%d" % n for n in range(8)]) if owner] == [read("lock")]

# A body that is not what its request says replaces nothing.
refused("BadDigest", s3.put_object, **B, Key="a", Body=b"x", ChecksumCRC32=crc32(b"y"))
refused("BadDigest", s3.put_object, **B, Key="a", Body=b"x", ContentMD5=base64.b64encode(bytes(16)).decode())
assert b"BadDigest" in raw("PUT", "/api/a", b"signed", sent=b"forged")[1]
chunked = {
    "X-Amz-Content-SHA256": "STREAMING-UNSIGNED-PAYLOAD-TRAILER",
    "X-Amz-Trailer": "x-amz-checksum-crc32",
    "X-Amz-Decoded-Content-Length": "3",
}
trailer = f"0\r\nx-amz-checksum-crc32:{crc32(b'abc')}\r\n\r\n".encode()
for body, code in [(b"3\r\nabd\r\n" + trailer, b"BadDigest"), (b"2\r\nab\r\n", b"IncompleteBody"), (b"3\r\nabc\r\n0\r\n\r\n", b"IncompleteBody")]:
    assert code in raw("PUT", "/api/a", body, chunked)[1], body
assert b"EntityTooLarge" in raw("PUT", "/api/a", trailer, chunked | {"X-Amz-Decoded-Content-Length": str(6 << 30)})[1]
assert raw("PUT", "/api/a?renameObject")[0] == raw("DELETE", "/api?metadataTable")[0] == 501
assert read("a") == b"new"

# The bucket in the host name. The key is also a path of the registry.
assert raw("PUT", "/v2/x", b"3\r\nabc\r\n" + trailer, chunked, host=f"api.localhost:{ENDPOINT.port}")[0] == 200
assert read("v2/x") == b"abc"

# A multipart upload with a checksum of the whole.
upload = B | {"Key": "parts"}
upload["UploadId"] = s3.create_multipart_upload(**upload, ChecksumAlgorithm="CRC32", ChecksumType="FULL_OBJECT")["UploadId"]
parts = {"Parts": [{"PartNumber": 3, "ETag": s3.upload_part(**upload, PartNumber=3, Body=content)["ETag"]}]}
assert [part["Size"] for part in s3.list_parts(**upload)["Parts"]] == [len(content)]
assert [one["UploadId"] for one in s3.list_multipart_uploads(**B)["Uploads"]] == [upload["UploadId"]]
refused("BadDigest", s3.complete_multipart_upload, **upload, MultipartUpload=parts, ChecksumCRC32=crc32(b"other"))
done = s3.complete_multipart_upload(**upload, MultipartUpload=parts, ChecksumCRC32=crc32(content))
assert done["ETag"] == f'"{hashlib.md5(hashlib.md5(content).digest()).hexdigest()}-1"' and read("parts") == content
refused("NoSuchUpload", s3.abort_multipart_upload, **upload)

for operation in ["list_objects", "list_objects_v2", "list_object_versions"]:
    pages = s3.get_paginator(operation).paginate(**B, Delimiter="/", PaginationConfig={"PageSize": 2})
    listed = [name for name in pages.search("[Contents[].Key, Versions[].Key, CommonPrefixes[].Prefix][]") if name]
    assert listed == ["a", "copy", "lock", "parts", "v2/"], (operation, listed)

# Settings are read back as they were given.
assert s3.get_bucket_tagging(**B)["TagSet"] == [{"Key": "team", "Value": "db"}]
s3.delete_bucket_tagging(**B)
refused("NoSuchTagSet", s3.get_bucket_tagging, **B)
s3.put_bucket_tagging(**B, Tagging={"TagSet": [{"Key": "team", "Value": "web"}]})
assert s3.get_bucket_tagging(**B)["TagSet"] == [{"Key": "team", "Value": "web"}]
rule = {"ID": "tmp", "Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Days": 7}}
s3.put_bucket_lifecycle_configuration(**B, LifecycleConfiguration={"Rules": [rule]})
assert s3.get_bucket_lifecycle_configuration(**B)["Rules"] == [rule]
[encryption] = s3.get_bucket_encryption(**B)["ServerSideEncryptionConfiguration"]["Rules"]
assert encryption["ApplyServerSideEncryptionByDefault"] == {"SSEAlgorithm": "AES256"}
assert "Status" not in s3.get_bucket_versioning(**B)
assert [grant["Permission"] for grant in s3.get_bucket_acl(**B)["Grants"]] == ["FULL_CONTROL"]
refused("NoSuchCORSConfiguration", s3.get_bucket_cors, **B)

# Promises that Berth would not keep.
refused("NotImplemented", s3.put_bucket_versioning, **B, VersioningConfiguration={"Status": "Enabled"})
refused("NotImplemented", s3.create_bucket, Bucket="locked", ObjectLockEnabledForBucket=True)
refused("NotImplemented", s3.put_bucket_logging, **B, BucketLoggingStatus={})
for promise in [{"ServerSideEncryption": "aws:kms"}, {"ACL": "public-read"}, {"ObjectLockLegalHoldStatus": "ON"}, {"StorageClass": "GLACIER"}]:
    refused("NotImplemented", s3.put_object, **B, Key="a", Body=b"x", **promise)
status, body = raw("GET", "/v20180820/tags/api", headers={"x-amz-account-id": "000000000000"})
assert status == 405 and b"MethodNotAllowed" in body, "Terraform falls back from S3 Control on this code"
refused("MetadataTooLarge", s3.put_object, **B, Key="a", Metadata={"a": "x" * 2048})
refused("AccessDenied", s3.get_object, **B, Key="a", ExpectedBucketOwner="111111111111")

refused("MaxMessageLengthExceeded", s3.delete_objects, **B, Delete={"Objects": [{"Key": "k" * 1000}] * 4500})
refused("MaxMessageLengthExceeded", s3.put_bucket_policy, **B, Policy=" " * 4_500_000 + "{}")
refused("BucketNotEmpty", s3.delete_bucket, **B)
everything = [{"Key": one["Key"], "VersionId": one["VersionId"]} for one in s3.list_object_versions(**B)["Versions"]]
assert s3.delete_objects(**B, Delete={"Objects": everything})["Deleted"] == everything
s3.delete_bucket(**B)

# Forms of requests that S3 accepts.
B = {"Bucket": "lenient"}
s3.create_bucket(**B)
for algorithm, digest in {
    "MD5": hashlib.md5(b"abc").hexdigest(),
    "SHA512": hashlib.sha512(b"abc").hexdigest(),
    "XXHASH64": "44bc2cf5ad770999",
    "XXHASH3": "78af5f94892f3950",
    "XXHASH128": "06b05ab6733a618578af5f94892f3950",
}.items():
    declared = {f"x-amz-checksum-{algorithm}": base64.b64encode(bytes.fromhex(digest)).decode()}
    assert [raw("PUT", "/lenient/a", body, declared)[0] for body in [b"abc", b"abd"]] == [200, 400], algorithm
s3.put_object(**B, Key="a", Body=b"abc", ChecksumAlgorithm="SHA512")
assert read("a", Range="bytes=3-1") == read("a", Range="bytes=0-0,2-2") == b"abc"
assert raw("GET", "/lenient/a", headers={"Range": "bytes=3-1", "x-amz-expected-bucket-owner": "111111111111"})[0] == 403

request = botocore.awsrequest.AWSRequest("PUT", f"http://{ENDPOINT.netloc}/lenient/b")
for coding in ["gzip", "br"]:
    request.headers.add_header("Content-Encoding", coding)
botocore.auth.S3SigV4Auth(KEYS, "s3", "us-east-1").add_auth(request)
connection = http.client.HTTPConnection(ENDPOINT.netloc, timeout=60)
connection.request("PUT", "/lenient/b", b"", request.headers)
assert connection.getresponse().status == 200 and s3.head_object(**B, Key="b")["ContentEncoding"] == "gzip,br"

for algorithm, kind in [("SHA256", "COMPOSITE"), ("CRC64NVME", "FULL_OBJECT")]:
    upload = s3.create_multipart_upload(**B, Key="c", ChecksumAlgorithm=algorithm)["UploadId"]
    parts = {1: b"x" * (5 << 20), 2: b"abc"}
    assert all(raw("PUT", f"/lenient/c?partNumber={number}&uploadId={upload}", body)[0] == 200 for number, body in parts.items())
    listed = [{"PartNumber": number, "ETag": hashlib.md5(body).hexdigest()} for number, body in parts.items()]
    s3.complete_multipart_upload(**B, Key="c", UploadId=upload, MultipartUpload={"Parts": listed})
    head = s3.head_object(**B, Key="c", ChecksumMode="ENABLED")
    assert head["ChecksumType"] == kind and head[f"Checksum{algorithm}"], head
assert raw("PUT", "/lenient/d", parts[1] + parts[2], {"x-amz-checksum-crc64nvme": head["ChecksumCRC64NVME"]})[0] == 200

KEYS = botocore.credentials.Credentials(KEYS.access_key, "wrong")
assert raw("GET", "/lenient/a", headers={"Range": "bytes=3-1"})[0] == 403
