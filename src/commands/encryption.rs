//! `bixi encryption`: what is encrypted, and who holds the keys.

use admin_api::encryption::{DirectoryEncryption, Encryption, EncryptionAnswers, GetEncryption, NodeEncryption};
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::flags::{Output, ReadArgs};
use cli::output::screen::Screen;
use cli::output::{print_bytes, print_json, table};
use platform::Platform;

use super::status::overview::{answer, finding_line};

pub async fn run(platform: Platform, args: ReadArgs) -> Result<(), Failure> {
    let reply = Admin::new(&platform, &args.access)?.call(&GetEncryption).await?;
    match args.output {
        Output::Json => print_json(&reply.json),
        Output::Table => print_bytes(as_text(&Screen::of_user(&platform), &reply.body).as_bytes()),
    }
}

fn as_text(screen: &Screen, encryption: &Encryption) -> String {
    let EncryptionAnswers { disks, root_key, ports, hosts, secrets } = &encryption.answers;
    let answers = [
        ("cli.encryption.disks", disks),
        ("cli.encryption.root_key", root_key),
        ("cli.encryption.ports", ports),
        ("cli.encryption.hosts", hosts),
        ("cli.encryption.secrets", secrets),
    ];
    let mut out = String::from_iter(answers.map(|(label, verdict)| answer(screen, label, verdict, &[])));
    out.extend(encryption.findings.iter().map(|finding| finding_line(screen, finding)));
    let of_nodes =
        encryption.nodes.iter().flat_map(|node| node.directories.iter().map(|one| directory_row(&node.name, one)));
    let directories = Vec::from_iter(of_nodes.chain(encryption.backups.iter().map(|one| directory_row("-", one))));
    let nodes = Vec::from_iter(encryption.nodes.iter().map(node_row));
    format!(
        "{out}\n{}\n{}",
        table(&["node", "directory", "holds", "encryption"], &directories),
        table(&["node", "key in use", "held by", "tls required", "tls optional", "no tls"], &nodes)
    )
}

fn directory_row(node: &str, directory: &DirectoryEncryption) -> Vec<String> {
    vec![node.to_owned(), directory.path.clone(), directory.used_for.clone(), directory.state.to_string()]
}

fn node_row(node: &NodeEncryption) -> Vec<String> {
    let key = node.root_key.as_ref();
    let name = key.map_or("-", |key| key.name.as_deref().unwrap_or("missing"));
    let holder = key.map_or("-", |key| key.holder.as_str());
    let ports = ["required", "optional", "off"].map(|tls| {
        let services =
            Vec::from_iter(node.ports.iter().filter(|port| port.tls == tls).map(|port| port.service.as_str()));
        if services.is_empty() { "-".to_owned() } else { services.join(",") }
    });
    [&node.name, name, holder].map(str::to_owned).into_iter().chain(ports).collect()
}
