"""`--key-command`: a program wraps the root key, gets it only through its standard input, and costs no key however it fails."""

import contextlib
import fcntl
import pathlib
import secrets
import shutil

import pytest

from daemons import Daemon, installed, is_listening
from harness import free_port, wait_for
from key_services import CHECK_FAILING, EXPOSED, OFTEN, UNAVAILABLE_KEY, Stored, Wrapping, assert_nowhere, holds_key
from machines import USAGE, Objects
from procfs import descriptors, is_gone, thread_names

OPENSSL = """
[ "$1" = wrap ] && way=-e || way=-d
exec openssl enc $way -aes-256-cbc -pbkdf2 -iter 1 -pass file:passphrase
"""


class Command:
    """A script that can be exchanged at any moment. It runs in its folder, where `./works` wraps by openssl."""

    def __init__(self, folder: pathlib.Path):
        self.folder = folder / "key command"
        self.folder.mkdir()
        self.path, self.passphrase = self.folder / "wrap", self.folder / "passphrase"
        self.flags = ("--key-command", str(self.path))
        self.passphrase.write_text(secrets.token_hex(16))
        self.write("works", OPENSSL)
        self.work()

    def write(self, name: str, lines: str) -> None:
        (new := self.folder / "new").write_text(f"#!/bin/bash\ncd '{self.folder}'\n{lines}\n")
        new.chmod(0o700)
        new.replace(self.folder / name)

    def do(self, lines: str) -> None:
        self.write("wrap", lines)

    def work(self) -> None:
        self.do('exec ./works "$1"')

    def noted(self, name: str) -> list:
        return (self.folder / name).read_text().splitlines() if (self.folder / name).exists() else []


@pytest.fixture
def command(tmp_path) -> Command:
    return Command(tmp_path)


@pytest.fixture
def node(tmp_path, command):
    """It checks its files every second, and has encrypted `objects`."""
    with Wrapping(tmp_path, command.flags, extra=OFTEN) as node:
        node.start()
        node.objects = Objects(node).put("first", ServerSideEncryption="AES256")
        yield node
    assert "panicked" not in node.log.read_text(errors="replace")


def test_a_command_wraps_the_root_key_and_sees_it_only_on_its_standard_input(tmp_path, command):
    command.do('echo "$*" >>arguments; env >>environment; exec ./works "$1"')
    with Wrapping(tmp_path, command.flags, dirs=2) as node:
        node.start()
        objects, (first,) = Objects(node).put("first", ServerSideEncryption="AES256"), node.exported()
        name = node.ask("kms", "rotate-root-key")["name"]
        node.kill()
        assert "--key-command" in node.local("server", *node.dirs, "--s3-addr", node.s3, "--admin-addr", node.admin).stderr

        command.passphrase.rename(command.folder / "away")
        node.start()
        node.wait_cause(UNAVAILABLE_KEY, str(command.path))
        assert (
            objects.takes_a_write() and node.command("object", "cat", "s3://bucket/first/100", "--timeout", "1").returncode != 0
        )
        (command.folder / "away").rename(command.passphrase)
        assert node.wait_key() == name and node.key_state()["holder"] == "command"
        objects.check()
        keys = node.exported()
    assert len(keys) == 2 and first in keys and node.is_wrapped()
    assert set(command.noted("arguments")) == {"wrap", "unwrap"}
    assert_nowhere(keys, tmp_path)


class Tpm(Daemon):
    """swtpm. Its clients expect the port for control next to that for commands."""

    def __init__(self, folder: pathlib.Path):
        (folder := folder / "tpm").mkdir()
        port = next(port for port in iter(free_port, None) if not is_listening(port + 1))
        self.device, self.state = f"swtpm:host=127.0.0.1,port={port}", folder / "state"
        self.state.mkdir()
        argv = ["swtpm", "socket", "--tpm2", "--tpmstate", f"dir={self.state}", "--flags", "not-need-init,startup-clear"]
        argv += ["--server", f"type=tcp,bindaddr=127.0.0.1,port={port}", "--ctrl", f"type=tcp,bindaddr=127.0.0.1,port={port + 1}"]
        super().__init__(folder, argv, [port, port + 1])


