//! Where Hadoop's client keeps its trash. A rename stays within its tree, so each tree has a trash for each of Hadoop's users.

use serde_json::{Value, json};

use super::call::{HdfsCall, to_list_names};
use super::errors::HdfsResult;
use super::request::HdfsPath;

/// `user.name` only names the directory, so that one user's `expunge` spares the trash of the others. It grants nothing.
pub fn root_in(call: &HdfsCall, tree: &str) -> HdfsResult<HdfsPath> {
    HdfsPath::parse(&format!("/{tree}/.Trash/{}", call.request.text("user.name").unwrap_or("")))
}

/// The user's trash in each tree in which it exists, and the sender may list it.
pub async fn roots(call: &mut HdfsCall) -> HdfsResult<Value> {
    let mut found = Vec::new();
    for tree in call.own_trees().await? {
        call.s3.meter.pace(1, 0).await?;
        let root = root_in(call, &tree.name)?;
        let tree = match call.authorize(&tree, to_list_names(&root.prefix())).await {
            Err(error) if error.is_denial() => continue,
            tree => tree?,
        };
        if call.objects().stat_path(&tree, &root.key).await?.found.is_some_and(|entry| entry.directory.is_some()) {
            found.push(json!({"path": root.to_string(), "isdir": true}));
        }
    }
    Ok(json!({"Paths": found}))
}
