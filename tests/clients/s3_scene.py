"""For any operation of S3's model: a bucket in which it succeeds, and the least request that does."""

import base64
import datetime
import hashlib

import botocore
import botocore.exceptions

from buckets import Bucket
from identities import policy, statement

BODY = b"0123456789"
FUTURE = datetime.datetime(2090, 1, 1, tzinfo=datetime.UTC)
EVERYBODY = "http://acs.amazonaws.com/groups/global/AllUsers"
CUSTOMER_KEY = {
    "SSECustomerAlgorithm": "AES256",
    "SSECustomerKey": base64.b64encode(b"k" * 32).decode(),
    "SSECustomerKeyMD5": base64.b64encode(hashlib.md5(b"k" * 32).digest()).decode(),
}
TAGS = [{"Key": "colour", "Value": "red"}]


def documents(bucket: str) -> dict:
    """What the Put operations of settings send, with every member that one document can hold at once."""
    cors = {"ID": "c", "AllowedHeaders": ["x-*"], "AllowedMethods": ["GET"], "AllowedOrigins": ["*"], "ExposeHeaders": ["etag"]}
    kms = {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": "model"}
    encryption = {"ApplyServerSideEncryptionByDefault": kms, "BucketKeyEnabled": True}
    noncurrent = {"NoncurrentDays": 40, "NewerNoncurrentVersions": 2}
    aging = {
        "Filter": {"And": {"Prefix": "a", "Tags": TAGS, "ObjectSizeGreaterThan": 1, "ObjectSizeLessThan": 9}},
        "Expiration": {"Days": 90},
        "Transitions": [{"Days": 40, "StorageClass": "STANDARD_IA"}],
        "NoncurrentVersionTransitions": [{**noncurrent, "StorageClass": "GLACIER"}],
        "NoncurrentVersionExpiration": {**noncurrent, "NoncurrentDays": 90},
    }
    cleaning = {"Expiration": {"ExpiredObjectDeleteMarker": True}, "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 3}}
    rules = [aging, {"Filter": {"Prefix": "b"}, **cleaning}, {"Filter": {"Tag": TAGS[0]}, "Expiration": {"Date": FUTURE}}]
    rules = [{"ID": str(number), "Status": "Enabled", **rule} for number, rule in enumerate(rules)]
    log_format = {"PartitionedPrefix": {"PartitionDateSource": "EventTime"}}
    queue = {"Id": "q", "QueueArn": "arn:bixi:sqs:::events", "Events": ["s3:ObjectCreated:*"]}
    redirect = {"HostName": "other.test", "HttpRedirectCode": "302", "Protocol": "https", "ReplaceKeyWith": "b"}
    routing = {"Condition": {"HttpErrorCodeReturnedEquals": "404", "KeyPrefixEquals": "a"}, "Redirect": redirect}
    blocks = ("BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets")
    return {
        "AccelerateConfiguration": {"Status": "Suspended"},
        "BucketLoggingStatus": {"LoggingEnabled": {"TargetBucket": "logs", "TargetPrefix": "l/", "TargetObjectKeyFormat": log_format}},
        "CORSConfiguration": {"CORSRules": [{**cors, "MaxAgeSeconds": 5}]},
        "LegalHold": {"Status": "ON"},
        "LifecycleConfiguration": {"Rules": rules},
        "NotificationConfiguration": {
            "QueueConfigurations": [{**queue, "Filter": {"Key": {"FilterRules": [{"Name": "prefix", "Value": "a"}]}}}]
        },
        "ObjectLockConfiguration": {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 1}}},
        "OwnershipControls": {"Rules": [{"ObjectOwnership": "BucketOwnerPreferred"}]},
        "Policy": policy(statement("s3:GetObject", f"arn:aws:s3:::{bucket}/*", Principal="*")),
        "PublicAccessBlockConfiguration": dict(zip(blocks, (True, False, False, True), strict=True)),
        "RequestPaymentConfiguration": {"Payer": "BucketOwner"},
        "Retention": {"Mode": "GOVERNANCE", "RetainUntilDate": FUTURE},
        "ServerSideEncryptionConfiguration": {"Rules": [{**encryption, "BlockedEncryptionTypes": {"EncryptionType": ["SSE-C"]}}]},
        "Tagging": {"TagSet": TAGS},
        "VersioningConfiguration": {"Status": "Enabled"},
        "WebsiteConfiguration": {"IndexDocument": {"Suffix": "i"}, "ErrorDocument": {"Key": "e"}, "RoutingRules": [routing]},
    }


