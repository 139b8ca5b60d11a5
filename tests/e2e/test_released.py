"""Everything that a release offered still exists: commands, flags, JSON keys, metrics and admin routes."""

import json
import os
import pathlib
import sys

import pytest

RELEASED = pathlib.Path(__file__).parent.parent / "released"
sys.path.insert(0, str(RELEASED))

import collect

pytestmark = pytest.mark.disk


@pytest.fixture(scope="module")
def present(tmp_path_factory):
    return collect.collect(tmp_path_factory.mktemp("present"))


@pytest.mark.parametrize("release", sorted(path.name for path in RELEASED.glob("*.json")))
def test_nothing_is_missing_of_what_was_released(release, present):
    then = json.loads((RELEASED / release).read_text())
    missing = [name for part in ("metrics", "routes") for name in then[part] if name not in present[part]]
    for part in ("commands", "answers"):
        for name, known in then[part].items():
            missing += [f"{name}: {one}" for one in known if one not in present[part].get(name, [])]
            missing += [name] if name not in present[part] else []
    assert missing == []


def test_admin_responses_keep_their_keys_and_types(present):
    """UPDATE=1 rewrites the golden file. Only added lines are compatible."""
    golden = RELEASED / "golden/admin-api.json"
    if os.environ.get("UPDATE"):
        golden.write_text(json.dumps(present["shapes"], indent=1, sort_keys=True) + "\n")
    assert present["shapes"] == json.loads(golden.read_text())


def test_every_documented_route_is_called(present):
    paths = json.loads((RELEASED.parents[1] / "docs/openapi.json").read_text())["paths"]
    assert present["routes"] == sorted(f"{method.upper()} {path}" for path in paths for method in paths[path])
