"""Route 53 through boto3: zones, record sets, pages, tags and errors, and the validation records of a certificate."""

from berth import client, refused, until

route53, ec2, acm = client("route53"), client("ec2"), client("acm")


def record(name, kind, *values, **more):
    return {"Name": name, "Type": kind, "TTL": 60, "ResourceRecords": [{"Value": value} for value in values], **more}


def change(action, *records):
    changes = [{"Action": action, "ResourceRecordSet": one} for one in records]
    return route53.change_resource_record_sets(HostedZoneId=zone, ChangeBatch={"Changes": changes})["ChangeInfo"]


def listed():
    pages = route53.get_paginator("list_resource_record_sets").paginate(HostedZoneId=zone, PaginationConfig={"PageSize": 2})
    return [one for page in pages for one in page["ResourceRecordSets"] if one["Type"] not in ("NS", "SOA")]


made = route53.create_hosted_zone(Name="Shop.test", CallerReference="one", HostedZoneConfig={"Comment": "<a & b>"})
zone = made["HostedZone"]["Id"]
assert made["HostedZone"]["Config"] == {"Comment": "<a & b>", "PrivateZone": False} and made["Location"].endswith(zone), made
assert route53.get_hosted_zone(Id=zone)["DelegationSet"] == made["DelegationSet"]
refused("HostedZoneAlreadyExists", route53.create_hosted_zone, Name="other.test", CallerReference="one")
refused("InvalidDomainName", route53.create_hosted_zone, Name="a..test", CallerReference="two")
refused("NoSuchHostedZone", route53.get_hosted_zone, Id="ZNONE")
assert route53.update_hosted_zone_comment(Id=zone, Comment="")["HostedZone"]["Config"]["Comment"] == ""

# In the order in which they are listed.
records = [
    {"Name": "shop.test.", "Type": "A", "AliasTarget": {"HostedZoneId": "Z1", "DNSName": "lb.test.", "EvaluateTargetHealth": True}},
    record("shop.test.", "MX", "10 mail.shop.test."),
    record("shop.test.", "TXT", '"v=spf1 <&> -all"', '"a" "b"'),
    record("\\052.shop.test.", "CNAME", "shop.test"),
    *(record("api.shop.test.", "A", f"192.0.2.{weight}", SetIdentifier=f"w{weight}", Weight=weight) for weight in (0, 1, 2)),
]
info = change("CREATE", *reversed(records))
assert route53.get_change(Id=info["Id"])["ChangeInfo"] == info and info["Status"] == "INSYNC", info
refused("NoSuchChange", route53.get_change, Id="CNONE")
assert listed() == records, listed()
for wrong in (
    records[1],
    record("api.shop.test", "A", "192.0.2.9"),
    record("b.shop.test", "A", "192.0.2.9", SetIdentifier="a", Failover="PRIMARY"),
    record("b.shop.test", "A", "192.0.2.9", SetIdentifier="a", Weight=1, GeoLocation={"CountryCode": "DE"}),
):
    refused("InvalidChangeBatch", lambda wrong=wrong: change("CREATE", record("a.shop.test", "A", "192.0.2.9"), wrong))
assert listed() == records, "a rejected batch changes nothing"

resource = {"ResourceType": "hostedzone", "ResourceId": zone}
route53.change_tags_for_resource(**resource, AddTags=[{"Key": "a", "Value": "1"}, {"Key": "b", "Value": ""}])
route53.change_tags_for_resource(**resource, RemoveTagKeys=["a"])
assert route53.list_tags_for_resource(**resource)["ResourceTagSet"]["Tags"] == [{"Key": "b", "Value": ""}]

first, second = ({"VPCRegion": "us-east-1", "VPCId": ec2.create_vpc(CidrBlock="10.0.0.0/16")["Vpc"]["VpcId"]} for _ in range(2))
private = route53.create_hosted_zone(Name="internal", CallerReference="private", VPC=first)["HostedZone"]["Id"]
refused("ConflictingDomainExists", route53.create_hosted_zone, Name="internal", CallerReference="again", VPC=first)
refused("InvalidVPCId", route53.associate_vpc_with_hosted_zone, HostedZoneId=private, VPC={**first, "VPCId": "vpc-1"})
refused("PublicZoneVPCAssociation", route53.associate_vpc_with_hosted_zone, HostedZoneId=zone, VPC=first)
route53.associate_vpc_with_hosted_zone(HostedZoneId=private, VPC=second)
route53.disassociate_vpc_from_hosted_zone(HostedZoneId=private, VPC=first)
refused("LastVPCAssociation", route53.disassociate_vpc_from_hosted_zone, HostedZoneId=private, VPC=second)
assert route53.get_hosted_zone(Id=private)["VPCs"] == [second]
assert [it["Name"] for it in route53.list_hosted_zones_by_vpc(**second)["HostedZoneSummaries"]] == ["internal."]
assert [it["Id"] for it in route53.list_hosted_zones_by_name(DNSName="shop.test")["HostedZones"]] == [zone]
pages = route53.get_paginator("list_hosted_zones").paginate(PaginationConfig={"PageSize": 1})
assert [it["Id"] for page in pages for it in page["HostedZones"]] == sorted([zone, private])

arn = acm.request_certificate(DomainName="shop.test", SubjectAlternativeNames=["*.shop.test"], ValidationMethod="DNS")["CertificateArn"]
options = acm.describe_certificate(CertificateArn=arn)["Certificate"]["DomainValidationOptions"]
change("UPSERT", *(record(it["ResourceRecord"]["Name"], "CNAME", it["ResourceRecord"]["Value"]) for it in options))
until("the private CA issues it", lambda: acm.describe_certificate(CertificateArn=arn)["Certificate"]["Status"] == "ISSUED")

refused("HostedZoneNotEmpty", route53.delete_hosted_zone, Id=zone)
change("DELETE", *listed())
for one in (zone, private):
    route53.delete_hosted_zone(Id=one)
assert route53.list_hosted_zones()["HostedZones"] == []