@pytest.mark.long
def test_a_file_that_a_tpm_has_wrapped_opens_only_there_and_the_exported_keys_are_the_backup(tmp_path, command):
    with Tpm(tmp_path) as tpm, Wrapping(tmp_path, command.flags, dirs=2) as node:
        creds = f"{installed('systemd-creds')} --tpm2-device={tpm.device} --name=bixi"
        # swtpm lacks the kernel's resource manager, which keeps clients apart and frees what they leave.
        flush = f"{installed('tpm2_flushcontext')} --tcti={tpm.device}"
        alone = f"exec 9>lock; flock 9; {flush} --loaded-session; {flush} --transient-object"
        command.do(f'{alone}\n[ "$1" = wrap ] && exec {creds} --with-key=tpm2 encrypt - -\nexec {creds} decrypt - -')
        node.start()
        stored = Stored(node)
        name = node.ask("kms", "rotate-root-key")["name"]
        wait_for("each directory has it", lambda: all(name in (directory / "root-key").read_text() for directory in node.dirs))
        safe = node.export().stdout
        assert_nowhere(safe.split(), tmp_path)

        # The machine is switched off and on.
        node.kill()
        tpm.kill()
        node.start()
        node.wait_findings(UNAVAILABLE_KEY)
        tpm.start()
        assert node.wait_key() == name
        stored.check(node)

        # Its disks move to another machine.
        files = node.key_files()
        node.kill()
        tpm.kill()
        shutil.rmtree(tpm.state)
        tpm.state.mkdir()
        tpm.start()
        node.start()
        node.wait_findings(UNAVAILABLE_KEY)
        stored.check_locked(node)
        assert node.export().stdout == "" and node.key_files() == files

        assert node.stop() == 0
        (node.dirs[0] / "root-key").write_text(safe)
        node.start()
        stored.check(node)
        wait_for("all files are wrapped", node.is_wrapped)
        node.wait_findings(EXPOSED)
        assert node.exported() == safe.split()
        assert_nowhere(safe.split(), tmp_path)


# What the command does, and a word of the finding.
FAULTS = {
    "fails": ("echo 'the card is locked' >&2; exit 3", "the card is locked"),
    "fails after its answer": ('./works "$1"; exit 3', "3"),
    "is killed": ("kill -KILL $$", "SIGKILL"),
    "prints nothing": ("exit 0", "key"),
    "floods": ("exec yes", "more than"),
    "floods its errors": ("head -c 20000000 /dev/urandom >&2; exit 3", "failed"),
    "turns its text around": (r"printf 'the card\342\200\256 is locked\n' >&2; exit 3", "the card is locked"),
    "returns another key": ("openssl rand -hex 32", "another key"),
    "returns its input": ("exec cat", "key"),
}


@pytest.mark.long
@pytest.mark.parametrize("fault", FAULTS)
def test_a_faulty_command_is_named_and_costs_no_key(node, command, fault):
    (lines, word), files, name = FAULTS[fault], node.key_files(), node.wait_key()
    command.do(lines)
    cause = node.wait_cause(CHECK_FAILING, str(command.path), word)
    assert len(cause) < 1000 and cause.isprintable(), cause
    assert node.command("kms", "rotate-root-key").returncode != 0
    node.objects.check()
    node.restart()
    node.wait_cause(UNAVAILABLE_KEY, word)
    assert node.objects.takes_a_write() and node.key_files() == files
    command.work()
    assert node.wait_key() == name
    node.objects.check()


@pytest.mark.long
def test_a_command_that_hangs_is_killed_with_its_children_and_delays_no_request(node, command):
    command.do("sleep 100 & echo $! >>pids; echo $$ >>pids; wait")
    wait_for("it hangs", lambda: len(command.noted("pids")) >= 2)
    first = [int(pid) for pid in command.noted("pids")[:2]]
    node.objects.put("meanwhile", ServerSideEncryption="AES256").check()
    assert not any(map(is_gone, first)), "the requests have ended before it"
    node.wait_cause(CHECK_FAILING, "10 seconds")
    wait_for("they are killed", lambda: all(map(is_gone, first)), patience=10)

    wait_for("it hangs again", lambda: len(command.noted("pids")) >= 4)
    assert node.stop() == 0
    wait_for("none outlives the server", lambda: all(is_gone(int(pid)) for pid in command.noted("pids")), patience=10)
    node.start()
    assert node.objects.takes_a_write()
    command.work()
    node.wait_key()
    node.objects.check()


