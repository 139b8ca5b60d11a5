//! `bixi cluster rotate-secrets|exposed-secrets`: what an operator runs after the theft of a node or a disk.

use admin_api::secrets::{AcceptExposedSecrets, ExposedSecrets, ListExposedSecrets, RotateSecrets, RotatingNode};
use clap::Args;
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::flags::{Access, ChangeArgs};
use cli::output::{ask_to_type, end_dry_run, print_result, printable, shell_word, table};
use platform::Platform;

/// A rotation takes half a minute, and minutes if nodes are slow or there are many keys.
const TIMEOUT_MIN_S: u64 = 600;

#[derive(Args, Clone, Debug)]
pub struct RotateSecretsArgs {
    /// The names of all nodes, with commas. They get the new secrets; nothing is done if the cluster has others
    #[arg(long, value_name = "NAME", value_delimiter = ',', conflicts_with = "yes")]
    nodes: Vec<String>,
    /// Yes, all nodes that the cluster has now are mine
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Args, Clone, Debug)]
pub struct ExposedSecretsArgs {
    /// Keep them as they are, and end the finding about them
    #[arg(long)]
    accept: bool,
    #[command(flatten)]
    change: ChangeArgs,
}

pub async fn rotate(platform: &Platform, args: RotateSecretsArgs) -> Result<(), Failure> {
    let RotateSecretsArgs { nodes, yes, change } = args;
    let admin = Admin::new(platform, &Access { timeout: change.access.timeout.max(TIMEOUT_MIN_S), ..change.access })?;
    let mut nodes = Vec::from_iter(nodes.iter().map(|name| name.trim().to_owned()));
    if nodes.is_empty() || change.dry_run {
        let present = admin.call(&RotateSecrets { nodes: nodes.clone(), dry_run: true }).await?.body.nodes;
        if change.dry_run {
            return end_dry_run(change.output, &format!("would get new secrets: {}", describe_nodes(&present)));
        }
        if !yes {
            confirm(&present)?;
        }
        nodes = present.into_iter().map(|node| node.name).collect();
    }
    let done = admin.call(&RotateSecrets { nodes, dry_run: false }).await.map_err(|mut failure| {
        if failure.is_temporary() {
            failure.message +=
                ". The rotation may not be finished, and no node can join until it is: run the command again";
        }
        failure
    })?;
    let is_cluster = done.nodes.iter().any(|node| !node.address.is_empty());
    let authority = if is_cluster { "the certificate authority, " } else { "" };
    let rewrapping = match done.is_rewrapping {
        true => "The old key still wraps some keys. The leader goes on: see key-rewrap in `bixi task list` there.\n",
        false => "",
    };
    let text = format!(
        "Replaced {authority}the root encryption key, the node secret and the sealing key on {}.\n\
         Temporary credentials and tokens to join have ended.\n\
         Back up the new root encryption key now (`bixi kms export-root-key`), and node-secrets.json from a data directory.\n\
         {rewrapping}\
         Existing volumes and objects keep their data keys, so a thief can still read what was on the stolen disks.\n\n{}",
        describe_nodes(&done.nodes),
        describe(&done.exposed.clone().unwrap_or_default())
    );
    print_result(change.output, &done.json, &text)
}

pub async fn exposed(platform: &Platform, args: ExposedSecretsArgs) -> Result<(), Failure> {
    let ExposedSecretsArgs { accept, change } = args;
    let admin = Admin::new(platform, &change.access)?;
    let mut list = admin.call(&ListExposedSecrets).await?;
    if accept && list.count > 0 && !list.is_accepted {
        if change.dry_run {
            return end_dry_run(
                change.output,
                &format!("would be accepted: the secrets from before the rotation ({})", list.count),
            );
        }
        list = admin.call(&AcceptExposedSecrets { generation: list.generation }).await?;
    }
    print_result(change.output, &list.json, &describe(&list.body))
}

/// A thief's node on the list would be handed all new secrets.
fn confirm(nodes: &[RotatingNode]) -> Result<(), Failure> {
    let listed = describe_nodes(nodes);
    match ask_to_type(&format!(
        "These nodes get the new secrets: {listed}.\nType `yes` if every one of them is yours: "
    ))? {
        Some(typed) if typed == "yes" => Ok(()),
        Some(_) => Err(Failure::failed(
            "nothing was changed; remove a foreign node with `bixi cluster remove NAME --lost --yes`",
        )),
        None => {
            let names = Vec::from_iter(nodes.iter().map(|node| node.name.as_str())).join(",");
            Err(Failure::usage(format!(
                "these nodes would get the new secrets: {listed}. If every one of them is yours, add --nodes {} or --yes",
                shell_word(&printable(&names))
            )))
        }
    }
}

fn describe_nodes(nodes: &[RotatingNode]) -> String {
    let describe = |node: &RotatingNode| match node.address.as_str() {
        "" => node.name.clone(),
        address => format!("{} ({address})", node.name),
    };
    printable(&Vec::from_iter(nodes.iter().map(describe)).join(", "))
}

fn describe(list: &ExposedSecrets) -> String {
    if list.generation == 0 {
        return "The secrets were never rotated to the end, as far as this metadata knows. After a theft, run `bixi cluster rotate-secrets`.".to_owned();
    }
    let mut parts = Vec::new();
    if list.count == 0 {
        parts.push("No secret from before the last rotation is in use.".to_owned());
    } else {
        parts.push(format!("A thief may know what follows, or may have made it ({} in all):\n", list.count));
        parts.push(as_table(list));
        parts.push(match list.is_accepted {
            true => "They are accepted.".to_owned(),
            false => {
                "A finding stays until they are replaced, or until `bixi cluster exposed-secrets --accept`.".to_owned()
            }
        });
    }
    if list.awaiting_seal > 0 {
        parts.push(format!(
            "The leader is still sealing stored secrets with the new key ({} left).",
            list.awaiting_seal
        ));
    }
    parts.join("\n")
}

/// The secrets, and after them one line for each kind on how to replace it.
fn as_table(list: &ExposedSecrets) -> String {
    let rows =
        Vec::from_iter(list.secrets.iter().map(|one| vec![one.kind.clone(), one.name.clone(), one.owner.clone()]));
    let mut text = table(&["KIND", "NAME", "OWNER"], &rows);
    if let left @ 1.. = list.count.saturating_sub(rows.len() as u64) {
        text += &format!("and {left} more, which are listed when these are replaced\n");
    }
    let mut remedies: Vec<String> = Vec::new();
    for secret in &list.secrets {
        let line = printable(&format!("{}: {}", secret.kind, secret.remedy));
        if !remedies.contains(&line) {
            remedies.push(line);
        }
    }
    format!("{text}\n{}\n", remedies.join("\n"))
}
