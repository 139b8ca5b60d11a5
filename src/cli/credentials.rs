//! Reads the file with `access_key=` and `secret_key=` lines that a server keeps in its first
//! directory. The secret is never printed.

use std::path::{Path, PathBuf};

use crypto::secret::Secret;
use s3_gateway::auth::signer::Credentials;

use super::failure::Failure;
use super::package::PackageSettings;
use crate::args::CREDENTIALS_FILE;

/// A single quote inside a shell's single quotes.
const QUOTE: &str = r"'\''";

/// The file to read for `--credentials`: the packaged service's stands in for a default that does not exist.
pub fn locate(path: &Path) -> PathBuf {
    let is_missing_default = path == Path::new(CREDENTIALS_FILE) && !path.exists();
    let packaged = || Some(PackageSettings::read()?.dirs().first()?.join("credentials"));
    is_missing_default.then(packaged).flatten().unwrap_or_else(|| path.to_owned())
}

/// Reads a credentials file.
pub fn read(path: &Path) -> Result<Credentials, Failure> {
    let path = &locate(path);
    let shown = path.display();
    let text = std::fs::read_to_string(path).map_err(|error| {
        let sudo = if error.kind() == std::io::ErrorKind::PermissionDenied { "use sudo, or " } else { "" };
        Failure::usage(format!(
            "cannot read credentials {shown}: {error}; {sudo}name the file with --credentials or BIXI_CREDENTIALS \
             (a server keeps it in its first directory)"
        ))
    })?;
    parse(&text)
        .ok_or_else(|| Failure::usage(format!("credentials {shown} need the lines access_key=... and secret_key=...")))
}

/// The contents of a credentials file. Shells read it too, so a secret with characters special to them is quoted.
pub fn text(access_key: &str, secret_key: &str) -> String {
    let is_plain = secret_key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.@+/=,:%".contains(&byte));
    let secret_key = if is_plain { secret_key.to_owned() } else { format!("'{}'", secret_key.replace('\'', QUOTE)) };
    format!("access_key={access_key}\nsecret_key={secret_key}\n")
}

fn unquoted(value: &str) -> String {
    let quoted = value.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\''));
    quoted.map_or_else(|| value.to_owned(), |inner| inner.replace(QUOTE, "'"))
}

fn parse(text: &str) -> Option<Credentials> {
    let value = |name: &str| {
        let lines = text.lines().map(str::trim).filter(|line| !line.starts_with('#'));
        let mut pairs = lines.filter_map(|line| line.split_once('='));
        pairs.find(|(key, _)| key.trim() == name).map(|(_, value)| unquoted(value.trim()))
    };
    let (access_key, secret_key) = (value("access_key")?, value("secret_key")?);
    let complete = !access_key.is_empty() && !secret_key.is_empty();
    complete.then(|| Credentials { access_key, secret_key: Secret::new(secret_key) })
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn both_lines_are_needed() {
        let found = parse("# keys\naccess_key=BXA\nsecret_key=a=b/+\n").unwrap();
        assert_eq!((found.access_key.as_str(), found.secret_key.expose().as_str()), ("BXA", "a=b/+"));
        assert!(parse("access_key=BXA\n").is_none());
        assert!(parse("access_key=\nsecret_key=\n").is_none());
    }
}