@pytest.mark.long
def test_a_command_may_leave_an_agent_behind_which_inherits_nothing_of_the_server(node, command):
    """As gpg and ssh do. This one ends with the folder's file `stay`, and keeps the standard error of the command open."""
    (stay := command.folder / "stay").touch()
    command.do(
        'setsid bash -c "echo \\$\\$ >>agents; while [ -e stay ]; do sleep 1; done" </dev/null >/dev/null &\nexec ./works "$1"'
    )
    try:
        agent = int(wait_for("an agent runs", lambda: command.noted("agents"))[0])
        assert set(descriptors(agent)) <= {0, 1, 2}, descriptors(agent)
        wait_for("more checks have run", lambda: len(command.noted("agents")) >= 6, patience=60)
        assert node.key_findings() == set()
        node.restart()
        node.wait_key()
        node.objects.check()
    finally:
        stay.unlink()
    wait_for("no thread waits for them", lambda: "key-command" not in thread_names(node.process.pid).values())


@pytest.mark.long
@pytest.mark.parametrize(
    "trace",
    [
        'set -x; key=$(base64); false "$key"',
        "echo \"cannot wrap $(od -An -v -tx1 | tr -d ' \\n')\" >&2",
        "od -An -v -c -w80 >&2",
        'xargs printf \'{"key":"%s"}\' >&2',
        "cat >&2",
    ],
    ids=["base64", "hex", "with spaces", "in JSON", "as it is"],
)
def test_a_key_that_a_command_traces_reaches_neither_the_log_nor_a_finding(node, command, trace):
    (key,) = node.exported()
    command.do(f'[ "$1" = unwrap ] && exec ./works unwrap\n({trace})\nexit 3')
    shown = node.wait_cause(CHECK_FAILING, "failed") + node.run("encryption") + node.log.read_text(errors="replace")
    assert not holds_key(shown, [key]) and not holds_key(shown.replace(" ", ""), [key]), shown


@pytest.mark.long
@pytest.mark.parametrize(
    "lines",
    [
        "exec cat",
        '[ "$1" = wrap ] && exec base64; exec base64 -d',
        '[ "$1" = wrap ] && { echo wrapped; exec cat; }; exec tail -n +2',
        '[ "$1" = wrap ] && exec ./works wrap; openssl rand -hex 32',
        '[ "$1" = wrap ] && exec ./works wrap; exit 3',
        '[ "$1" = wrap ] && { cat >kept; exit; }; exec cat kept',
    ],
    ids=["unchanged", "in base64", "after a line", "another key", "no way back", "nothing"],
)
def test_a_plain_key_is_replaced_only_by_a_file_that_hides_it_and_unwraps_to_it(tmp_path, command, lines):
    command.do(lines)
    with Wrapping(tmp_path, command.flags) as node:
        done = node.local("cluster", "init", *node.dirs, "--internal-addr", node.internal, *command.flags)
        assert done.returncode != 0 and str(command.path) in done.stderr and node.key_files() == {}, done

        node.key_flags = ()
        node.start()
        objects, files = Objects(node).put("first", ServerSideEncryption="AES256"), node.key_files()
        node.key_flags = command.flags
        node.restart()
        node.wait_cause(CHECK_FAILING, str(command.path))
        objects.check()
        assert node.key_files() == files and EXPOSED in node.key_findings()


@pytest.mark.long
@pytest.mark.parametrize("call", [1, 2, 3, 4])
def test_a_crash_at_any_call_of_the_command_loses_no_key(tmp_path, command, call):
    """While the plain keys of two directories are wrapped. The command stops at that call, and the server is killed."""
    with Wrapping(tmp_path, (), dirs=2, extra=OFTEN) as node:
        node.start()
        objects = Objects(node).put("first", ServerSideEncryption="AES256")
        node.run("kms", "rotate-root-key")
        assert node.stop() == 0
        keys, node.key_flags = node.exported(), command.flags
        command.do(f'echo >>calls; [ $(wc -l <calls) = {call} ] && exec flock lock false; exec ./works "$1"')
        with locked(command.folder / "lock"):
            node.launch()
            wait_for("the command is at that call", lambda: len(command.noted("calls")) >= call, pause=0.005)
            node.kill()
        command.work()
        node.start()
        objects.check()
        wait_for("all files are wrapped", node.is_wrapped)
        assert set(node.exported()) == set(keys)
        node.wait_findings(EXPOSED)
        assert_nowhere(keys, tmp_path)


@contextlib.contextmanager
def locked(path: pathlib.Path):
    with path.open("w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


@pytest.mark.long
def test_what_is_no_program_is_refused_at_once(tmp_path, command):
    node = Wrapping(tmp_path, ())
    for path in (tmp_path / "absent", command.folder, command.passphrase, f"{command.path} --flag", ""):
        assert "--key-command" in node.refused_start("--key-command", path, code=USAGE)
    assert not node.dirs[0].exists()
