//! Reads the file with `access_key=` and `secret_key=` lines that a server keeps in its first
//! directory, as a shell would read it. The secret is never printed.

use std::path::{Path, PathBuf};

use crypto::secret::Secret;
use s3_gateway::auth::signer::Credentials;

use super::failure::Failure;
use super::package::PackageSettings;
use super::text_file;
use crate::args::CREDENTIALS_FILE;

/// A single quote inside a shell's single quotes.
const QUOTE: &str = r"'\''";
/// Semicolons tried as the end of one command; each costs a pass over the line.
const COMMANDS_MAX: usize = 256;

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
    let text = text_file::read(path).map_err(|error| {
        let sudo = if error.kind() == std::io::ErrorKind::PermissionDenied { "use sudo, or " } else { "" };
        Failure::usage(format!(
            "cannot read credentials {shown}: {error}; {sudo}name the file with --credentials or BIXI_CREDENTIALS \
             (a server keeps it in its first directory)"
        ))
    })?;
    parse(&text).map_err(|why| Failure::usage(format!("credentials {shown} {why}")))
}

/// The contents of a credentials file. Shells read it too, so a secret with characters special to them is quoted.
pub fn text(access_key: &str, secret_key: &str) -> String {
    let is_plain = secret_key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.@+/=,:%".contains(&byte));
    let secret_key = if is_plain { secret_key.to_owned() } else { format!("'{}'", secret_key.replace('\'', QUOTE)) };
    format!("access_key={access_key}\nsecret_key={secret_key}\n")
}

/// The last assignment of a name counts.
fn parse(text: &str) -> Result<Credentials, String> {
    let (mut access_key, mut secret_key) = (String::new(), String::new());
    for (index, line) in text.lines().map(str::trim).enumerate() {
        for (name, value) in assignments(line).map_err(|why| format!("cannot be used: line {} {why}", index + 1))? {
            match name.as_str() {
                "access_key" => access_key = value,
                "secret_key" => secret_key = value,
                _ => {}
            }
        }
    }
    if access_key.is_empty() || secret_key.is_empty() {
        return Err("need the lines access_key=... and secret_key=...".into());
    }
    Ok(Credentials { access_key, secret_key: Secret::new(secret_key) })
}

/// What a line assigns. A shell would not take `name = value`, or a bare value with spaces or a lone quote; they are
/// read too.
fn assignments(line: &str) -> Result<Vec<(String, String)>, &'static str> {
    let Some((name, value)) = line.strip_prefix("export ").unwrap_or(line).split_once('=') else {
        return Ok(Vec::new());
    };
    let (name, value) = (name.trim(), value.trim());
    let is_key = ["access_key", "secret_key"].contains(&name);
    if is_key && ["${", "$(", "$'", "\"$", "`"].iter().any(|expansion| value.starts_with(expansion)) {
        return Err("needs a shell to expand it; write the key itself, in single quotes");
    }
    match as_shell(line).or_else(|| as_shell(&format!("{name}={value}"))) {
        Some(assigned) => Ok(assigned),
        None if is_key && value.starts_with(['"', '\'']) => Err("has a quote that is not closed, or text after it"),
        None => Ok(vec![(name.to_owned(), value.to_owned())]),
    }
}

/// `None` unless the line has only assignments, `export` and a comment.
fn as_shell(line: &str) -> Option<Vec<(String, String)>> {
    let is_name =
        |name: &str| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    let (mut assigned, mut rest) = (Vec::new(), line);
    while !rest.is_empty() {
        // A semicolon ends a command unless it is quoted or in a comment. Only then does a word after it count.
        let ends_command = |at: &usize| {
            let words = |text: String| shlex::split(&text).map(|words| words.len());
            words(rest[..*at].to_owned()).is_some_and(|count| words(format!("{} x", &rest[..*at])) == Some(count + 1))
        };
        let end = rest.match_indices(';').map(|(at, _)| at).take(COMMANDS_MAX).find(ends_command).unwrap_or(rest.len());
        let words = shlex::split(&rest[..end])?;
        let is_export = words.first().is_some_and(|word| word == "export");
        for word in &words[usize::from(is_export)..] {
            match word.split_once('=') {
                Some((name, value)) if is_name(name) => assigned.push((name.to_owned(), value.to_owned())),
                None if is_export && is_name(word) => {}
                _ => return None,
            }
        }
        rest = rest.get(end + 1..).unwrap_or_default();
    }
    Some(assigned)
}

#[cfg(test)]
mod tests {
    use super::{parse, text};

    fn secret(line: &str) -> String {
        parse(&format!("access_key=BXA\n{line}\n")).unwrap().secret_key.expose().clone()
    }

    #[test]
    fn both_lines_are_needed() {
        let found = parse("# keys\naccess_key=BXA\nsecret_key=a=b/+\n").unwrap();
        assert_eq!((found.access_key.as_str(), found.secret_key.expose().as_str()), ("BXA", "a=b/+"));
        assert!(parse("access_key=BXA\n").is_err());
        assert!(parse("access_key=\nsecret_key=\n").is_err());
    }

    #[test]
    fn what_is_written_is_read_back() {
        for odd in ["it's", "a b # c", "$(x)", "\"q\"", r"back\slash", "a;b", "#"] {
            assert_eq!(parse(&text("BXA", odd)).unwrap().secret_key.expose(), odd);
        }
    }

    #[test]
    fn a_bare_value_that_no_shell_takes_is_read_as_it_stands() {
        for bare in ["it's", "two words", "a;b", "a#b", "a$b"] {
            assert_eq!(secret(&format!("secret_key={bare}")), bare);
        }
        assert_eq!(secret("secret_key = \"a b\" # old; secret_key=c"), "a b");
    }
}
