//! `--key-command`: a program of the operator wraps and unwraps root keys, by a TPM or a key service of any kind.
//!
//! It gets `wrap` or `unwrap` as its only argument. Keys travel only through its standard input and output, because other users
//! of the machine can read arguments and the environment.

use std::io::{Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{ChildStderr, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crypto::secret::Secret;
use futures_util::future::LocalBoxFuture;
use node::directories::key_source::{Direction, KeyWrapper, WRAPPED_LEN_MAX};
use platform::Platform;
use proto::protection::KeyHolder;
use tokio::sync::oneshot;

const TIMEOUT: Duration = Duration::from_secs(10);
/// How much of its standard error a message quotes.
const QUOTED_CHARS_MAX: usize = 200;
/// A word of this length may be a key in some encoding, so it is not quoted.
const SECRET_CHARS_MIN: usize = 40;
/// A line that holds so many digits of the key in a row is not quoted at all.
const SHARED_DIGITS_MIN: usize = 8;
const ERRORS_POLL_MS: i32 = 20;

pub struct KeyCommand(pub PathBuf);

struct CommandOutput {
    status: ExitStatus,
    output: Secret<Vec<u8>>,
    errors: Secret<Vec<u8>>,
}

/// Kills the command with all that it has started, unless it has ended.
struct Running(Option<u32>);

impl KeyWrapper for KeyCommand {
    fn holder(&self) -> KeyHolder {
        KeyHolder::Command
    }

    fn location(&self) -> String {
        self.0.display().to_string()
    }

    fn call<'a>(
        &'a self,
        platform: &'a Platform,
        direction: Direction,
        bytes: &'a [u8],
    ) -> LocalBoxFuture<'a, Result<Secret<Vec<u8>>, String>> {
        Box::pin(async move {
            let (mut running, end) =
                start(&self.0, direction, bytes).map_err(|error| format!("it cannot be started: {error}"))?;
            let ended = platform.clock().timeout(TIMEOUT, end).await;
            let ended = ended.map_err(|_| format!("it has not ended within {} seconds", TIMEOUT.as_secs()))?;
            running.0 = None;
            let ended = ended.map_err(std::io::Error::other).flatten().map_err(|error| error.to_string())?;
            if ended.output.expose().len() > WRAPPED_LEN_MAX {
                return Err(format!("it writes more than {WRAPPED_LEN_MAX} bytes"));
            }
            if ended.status.success() {
                return Ok(ended.output);
            }
            Err(describe_failure(&ended, if direction == Direction::Wrap { bytes } else { ended.output.expose() }))
        })
    }

    fn version<'a>(&self, _: &'a [u8]) -> Option<&'a [u8]> {
        None
    }
}

/// The command gets threads of its own: one that hangs must not hold up the pool that RocksDB uses.
#[expect(clippy::disallowed_methods, reason = "the operator's program is no part of a simulation")]
fn start(
    program: &Path,
    direction: Direction,
    input: &[u8],
) -> std::io::Result<(Running, oneshot::Receiver<std::io::Result<CommandOutput>>)> {
    let mut command = Command::new(program);
    command.arg(if direction == Direction::Wrap { "wrap" } else { "unwrap" }).env_remove("BIXI_ROOT_SECRET_KEY");
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0).spawn()?;
    let running = Running(Some(child.id()));
    let input = Secret::new(input.to_vec());
    let (sender, end) = oneshot::channel();
    let mut stdin = child.stdin.take().expect("it is piped");
    let stdout = child.stdout.take().expect("it is piped");
    let stderr = child.stderr.take().expect("it is piped");
    let wait = move || {
        let has_ended = AtomicBool::new(false);
        std::thread::scope(|threads| {
            // A command that fails may not read its input.
            threads.spawn(move || _ = stdin.write_all(input.expose()));
            let errors = threads.spawn(|| read_errors(stderr, &has_ended));
            let output = read_bounded(stdout);
            let status = child.wait();
            has_ended.store(true, Ordering::Release);
            let errors = errors.join().expect("reading does not panic");
            _ = sender.send(status.map(|status| CommandOutput { status, output, errors }));
        });
    };
    std::thread::Builder::new().name("key-command".to_owned()).spawn(wait)?;
    Ok((running, end))
}

fn read_bounded(pipe: impl Read) -> Secret<Vec<u8>> {
    let mut bytes = Secret::new(Vec::with_capacity(WRAPPED_LEN_MAX + 1));
    _ = pipe.take(WRAPPED_LEN_MAX as u64 + 1).read_to_end(bytes.expose_mut());
    bytes
}

/// The first bytes of the standard error. It does not wait for its end: an agent that the command leaves behind, as ssh and gpg
/// do, may keep it open.
fn read_errors(mut pipe: ChildStderr, has_ended: &AtomicBool) -> Secret<Vec<u8>> {
    let mut kept = Secret::new(Vec::with_capacity(WRAPPED_LEN_MAX));
    let mut piece = Secret::new(vec![0; WRAPPED_LEN_MAX]);
    loop {
        let is_last = has_ended.load(Ordering::Acquire);
        let mut ready = libc::pollfd { fd: pipe.as_raw_fd(), events: libc::POLLIN, revents: 0 };
        // SAFETY: it is given one `pollfd`, which lives during the call.
        if unsafe { libc::poll(&raw mut ready, 1, if is_last { 0 } else { ERRORS_POLL_MS }) } > 0 {
            let Ok(len @ 1..) = pipe.read(piece.expose_mut()) else { return kept };
            let room = WRAPPED_LEN_MAX - kept.expose().len();
            kept.expose_mut().extend_from_slice(&piece.expose()[..len.min(room)]);
        }
        if is_last {
            return kept;
        }
    }
}

/// A script that traces its lines prints the key too, and the message goes to logs and to the console.
fn describe_failure(ended: &CommandOutput, key: &[u8]) -> String {
    let errors = Secret::new(String::from_utf8_lossy(ended.errors.expose()).into_owned());
    let line = errors.expose().lines().rfind(|line| !line.trim().is_empty()).unwrap_or_default();
    let may_be_key = |word: &str| {
        let mut runs = word.split(|letter: char| !letter.is_ascii_alphanumeric() && !matches!(letter, '+' | '/'));
        runs.any(|run| run.len() >= SECRET_CHARS_MIN)
    };
    // Bytes that are no text decode to arbitrary characters.
    let is_text = str::from_utf8(ended.errors.expose()).is_ok();
    let is_gap =
        |letter: char| letter.is_whitespace() || cli::output::is_unsafe(letter) || !is_text && !letter.is_ascii();
    let words = line.split(is_gap).filter(|word| !word.is_empty());
    let said = Vec::from_iter(words.map(|word| if may_be_key(word) { "(left out)" } else { word })).join(" ");
    let joined = Vec::from_iter(said.bytes().filter(u8::is_ascii_alphanumeric));
    let is_of_key = |part: &[u8]| key.windows(part.len()).any(|digits| digits.eq_ignore_ascii_case(part));
    let said: String = said.chars().take(QUOTED_CHARS_MAX).collect();
    if said.is_empty() || joined.windows(SHARED_DIGITS_MIN).any(is_of_key) {
        format!("it has failed ({})", ended.status)
    } else {
        format!("it has failed ({}): {said}", ended.status)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(group) = self.0.and_then(|id| i32::try_from(id).ok()) {
            // SAFETY: it only sends a signal, to the process group that the command was started in.
            unsafe { libc::kill(-group, libc::SIGKILL) };
        }
    }
}
