//! `bixi remote`.

use std::path::{Path, PathBuf};

use admin_api::remotes::{AddRemote, ConfigureRemote, ListRemotes, Remote, RemoteProbe, RemoteSettings, RemoveRemote};
use clap::{Args, Subcommand};
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::flags::{ChangeArgs, ReadArgs};
use cli::input::authorities;
use cli::input::secrets::{self, SecretInput};
use cli::output::{end_dry_run, print_change, print_result, printable, table};
use platform::{Platform, text_file};
use types::size::{format_size, parse_size};

use super::replication;

/// `bixi remote ...`.
#[derive(Subcommand)]
pub enum RemoteCommand {
    /// Add a bucket of any S3 store, after a test write. It asks for the key's secret
    #[command(mut_arg("access_key", |argument| argument.required(true)))]
    Add {
        /// What this cluster calls it
        name: String,
        /// https://HOST/BUCKET, or https://HOST/BUCKET/PREFIX
        url: String,
        /// Send requests to BUCKET.HOST; this is always so for Alibaba's OSS
        #[arg(long)]
        virtual_hosted: bool,
        /// Only restore from it. It may belong to another cluster
        #[arg(long, conflicts_with = "take_over")]
        read_only: bool,
        /// Write to it although another cluster did. That one stops its backups
        #[arg(long)]
        take_over: bool,
        #[command(flatten)]
        settings: SettingsArgs,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// List the remotes, and whether they work
    List(ReadArgs),
    /// Show how far each bucket with replication rules is sent
    Status(ReadArgs),
    /// List the versions of a bucket that could not be replicated, and why
    Failed {
        /// The remote
        name: String,
        /// The bucket
        bucket: String,
        #[command(flatten)]
        read: ReadArgs,
    },
    /// Change a remote's address, key, region, certificates, bandwidth or accounts
    Set {
        /// The remote
        name: String,
        /// A new address, to which all its data has been copied or moved
        #[arg(long)]
        url: Option<String>,
        /// Whether requests go to BUCKET.HOST
        #[arg(long, value_name = "true|false")]
        virtual_hosted: Option<bool>,
        /// Forget the certificates of --remote-ca-file, and trust those that the server's machine trusts
        #[arg(long, conflicts_with = "remote_ca_file")]
        no_remote_ca: bool,
        #[command(flatten)]
        settings: SettingsArgs,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Remove a remote. What lies there stays
    Remove {
        /// The remote
        name: String,
        /// The remote is gone for good: remove it although objects lie there. They can never be read again
        #[arg(long)]
        lose_cold_data: bool,
        #[command(flatten)]
        change: ChangeArgs,
    },
}

#[derive(Args)]
#[group(skip)]
pub struct SettingsArgs {
    /// A key of the other store that may read, write, list and delete there
    #[arg(long, value_name = "KEY")]
    access_key: Option<String>,
    /// A file with its secret, or - for standard input; else BIXI_REMOTE_SECRET_KEY, or a prompt
    #[arg(long, value_name = "FILE")]
    secret_key_file: Option<PathBuf>,
    /// The region for which requests are signed [default: us-east-1]
    #[arg(long)]
    region: Option<String>,
    /// Certificates in PEM to trust for the other store; without it those that the server's machine trusts
    #[arg(long, value_name = "FILE")]
    remote_ca_file: Option<PathBuf>,
    /// Bytes a second to and from it, like 20M; 0 for no limit [default: 0]
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    bandwidth: Option<u64>,
    /// A tenant whose buckets may replicate to it; repeat it for several, and give root for none. The root account always may
    #[arg(long = "account", value_name = "NAME")]
    accounts: Option<Vec<String>>,
    /// A file with the session token of a temporary key; else BIXI_REMOTE_SESSION_TOKEN
    #[arg(long, value_name = "FILE")]
    session_token_file: Option<PathBuf>,
    /// Reach it through this HTTP proxy, like http://proxy:3128 or http://USER:PASSWORD@proxy:3128; '' for none
    #[arg(long, value_name = "URL")]
    proxy: Option<String>,
    /// The other store's storage class for cold data, like STANDARD_IA; '' for its default
    #[arg(long, value_name = "CLASS")]
    storage_class: Option<String>,
}

pub fn session_token(file: Option<&Path>) -> Result<Option<String>, Failure> {
    let Some(file) = file else {
        return secrets::variable("BIXI_REMOTE_SESSION_TOKEN");
    };
    let text =
        text_file::read(file).map_err(|error| Failure::usage(format!("cannot read --session-token-file: {error}")))?;
    if text.trim().is_empty() {
        return Err(Failure::usage(format!(
            "--session-token-file {} is empty; leave it out for a key without a token",
            file.display()
        )));
    }
    Ok(Some(text.trim().to_owned()))
}

impl SettingsArgs {
    fn read(self) -> Result<RemoteSettings, Failure> {
        let SettingsArgs {
            access_key,
            secret_key_file,
            region,
            remote_ca_file,
            bandwidth,
            accounts,
            session_token_file,
            proxy,
            storage_class,
        } = self;
        let input = SecretInput {
            name: "secret key",
            flag: "--secret-key-file",
            file: secret_key_file.as_deref(),
            variable: "BIXI_REMOTE_SECRET_KEY",
        };
        let secret_key = if access_key.is_some() || secret_key_file.is_some() { Some(input.required()?) } else { None };
        let ca_pem = remote_ca_file.map(|path| authorities::read("--remote-ca-file", &path)).transpose()?;
        let has_new_key = secret_key.is_some() || session_token_file.is_some();
        let session_token = if has_new_key { session_token(session_token_file.as_deref())? } else { None };
        Ok(RemoteSettings {
            access_key,
            secret_key,
            region,
            ca_pem,
            bandwidth,
            accounts,
            session_token,
            proxy,
            storage_class,
        })
    }
}

pub async fn run(platform: Platform, command: RemoteCommand) -> Result<(), Failure> {
    match command {
        RemoteCommand::Add { name, url, virtual_hosted, read_only, take_over, settings, change } => {
            let admin = Admin::new(&platform, &change.access)?;
            let request = AddRemote {
                name,
                url,
                virtual_hosted,
                settings: settings.read()?,
                read_only,
                take_over,
                dry_run: change.dry_run,
            };
            let added = admin.call(&request).await?.body;
            if change.dry_run {
                return end_dry_run(change.output, &format!("would add {}", describe(&added)));
            }
            let probe = added.probe.clone().unwrap_or_default();
            let next = if read_only || probe.has_backups { "restore" } else { "set" };
            let mut lines = vec![format!("Added {}.", describe(&added))];
            lines.extend(describe_probe(&probe).map(str::to_owned));
            lines.push(format!("Next: bixi backup {next} {}", printable(&added.name)));
            print_result(change.output, &added, &lines.join("\n"))
        }
        RemoteCommand::List(read) => {
            let list = Admin::new(&platform, &read.access)?.call(&ListRemotes).await?.body;
            let rows = Vec::from_iter(list.remotes.iter().map(row));
            let text = if rows.is_empty() {
                "There is no remote; see bixi remote add.".into()
            } else {
                table(&["NAME", "URL", "BANDWIDTH", "STATE"], &rows)
            };
            print_result(read.output, &list, &text)
        }
        RemoteCommand::Status(read) => replication::status(&platform, &read).await,
        RemoteCommand::Failed { name, bucket, read } => replication::failed(&platform, name, bucket, &read).await,
        RemoteCommand::Set { name, url, virtual_hosted, no_remote_ca, settings, change } => {
            let admin = Admin::new(&platform, &change.access)?;
            let mut settings = settings.read()?;
            if no_remote_ca {
                settings.ca_pem = Some(String::new());
            }
            let changed = admin
                .call(&ConfigureRemote { name, url, virtual_hosted, settings, dry_run: change.dry_run })
                .await?
                .body;
            print_change(&change, &describe(&changed), &changed)
        }
        RemoteCommand::Remove { name, lose_cold_data, change } => {
            let removed = Admin::new(&platform, &change.access)?
                .call(&RemoveRemote { name, lose_cold_data, dry_run: change.dry_run })
                .await?
                .body;
            let name = printable(&removed.name);
            if change.dry_run {
                return end_dry_run(change.output, &format!("would remove the remote {name}"));
            }
            print_result(
                change.output,
                &removed,
                &format!("Removed the remote {name}. What lies at {} stays there.", printable(&removed.url)),
            )
        }
    }
}

fn describe_probe(probe: &RemoteProbe) -> impl Iterator<Item = &'static str> {
    let has_versions = probe.versioning == Some(true);
    let lacks = |ability: Option<bool>| ability == Some(false);
    let frees_cold_data = !lacks(probe.lists_versions) && !lacks(probe.deletes_versions);
    let lines = [
        (probe.has_backups, "It has backups already. Restore what you need before you back up to it."),
        (
            lacks(probe.versioning),
            "Its bucket shows no versioning, so nothing is replicated to it. Backups and cold data work.",
        ),
        (has_versions, "Its bucket has versioning, so buckets can replicate to it."),
        (has_versions && lacks(probe.lists_versions), "The key cannot list versions, which restore --as-of needs."),
        (
            has_versions && frees_cold_data,
            "The key can delete versions, so they do not protect the backups if this key is stolen.",
        ),
        (
            has_versions && !frees_cold_data,
            "Deleted cold data stays there in old versions, which this key cannot remove.",
        ),
        (lacks(probe.keeps_tags), "It does not take tags with this key, so replicas cannot keep theirs."),
    ];
    lines.into_iter().filter_map(|(applies, line)| applies.then_some(line))
}

fn bandwidth(remote: &Remote) -> String {
    if remote.bandwidth == 0 { "no limit".to_owned() } else { format!("{}/s", format_size(remote.bandwidth)) }
}

fn describe(remote: &Remote) -> String {
    printable(&format!(
        "the remote {} at {} (key: {}, bandwidth: {})",
        remote.name,
        remote.url,
        remote.access_key,
        bandwidth(remote)
    ))
}

fn row(remote: &Remote) -> Vec<String> {
    let state =
        remote.problem.clone().unwrap_or_else(|| if remote.read_only { "read-only" } else { "works" }.to_owned());
    vec![remote.name.clone(), remote.url.clone(), bandwidth(remote), state]
}
