"""A bucket that follows its old store."""

import pytest
from playwright.sync_api import expect

from buckets import Bucket
from old_stores import follow


@pytest.mark.long
def test_a_following_bucket_is_shown_and_its_following_can_be_ended(server, new_server, tab):
    old = new_server(dirs=1)
    old.start()
    bucket = Bucket(old.client())
    server.client().create_bucket(Bucket=bucket.name)
    follow(server, old.access, bucket)
    tab.go("objects")
    expect(tab.row(bucket.name)).to_contain_text(f"Follows {old.endpoint}")
    tab.press("Stop following", tab.row(bucket.name))
    tab.confirm("Stop following")
    expect(tab.row(bucket.name)).not_to_contain_text("Follows")
