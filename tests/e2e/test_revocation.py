"""Rights that change at one gateway hold at another with the next request, whatever that one has cached."""

import pytest

from buckets import Bucket, refused
from identities import new_account, policy, statement
from test_nodes import Node


@pytest.fixture
def nodes(tmp_path):
    first, second = Node(tmp_path, "a"), Node(tmp_path, "b")
    try:
        first.init()
        first.start()
        second.join(first)
        second.start()
        yield first, second
    finally:
        for node in (second, first):
            if node.process:
                node.kill()


def test_a_right_begins_and_ends_at_once_at_every_gateway(nodes):
    root = new_account(nodes[0])
    bucket, user = Bucket(root.s3), root.new_user().at(nodes[1])
    target = {"Bucket": bucket.name, "Key": "key"}
    for call in (user.s3.put_object, user.s3.get_object):
        refused("AccessDenied", call, **target)
        root.entitle(user, statement("s3:*"))
        call(**target)
        bucket.put_bucket_policy(Policy=policy(statement("s3:*", effect="Deny", Principal="*")))
        refused("AccessDenied", call, **target)
        bucket.delete_bucket_policy()
        call(**target)
        root.entitle(user, statement("s3:ListBucket"))
        refused("AccessDenied", call, **target)
    root.iam.delete_access_key(UserName=user.name, AccessKeyId=user.access.access_key)
    refused("InvalidAccessKeyId", user.s3.list_objects_v2, Bucket=bucket.name)
