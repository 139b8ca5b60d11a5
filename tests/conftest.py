"""Shows the logs of the programs under test with every failure, and says in which order tests run and by which QEMU."""

import collections
import os
import pathlib
import shutil

import pytest

from guest import prepare
from harness import RELEASES, previous_program

pytest_plugins = ["hangs", "long_reports", "scratch", "skips"]

LINES = 40
# Those of `make guest`, if they are there, go before the machine's.
if (prepare.tools() / "bin").exists():
    os.environ["PATH"] = f"{prepare.tools() / 'bin'}:{os.environ['PATH']}"


@pytest.fixture(scope="session", autouse=True)
def state_home(tmp_path_factory):
    """Servers remember their mounts and peers outside their data directories: not in the user's home, then."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_STATE_HOME", str(tmp_path_factory.mktemp("state")))
        patch.delenv("STATE_DIRECTORY", raising=False)
        yield


@pytest.fixture(params=RELEASES)
def released(request) -> str:
    """The path of each released program in turn."""
    if not os.path.exists(path := previous_program(request.param)):
        pytest.skip(f"`make previous` builds the program of {request.param}")
    return path


def pytest_collection_modifyitems(items):
    """Files of few tests come first. Those take longest, and of two processes that share the files none is then left
    to wait for the other's last one."""
    count = collections.Counter(item.path for item in items)
    items.sort(key=lambda item: count[item.path])


@pytest.hookimpl(wrapper=True)
def pytest_fixture_setup(fixturedef, request):
    """Removes the directories of a module's fixture after its teardown, unless a test has failed. pytest keeps them
    to the end of the run, which adds up to more than ten gigabytes."""
    if fixturedef.scope != "module":
        return (yield)
    base = request.config._tmp_path_factory.getbasetemp()
    before, made = set(base.iterdir()), []

    def remove() -> None:
        for path in made if not request.session.testsfailed else []:
            path.unlink() if path.is_symlink() else shutil.rmtree(path, ignore_errors=True)

    # Finalizers run in reverse order, so this one follows the fixture's own.
    request.addfinalizer(remove)
    value = yield
    made += set(base.iterdir()) - before
    return value


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item, call):
    report = yield
    if report.failed:
        for path in logs(item):
            lines = path.read_text(errors="replace").splitlines()[-LINES:]
            report.sections.append((f"end of {path}", "\n".join(lines)))
    return report


def logs(item) -> list:
    """Every log below the test's own directory, and the one of the server that tests share."""
    folders = []
    if "tmp_path" in item.fixturenames and "tmp_path" in item.funcargs:
        folders.append(item.funcargs["tmp_path"])
    base = item.config._tmp_path_factory.getbasetemp()
    folders.extend(path for path in pathlib.Path(base).glob("server*") if path.is_dir())
    found = []
    for folder in folders:
        for pattern in ("*.log", "*.err", "log", "err", "*/*.log", "*/*/*.log"):
            found.extend(path for path in sorted(folder.glob(pattern)) if path.is_file() and path.stat().st_size)
    return found
