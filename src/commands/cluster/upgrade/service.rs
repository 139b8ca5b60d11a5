//! The systemd service of one node, on this machine or behind ssh. `service.sh` does the work there.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use cli::failure::Failure;
use cli::output::{printable, shell_word};
use crypto::hash::{hex_encode, sha256};

const SCRIPT: &str = include_str!("service.sh");
const PROGRAM_LEN_MAX: u64 = 1 << 30;

/// The program to install. It is held in memory, because the upgrade may replace its file.
pub struct Program {
    bytes: Vec<u8>,
    pub sha256: String,
}

impl Program {
    pub fn read(path: &Path) -> Result<Program, Failure> {
        let invalid = |why: String| Failure::usage(format!("--program {}: {why}", path.display()));
        let metadata = path.metadata().map_err(|error| invalid(error.to_string()))?;
        if !metadata.is_file() || metadata.len() > PROGRAM_LEN_MAX {
            return Err(invalid("it is not a program".to_owned()));
        }
        let bytes = std::fs::read(path).map_err(|error| invalid(error.to_string()))?;
        Ok(Program { sha256: hex_encode(&sha256(&bytes)), bytes })
    }
}

/// The main process of a service.
#[derive(PartialEq)]
pub struct Process {
    pid: String,
    /// The SHA-256 of the running program, which may differ from the file at `path`.
    pub sha256: String,
    pub path: String,
}

/// A way to control a node's service.
pub struct Service {
    /// A command that takes a shell line as one more argument.
    shell: Vec<String>,
    unit: String,
}

impl Service {
    /// `{node}` in `shell` and `unit` stands for the node's name.
    pub fn new(node: &str, shell: &str, unit: &str) -> Result<Service, Failure> {
        // The name comes from the network and becomes an argument of ssh.
        if node.starts_with('-') || shell_word(node) != node {
            return Err(Failure::conflict(format!("the name {node:?} cannot be passed to a command")));
        }
        let shell = shlex::split(&shell.replace("{node}", node)).filter(|words| !words.is_empty());
        let shell = shell.ok_or_else(|| Failure::usage("--ssh takes a command, like 'ssh root@{node}'"))?;
        Ok(Service { shell, unit: unit.replace("{node}", node) })
    }

    /// The process, if it serves the directory: a machine may run the unit for another cluster.
    pub fn serving(&self, dir: &str) -> Result<Process, Failure> {
        self.run("verify", &[dir], &[])?;
        self.inspect()
    }

    pub fn inspect(&self) -> Result<Process, Failure> {
        let output = self.run("inspect", &[], &[])?;
        // A login shell may print lines of its own first.
        match output.lines().collect::<Vec<_>>()[..] {
            [.., pid, sha256, path] => Ok(Process { pid: pid.into(), sha256: sha256.into(), path: path.into() }),
            _ => Err(Failure::failed(format!("{} did not run the command that it was given", self.shell[0]))),
        }
    }

    /// Puts the new program and a copy of the running one beside `path`. The service is not touched.
    pub fn stage(&self, path: &str, program: &Program) -> Result<(), Failure> {
        self.run("stage", &[path, &program.sha256], &program.bytes).map(drop)
    }

    /// Restarts the service with the staged program.
    pub fn switch(&self, path: &str) -> Result<(), Failure> {
        self.run("switch", &[path], &[]).map(drop)
    }

    /// Restarts the service with the program that ran before.
    pub fn restore(&self, path: &str) -> Result<(), Failure> {
        self.run("restore", &[path], &[]).map(drop)
    }

    fn run(&self, verb: &str, arguments: &[&str], input: &[u8]) -> Result<String, Failure> {
        let words = [&["sh", "-c", SCRIPT, "bixi", verb, &self.unit], arguments].concat();
        let line = words.into_iter().map(shell_word).collect::<Vec<_>>().join(" ");
        let failed = |error| Failure::caused(&format!("cannot run {}", self.shell[0]), &error);
        let mut command = Command::new(&self.shell[0]);
        command.args(&self.shell[1..]).arg(line).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().map_err(failed)?;
        // If the script ends early, its own message says more than the broken pipe.
        let _ = child.stdin.take().map(|mut stdin| stdin.write_all(input));
        let output = child.wait_with_output().map_err(failed)?;
        match String::from_utf8_lossy(&output.stderr).trim() {
            _ if output.status.success() => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
            "" => Err(Failure::failed(format!("{} ended with {}", self.shell[0], output.status))),
            why => Err(Failure::failed(printable(&why.replace('\n', " ")))),
        }
    }
}
