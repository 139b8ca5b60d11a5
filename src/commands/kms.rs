//! `bixi kms create|list|disable|enable|rotate|delete|rotate-root-key|export-root-key|key-service-policy`.

mod export;

use admin_api::kms::{ChangeKmsKey, KmsKey, KmsKeyAction, ListKmsKeys, RotateRootKey};
use clap::{Args, Subcommand};
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::flags::{ChangeArgs, Output, ReadArgs};
use cli::output::{end_dry_run, print_bytes, print_json, print_result, print_would, table};
use node::transit::TransitKey;
use platform::Platform;
use serde_json::json;

/// `bixi kms ...`.
#[derive(Subcommand)]
pub enum KmsCommand {
    /// Make a key that S3 requests can name
    Create(KmsKeyArgs),
    /// List keys
    #[command(visible_alias = "ls")]
    List(ReadArgs),
    /// Refuse reads and writes of a key's objects until it is enabled again
    Disable(KmsKeyArgs),
    /// Take a disabled key back into use
    Enable(KmsKeyArgs),
    /// Give a key a new version for new objects; existing objects stay readable
    Rotate(KmsKeyArgs),
    /// Delete a key; its objects can never be read again
    Delete {
        #[command(flatten)]
        key: KmsKeyArgs,
        /// Yes, I mean it
        #[arg(long)]
        yes: bool,
    },
    /// Replace the root encryption key on all nodes, and wrap the keys of volumes and objects by the new one
    RotateRootKey(ChangeArgs),
    /// On a node: print the root encryption keys in plain, the one in use first, to be kept in a safe
    ExportRootKey(export::ExportArgs),
    /// Print the policy that Vault or OpenBao must give to the token of --key-service
    KeyServicePolicy {
        /// The value of --key-service
        #[arg(value_name = "URL", env = "BIXI_KEY_SERVICE", hide_env_values = true)]
        url: String,
    },
}

/// A command that changes one key.
#[derive(Args, Clone, Debug)]
pub struct KmsKeyArgs {
    /// The key's name: letters, digits and -_.
    pub name: String,
    #[command(flatten)]
    pub change: ChangeArgs,
}

pub async fn run(platform: Platform, command: KmsCommand) -> Result<(), Failure> {
    let (key, action, state) = match command {
        KmsCommand::List(args) => return list(&platform, &args).await,
        KmsCommand::RotateRootKey(change) => return rotate_root_key(&platform, &change).await,
        KmsCommand::ExportRootKey(args) => return export::run(&platform, &args).await,
        KmsCommand::KeyServicePolicy { url } => {
            return print_bytes(TransitKey::parse(&url).map_err(Failure::usage)?.policy().as_bytes());
        }
        KmsCommand::Create(key) => (key, KmsKeyAction::Create, "created"),
        KmsCommand::Disable(key) => (key, KmsKeyAction::Disable, "disabled"),
        KmsCommand::Enable(key) => (key, KmsKeyAction::Enable, "enabled"),
        KmsCommand::Rotate(key) => (key, KmsKeyAction::Rotate, "rotated"),
        KmsCommand::Delete { key, yes } if yes || key.change.dry_run => (key, KmsKeyAction::Delete, "deleted"),
        KmsCommand::Delete { .. } => {
            return Err(Failure::usage(
                "the objects of a deleted key can never be read again; add --yes, or disable it",
            ));
        }
    };
    change(&platform, key, action, state).await
}

async fn change(platform: &Platform, key: KmsKeyArgs, action: KmsKeyAction, state: &str) -> Result<(), Failure> {
    let KmsKeyArgs { name, change } = key;
    let admin = Admin::new(platform, &change.access)?;
    if change.dry_run {
        let exists = admin.call(&ListKmsKeys).await?.body.keys.iter().any(|key| key.name == name);
        match (action == KmsKeyAction::Create, exists) {
            (true, true) => return Err(Failure::conflict(format!("key {name} exists already"))),
            (false, false) => return Err(Failure::not_found(format!("there is no key {name}"))),
            _ => print_would(change.output, &format!("would be {state}: key {name}"))?,
        }
        return Err(Failure::would_change());
    }
    admin.call_for_bytes(&ChangeKmsKey { name: name.clone(), action }).await?;
    print_result(change.output, &json!({"name": name, "state": state}), &format!("{state} key {name}"))
}

async fn rotate_root_key(platform: &Platform, change: &ChangeArgs) -> Result<(), Failure> {
    let done = Admin::new(platform, &change.access)?.call(&RotateRootKey { dry_run: change.dry_run }).await?;
    let name = &done.name;
    let previous = &done.previous;
    let nodes = done.nodes;
    if change.dry_run {
        return end_dry_run(
            change.output,
            &format!("would be replaced on {nodes} nodes: root encryption key {previous}"),
        );
    }
    let text = format!(
        "replaced root encryption key {previous} by {name} on {nodes} nodes. Back the new key up now, and keep the old one \
         for older backups of the metadata"
    );
    print_result(change.output, &done.json, &text)
}

async fn list(platform: &Platform, args: &ReadArgs) -> Result<(), Failure> {
    let keys = Admin::new(platform, &args.access)?.call(&ListKmsKeys).await?.body.keys;
    if args.output == Output::Json {
        return print_json(&json!({"schema": 1, "keys": keys}));
    }
    let row = |key: KmsKey| {
        let state = if key.is_enabled { "enabled" } else { "disabled" };
        vec![key.name, state.to_owned(), key.versions.to_string(), s3_client::dates::iso8601(key.created_ms), key.arn]
    };
    let rows: Vec<Vec<String>> = keys.into_iter().map(row).collect();
    print_bytes(table(&["NAME", "STATE", "VERSIONS", "CREATED", "ARN"], &rows).as_bytes())
}
