//! `bixi key create|list|delete`. A secret is shown once, when its key is made.

use admin_api::keys::{CreateKey, DeleteKey, Key, ListKeys, ONLY_ROOT_KEY};
use admin_api::secrets::RevokeHosts;
use clap::Subcommand;
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::flags::{ChangeArgs, Output, ReadArgs};
use cli::output::{end_dry_run, print_bytes, print_json, print_result, printable, table};
use platform::Platform;
use serde_json::json;

/// `bixi key ...`.
#[derive(Subcommand)]
pub enum KeyCommand {
    /// Make a key for a user; its secret is shown once
    Create {
        /// The key's owner; buckets belong to users. A key for root has the root user's rights
        #[arg(long)]
        user: String,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// List keys, without secrets
    #[command(visible_alias = "ls")]
    List(ReadArgs),
    /// Delete a key
    Delete {
        /// The access key id
        access_key: String,
        /// Also shut out the mounts, attached volumes and backups that got their certificates with it. Otherwise they work on
        /// for up to 30 days. It takes keys of IAM users too
        #[arg(long)]
        revoke_hosts: bool,
        /// With --revoke-hosts: the key was deleted earlier, or is that of a session. A session's id covers only the hosts of that
        /// one session, and does not end it
        #[arg(long, requires = "revoke_hosts")]
        even_if_unknown: bool,
        #[command(flatten)]
        change: ChangeArgs,
    },
}

pub async fn run(platform: Platform, command: KeyCommand) -> Result<(), Failure> {
    match command {
        KeyCommand::Create { user, change } => {
            let admin = Admin::new(&platform, &change.access)?;
            if change.dry_run {
                return end_dry_run(change.output, &format!("would be created: a key for {user}"));
            }
            let made = admin.call(&CreateKey { user }).await?;
            match change.output {
                Output::Json => print_json(&made.body),
                Output::Table => print_bytes(
                    format!(
                        "# user {}; the secret is not shown again\naccess_key={}\nsecret_key={}\n",
                        made.user, made.access_key, made.secret_key
                    )
                    .as_bytes(),
                ),
            }
        }
        KeyCommand::List(args) => {
            let found = Admin::new(&platform, &args.access)?.call(&ListKeys).await?;
            let keys = found.body.keys;
            match args.output {
                Output::Json => print_json(&json!({"schema": 1, "keys": keys})),
                Output::Table => print_bytes(as_table(&keys).as_bytes()),
            }
        }
        KeyCommand::Delete { access_key, revoke_hosts: true, even_if_unknown, change } => {
            revoke_hosts(&platform, RevokeHosts { access_key, even_if_unknown, dry_run: change.dry_run }, &change).await
        }
        KeyCommand::Delete { access_key, change, .. } => {
            let admin = Admin::new(&platform, &change.access)?;
            if change.dry_run {
                let found = admin.call(&ListKeys).await?;
                let keys = found.body.keys;
                if !keys.iter().any(|key| key.access_key == access_key.as_str()) {
                    return Err(Failure::not_found(format!("there is no key {access_key}")));
                }
                if keys.iter().filter(|key| key.is_root).map(|key| &key.access_key).eq([&access_key]) {
                    return Err(Failure::conflict(ONLY_ROOT_KEY));
                }
                return end_dry_run(change.output, &format!("would be deleted: {access_key}"));
            }
            admin.call_for_bytes(&DeleteKey { access_key: s3_client::uri::encode(&access_key) }).await?;
            print_result(
                change.output,
                &json!({"access_key": access_key, "state": "deleted"}),
                &format!("deleted key {access_key}"),
            )
        }
    }
}

async fn revoke_hosts(platform: &Platform, request: RevokeHosts, change: &ChangeArgs) -> Result<(), Failure> {
    let done = Admin::new(platform, &change.access)?.call(&request).await?;
    let key = printable(&request.access_key);
    if change.dry_run {
        let deleted = if done.is_deleted { ", and it would be deleted" } else { "" };
        return end_dry_run(change.output, &format!("would be revoked: the hosts of key {key}{deleted}"));
    }
    let state = if done.is_deleted { format!("deleted key {key}") } else { format!("no permanent key {key} exists") };
    let nodes = printable(&done.confirmed.join(", "));
    let mut text = if nodes.is_empty() { state } else { format!("{state}; its hosts are refused by: {nodes}") };
    if !done.is_deleted && request.even_if_unknown {
        text += "\nIf this is the id of a session, that session stays valid, and further sessions that it begins are not covered. \
                 Revoke the key that began it, or delete its role.";
    }
    if let Some(until_ms) = done.unnamed_certificates_until_ms {
        text += &format!(
            "\nUntil {}, a host may have a certificate from before the upgrade, which names no key. Only `bixi cluster \
             rotate-certificates --authority` is certain to shut it out.",
            s3_client::dates::iso8601(until_ms)
        );
    }
    print_result(change.output, &done.json, &text)?;
    if done.unconfirmed.is_empty() {
        return Ok(());
    }
    Err(Failure::partial(format!(
        "these nodes have not confirmed: {}. A stopped node admits no host until it knows, but one that is only cut off may still \
         serve them. Stop or reconnect it, and repeat the command to check",
        printable(&done.unconfirmed.join(", "))
    )))
}

fn as_table(keys: &[Key]) -> String {
    let created = |key: &Key| s3_client::dates::iso8601(key.created_ms);
    let root = |key: &Key| {
        match key {
            Key { is_root: true, .. } => "root",
            Key { is_foreign_root: true, .. } => "root of another cluster",
            _ => "",
        }
        .to_owned()
    };
    let rows: Vec<Vec<String>> =
        keys.iter().map(|key| vec![key.access_key.clone(), key.user.clone(), root(key), created(key)]).collect();
    table(&["ACCESS KEY", "USER", "ROLE", "CREATED"], &rows)
}