class Scene:
    """`scene(Name=value)` sends the operation with these parameters on top of the least request."""

    def __init__(self, s3, operation: str, **stored):
        """`stored`: more parameters for the object and the upload that are there."""
        self.s3, self.operation, self.members = s3, operation, s3.meta.service_model.operation_model(operation).input_shape.members
        self.bucket = bucket = Bucket(s3, ObjectLockEnabledForBucket=True, ObjectOwnership="ObjectWriter")
        self.values = {"Bucket": bucket.name, "Key": "key", "Body": BODY, "CopySource": f"{bucket.name}/source"}
        self.values |= {"ObjectAttributes": ["ETag", "Checksum", "ObjectParts", "StorageClass", "ObjectSize"]}
        if operation == "CreateBucket":
            bucket.delete_bucket()
        if operation == "UpdateObjectEncryption":
            stored["ServerSideEncryption"] = "AES256"
            key = "arn:aws:kms:us-east-1:000000000000:key/model"
            self.values["ObjectEncryption"] = {"SSEKMS": {"KMSKeyArn": key}}
        if {"Key", "Delete"} & self.members.keys():
            self.version = bucket.put("key", BODY, **stored)
            self.values["Delete"] = {"Objects": [{"Key": "key", "VersionId": self.version}]}
        if "CopySource" in self.members:
            bucket.put("source", BODY)
        if "UploadId" in self.members:
            upload = {"UploadId": bucket.create_multipart_upload(Key="key", **stored)["UploadId"], "PartNumber": 1}
            part = {"PartNumber": 1, "ETag": bucket.upload_part(Key="key", Body=BODY, **upload, **stored)["ETag"]}
            self.values |= {**upload, "MultipartUpload": {"Parts": [part]}}
        setting = operation.removeprefix("Get").removesuffix("Status")
        if operation.startswith("Get") and setting not in ("Object", "ObjectAttributes", "BucketLocation"):
            self.send(f"Put{setting}")

    def __call__(self, **more) -> dict:
        return self.send(self.operation, **more)

    def send(self, operation: str, **more) -> dict:
        """A parameter that is `None` is left out."""
        shape = self.s3.meta.service_model.operation_model(operation).input_shape
        document = {name: value for name, value in documents(self.bucket.name).items() if name == shape.serialization.get("payload")}
        least = {name: value for name, value in self.values.items() if name in shape.members} | document
        if "AccessControlPolicy" in shape.members:
            least["ACL"] = "private"
        request = {name: value for name, value in (least | more).items() if value is not None}
        return getattr(self.s3, botocore.xform_name(operation))(**request)

    def refuses(self, code: str, status: int = 400, **more) -> None:
        """The response to a HEAD has only the status."""
        try:
            self(**more)
        except botocore.exceptions.ClientError as error:
            found = error.response["Error"]["Code"], error.response["ResponseMetadata"]["HTTPStatusCode"]
        else:
            found = "success"
        expected = str(status) if self.operation.startswith("Head") else code, status
        assert found == expected, f"{found} and not {expected}"

    def store(self, **more) -> dict:
        """Sends an operation that writes, completes the upload if it began one, and returns the object's head."""
        upload = self(**more).get("UploadId")
        if upload:
            part = self.bucket.upload_part(Key="key", UploadId=upload, PartNumber=1, Body=BODY)
            self.send("CompleteMultipartUpload", UploadId=upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]})
        return self.bucket.head_object(Key="key") if "Key" in self.members else {}
