//! `~` at the beginning of a path that no shell has seen: in a file, in the environment, or after `--flag=`.

use std::path::{Path, PathBuf};

use clap::Command;
use clap::builder::{PathBufValueParser, TypedValueParser, ValueParser};

/// Replaces a leading `~` by the home directory, and refuses what else only a shell would expand.
pub fn expand(path: PathBuf) -> Result<PathBuf, String> {
    require_local(&path)?;
    let first = path.iter().next().and_then(|first| first.to_str()).unwrap_or_default();
    if first != "~" && !(first.starts_with(['~', '$']) && path.iter().count() > 1) {
        return Ok(path);
    }
    // A path of this literal name exists, and a server may keep its data there. Expanding it would start the server
    // with an empty store.
    if path.symlink_metadata().is_ok() {
        eprintln!("bixi: warning: ./{0} exists, so {0} is not expanded; write ./{0}, or move it", path.display());
        return Ok(path);
    }
    let Ok(rest) = path.strip_prefix("~") else {
        return Err(format!("{first} is not expanded here; write the whole path, or begin with ~/"));
    };
    let home = std::env::home_dir().filter(|home| home != Path::new(""));
    home.map(|home| home.join(rest)).ok_or_else(|| "~ stands for nothing, since HOME is not set".to_owned())
}

/// A server creates its directories, so it would otherwise store in one that is named like a URL or like MinIO's ranges.
fn require_local(path: &Path) -> Result<(), &'static str> {
    let text = path.to_string_lossy();
    let mut in_braces = text.split('{').skip(1).filter_map(|rest| Some(rest.split_once('}')?.0));
    if path.symlink_metadata().is_ok() {
        Ok(())
    } else if text.trim().is_empty() {
        Err("the path is blank")
    } else if text.contains("://") {
        Err("it is a URL; give a path on this machine")
    } else if in_braces.any(|inner| inner.contains("..") || inner.contains(',')) || text.contains('*') {
        Err("ranges and patterns are not expanded here; write each path")
    } else {
        Ok(())
    }
}

/// Has every path among the arguments of `command` and its subcommands go through [`expand`].
pub fn expand_in_arguments(command: Command) -> Command {
    let expanding = |argument: clap::Arg| {
        let is_path = argument.get_value_parser().type_id() == ValueParser::path_buf().type_id();
        if is_path { argument.value_parser(PathBufValueParser::new().try_map(expand)) } else { argument }
    };
    command.mut_args(expanding).mut_subcommands(expand_in_arguments)
}
