//! The startup banner, and the root user's key, which it shows once.

use std::path::Path;

use client::accounts::keys::AccessKey;
use node::NodeError;
use node::certificates::identity_files;
use node::directories::identity::DataDir;
use node::directories::naming::NodeFile;
use types::redundancy::Redundancy;

use crate::input::credentials;
use crate::output;

/// Writes the root user's key to every directory. Returns whether it is new to the first one.
pub async fn write_credentials(data_dirs: &[DataDir], root: &AccessKey) -> Result<bool, NodeError> {
    let text = credentials::text(&root.access_key, root.secret_key.expose());
    let mut is_new = false;
    for (at, data_dir) in data_dirs.iter().enumerate() {
        let written = match data_dir.disk.read_file(identity_files::CREDENTIALS).await {
            Ok(Some(stored)) if stored == text.as_bytes() => Ok(()),
            _ => {
                is_new |= at == 0;
                data_dir.disk.write_file(identity_files::CREDENTIALS, text.as_bytes()).await
            }
        };
        match written {
            // The banner points to the copy in the first directory.
            Err(error) if at == 0 => return Err(NodeError::new(error.to_string())),
            Err(error) => tracing::warn!(%error, "this directory does not have the root user's key"),
            Ok(()) => {}
        }
    }
    Ok(is_new)
}

/// The root user's key in the banner: the secret at the first start, later only its file.
pub struct RootCredentials<'a> {
    pub root: &'a AccessKey,
    /// It was not shown yet.
    pub is_new: bool,
    /// The server drew the secret; one that an operator chose is never shown.
    pub may_show: bool,
    pub file: &'a Path,
}

/// How many of `dirs` directories can be lost: with fewer of them than shards some hold several of a chunk.
pub fn survived(policy: Redundancy, dirs: usize) -> usize {
    policy.losses_on(dirs)
}

/// Prints the endpoints, and commands to try them.
pub fn print_banner(
    (endpoint, region): (&str, &str),
    admin: &str,
    shown: &RootCredentials<'_>,
    policy: Redundancy,
    (dirs, replicas): (usize, usize),
    node: Option<&NodeFile>,
    nfs_commands: &str,
) {
    let losses = if node.is_some() { policy.parity() } else { survived(policy, dirs) };
    let safety = if dirs == 0 {
        "NOTHING IS STORED HERE: the cluster has removed this node. To join again: `bixi cluster join` with empty \
         directories"
            .to_owned()
    } else if let Some(own) = node {
        let warning = if losses == 0 { "ONE COPY ONLY: losing a disk loses data. " } else { "" };
        format!("{warning}{policy}; node {} is reached by the others at {}", own.name, own.internal)
    } else if losses == 0 {
        format!(
            "ONE COPY ONLY ({policy}): losing {} loses data. Give 3 or more directories for redundancy.",
            if dirs == 1 { "this directory" } else { "a directory" }
        )
    } else {
        // With metadata on three directories, two losses may take its majority.
        let metadata =
            if replicas >= 3 { "of 1 of its three" } else { "of none yet: it is about to be copied to others" };
        format!("{policy}: data survives the loss of {losses} directories, metadata {metadata}")
    };
    // The path as invoked, because the program may not be on `PATH`.
    let program = std::env::args().next().unwrap_or_else(|| "bixi".to_owned());
    let key = &shown.root.access_key;
    let file = shown.file.display();
    let (secret, exports) = if shown.is_new && shown.may_show {
        let secret = shown.root.secret_key.expose().as_str();
        (secret, format!("export AWS_ACCESS_KEY_ID={key} AWS_SECRET_ACCESS_KEY={secret}"))
    } else {
        let exports = "export AWS_ACCESS_KEY_ID=$access_key AWS_SECRET_ACCESS_KEY=$secret_key";
        (
            if shown.may_show { "shown at the first start" } else { "as given at the first start" },
            format!(". '{file}'; {exports}"),
        )
    };
    let founded = match shown.is_new && node.is_none() {
        true => "\n  cluster       new: there was none in these directories",
        false => "",
    };
    let text = format!(
        "\nBixi is ready.\n{founded}\
         \n  S3 endpoint   {endpoint}\n  admin         http://{admin}\n  console       http://{admin}/\
         \n  access key    {key}\n  secret key    {secret}\n  kept in       {file}\n  redundancy    {safety}\n\
         \nPaste this to try it:\n\
         \n  {exports} AWS_DEFAULT_REGION={region}\
         \n  aws --endpoint-url {endpoint} s3 mb s3://first\
         \n  aws --endpoint-url {endpoint} s3 cp README.md s3://first/\
         \n  aws --endpoint-url {endpoint} s3 ls s3://first/\n\
         \n  export BIXI_ADMIN_ADDR={admin} BIXI_CREDENTIALS={file}\
         \n  {program} status\n\
         \nAnd this to mount a file system:\n\
         \n  {program} bucket create files --kind tree && mkdir -p mnt && {program} mount files mnt --daemon\n\
         {nfs_commands}\nStop with Ctrl-C; start again with the same directories.\n",
    );
    // A closed standard output is no reason to stop serving.
    let _ = output::print_bytes(text.as_bytes());
}

#[cfg(test)]
mod tests {
    use super::survived;

    #[test]
    fn losses_that_are_survived_are_counted_with_the_directories_there_are() {
        let survives = |policy: &str, dirs| survived(policy.parse().expect("a policy"), dirs);
        assert_eq!([1, 2, 3, 9].map(|dirs| survives("copies:3", dirs)), [0, 1, 2, 2]);
        assert_eq!([1, 2, 3, 5, 6].map(|dirs| survives("ec:4+2", dirs)), [0, 0, 1, 1, 2]);
        assert_eq!(survives("copies:1", 5), 0);
    }
}
