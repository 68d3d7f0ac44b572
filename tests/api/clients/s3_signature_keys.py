"""Policies see the TLS version of an S3 request, and the age of a presigned URL."""

import os
import ssl
import urllib.error
import urllib.request

import botocore.config
from access import admin, allow, document, iam, user
from berth import session

admin("s3").create_bucket(Bucket="signed")
admin("s3").put_object(Bucket="signed", Key="k", Body=b"x")
reader = user("reader")
config = botocore.config.Config(signature_version="s3v4")
s3 = session().client("s3", config=config, aws_access_key_id=reader.id, aws_secret_access_key=reader.secret)
url = s3.generate_presigned_url("get_object", {"Bucket": "signed", "Key": "k"})

for key, least, version, expected in [
    ("s3:TlsVersion", "1.3", ssl.TLSVersion.TLSv1_2, 403),
    ("s3:TlsVersion", "1.3", ssl.TLSVersion.TLSv1_3, 200),
    ("s3:signatureAge", "600000", ssl.TLSVersion.TLSv1_3, 403),
    ("s3:signatureAge", "1", ssl.TLSVersion.TLSv1_3, 200),
]:
    policy = document(allow("s3:*"), allow("s3:*", effect="Deny", NumericLessThan={key: least}))
    iam.put_user_policy(UserName="reader", PolicyName="own", PolicyDocument=policy)
    context = ssl.create_default_context(cafile=os.environ["AWS_CA_BUNDLE"])
    context.maximum_version = version
    try:
        status = urllib.request.urlopen(url, context=context, timeout=60).status
    except urllib.error.HTTPError as error:
        status = error.code
    assert status == expected, (key, least, version, status)
