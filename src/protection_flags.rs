//! The flags that protect what a process stores: the demand for encrypted disks, and the service that wraps the root key.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use clap::Args;
use clap::builder::BoolishValueParser;
use cli::failure::Failure;
use cli::output::shell_word;
use node::directories::encryption::DiskPolicy;
use node::directories::key_source::{KeySource, KeyWrapper};
use node::transit::{Transit, TransitKey};

use crate::key_command::KeyCommand;

#[derive(Args, Clone, Debug, Default)]
pub struct DiskEncryptionArgs {
    /// Refuse to write to a directory that is not on an encrypted disk
    #[arg(long, env = "BIXI_REQUIRE_ENCRYPTED_DISKS", value_parser = BoolishValueParser::new())]
    pub require_encrypted_disks: bool,
    /// Take this directory for encrypted, with what lies below it on the same file system: for ZFS, cloud disks and
    /// self-encrypting drives. May be repeated
    #[arg(long, value_name = "DIR", env = "BIXI_DECLARE_ENCRYPTED", value_delimiter = ',')]
    pub declare_encrypted: Vec<PathBuf>,
}

impl DiskEncryptionArgs {
    pub fn policy(&self) -> DiskPolicy {
        DiskPolicy { is_required: self.require_encrypted_disks, declared: self.declare_encrypted.clone() }
    }

    /// The flags as they are given to `bixi server`, each after a space.
    pub fn as_words(&self) -> String {
        let declare = |dir: &PathBuf| format!(" --declare-encrypted {}", shell_word(&dir.display().to_string()));
        let required = self.require_encrypted_disks.then(|| " --require-encrypted-disks".to_owned());
        required.into_iter().chain(self.declare_encrypted.iter().map(declare)).collect()
    }
}

#[derive(Args, Clone, Debug)]
pub struct KeyServiceArgs {
    /// Store the root encryption key only wrapped by this key of Vault's or OpenBao's transit engine, such as
    /// https://vault:8200/v1/transit/keys/bixi
    #[arg(long, value_name = "URL", env = "BIXI_KEY_SERVICE", hide_env_values = true)]
    pub key_service: Option<String>,
    /// File with the token for --key-service; it is read for every call
    #[arg(long, value_name = "FILE", env = "BIXI_KEY_TOKEN_FILE")]
    pub key_token_file: Option<PathBuf>,
    /// The certificate authorities of --key-service (PEM) [default: those of the machine]
    #[arg(long, value_name = "FILE", env = "BIXI_KEY_SERVICE_CA")]
    pub key_service_ca: Option<PathBuf>,
    /// Store the root encryption key only wrapped by this program. It gets `wrap` or `unwrap` as its argument, reads standard
    /// input and writes standard output. A plain key is 64 hex digits and a newline
    #[arg(long, value_name = "PROGRAM", env = "BIXI_KEY_COMMAND")]
    pub key_command: Option<PathBuf>,
    /// Seconds between two checks that the stored root keys can still be unwrapped
    #[arg(long, value_name = "SECONDS", env = "BIXI_KEY_CHECK_SECONDS", default_value_t = 3600)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub key_check_seconds: u64,
}

impl KeyServiceArgs {
    /// Where the root key is kept; `file` is `--root-key`. Refuses two sources, and flags that can never work. Whether the
    /// token is there and the service answers may change, so that is left to each call.
    pub fn source(&self, file: Option<&Path>) -> Result<KeySource, Failure> {
        let given = [
            file.map(|_| "--root-key"),
            self.key_service.as_ref().map(|_| "--key-service"),
            self.key_command.as_ref().map(|_| "--key-command"),
        ];
        if let [one, other, ..] = Vec::from_iter(given.into_iter().flatten())[..] {
            return Err(Failure::usage(format!("{one} and {other} are two sources for the root key; give only one")));
        }
        let wrapper: Rc<dyn KeyWrapper> = match (&self.key_service, &self.key_command) {
            (Some(url), _) => Rc::new(self.transit(url)?),
            _ if self.key_token_file.is_some() || self.key_service_ca.is_some() => {
                return Err(Failure::usage(
                    "--key-token-file and --key-service-ca are for --key-service, which is not given",
                ));
            }
            (None, Some(program)) => Rc::new(command(program)?),
            (None, None) => return Ok(file.map_or(KeySource::Directories, |path| KeySource::File(path.to_owned()))),
        };
        Ok(KeySource::Wrapper { wrapper, check_every: Duration::from_secs(self.key_check_seconds) })
    }

    /// The flags as they are given to `bixi server`, each after a space.
    pub fn as_words(&self) -> String {
        let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        let flags = [
            ("--key-service", self.key_service.clone()),
            ("--key-token-file", path(&self.key_token_file)),
            ("--key-service-ca", path(&self.key_service_ca)),
            ("--key-command", path(&self.key_command)),
        ];
        flags.into_iter().filter_map(|(flag, value)| Some(format!(" {flag} {}", shell_word(&value?)))).collect()
    }

    fn transit(&self, url: &str) -> Result<Transit, Failure> {
        let key = TransitKey::parse(url).map_err(|why| Failure::usage(format!("--key-service: {why}")))?;
        let token_file = self.key_token_file.clone();
        let token_file = token_file.ok_or_else(|| Failure::usage("--key-service needs --key-token-file FILE"))?;
        let given = self.key_service_ca.as_deref().map(crate::config::machine::read_authorities).transpose();
        let given = given.map_err(|why| Failure::usage(format!("--key-service-ca: {why}")))?;
        Ok(Transit { key, token_file, tls: given.or_else(node::gateways::system_tls) })
    }
}

#[expect(clippy::disallowed_methods, reason = "the operator's program")]
fn command(program: &Path) -> Result<KeyCommand, Failure> {
    let refuse = |why: &dyn std::fmt::Display| {
        Failure::usage(format!(
            "--key-command {}: {why}; give the path of a program, without arguments",
            program.display()
        ))
    };
    let path = std::path::absolute(program).map_err(|error| refuse(&error))?;
    let found = std::fs::metadata(&path).map_err(|error| refuse(&error))?;
    if found.is_file() && found.permissions().mode() & 0o111 != 0 {
        Ok(KeyCommand(path))
    } else {
        Err(refuse(&"it is not executable"))
    }
}
