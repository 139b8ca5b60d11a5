//! `bixi class list|set|unset`.

use admin_api::classes::{Class, ListClasses, SetClass, Tier};
use clap::Subcommand;
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::flags::{ChangeArgs, Output, ReadArgs};
use cli::output::progress::bar;
use cli::output::{print_bytes, print_change, print_json, printable, table};
use platform::Platform;
use types::size::format_size;

/// `bixi class`.
#[derive(Subcommand)]
pub enum ClassCommand {
    /// List the storage classes and their redundancy
    List(ReadArgs),
    /// Give a class a redundancy of its own, for what is written to it from now on; or keep its objects in a remote
    Set {
        /// One of S3's names, such as STANDARD_IA
        name: String,
        /// copies:N or ec:K+M
        #[arg(long, value_name = "POLICY", required_unless_present_any = ["devices", "remote", "local"])]
        redundancy: Option<String>,
        /// The disks that it prefers: ssd, hdd or any. Its stored objects move there too
        #[arg(long, value_name = "CLASS")]
        devices: Option<String>,
        /// Move its objects to this remote, encrypted; see bixi remote add
        #[arg(long, value_name = "NAME", conflicts_with_all = ["redundancy", "devices", "local"])]
        remote: Option<String>,
        /// Bring its objects back from their remote
        #[arg(long, conflicts_with_all = ["redundancy", "devices"])]
        local: bool,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Store new objects of a class like those of STANDARD again
    Unset {
        /// The class
        name: String,
        #[command(flatten)]
        change: ChangeArgs,
    },
}

pub async fn run(platform: Platform, command: ClassCommand) -> Result<(), Failure> {
    let (request, change) = match command {
        ClassCommand::List(args) => return list(&platform, args).await,
        ClassCommand::Set { name, redundancy, devices, remote, local, change } => {
            (SetClass { name, redundancy, devices, remote, local, dry_run: change.dry_run }, change)
        }
        ClassCommand::Unset { name, change } => {
            (SetClass { name, dry_run: change.dry_run, ..SetClass::default() }, change)
        }
    };
    let class = Admin::new(&platform, &change.access)?.call(&request).await?.body;
    let text = match &class.remote {
        Some(remote) => format!(
            "the objects of {} move to {}; bixi class list shows how far they are",
            class.name,
            printable(remote)
        ),
        None if request.local => {
            format!("the objects of {} are kept here; bixi class list shows what still comes back", class.name)
        }
        None => format!("{} stores new objects as {}{}", class.name, class.redundancy, on_devices(&class)),
    };
    print_change(&change, &text, &class)
}

async fn list(platform: &Platform, args: ReadArgs) -> Result<(), Failure> {
    let found = Admin::new(platform, &args.access)?.call(&ListClasses).await?.body;
    if args.output == Output::Json {
        return print_json(&found);
    }
    let row = |class: Class| {
        let whose = if class.is_set { on_devices(&class) } else { " (the cluster's)".to_owned() };
        vec![
            class.name,
            class.redundancy + &whose + &class.remote.map(|remote| format!(", then in {remote}")).unwrap_or_default(),
        ]
    };
    let classes = table(&["CLASS", "REDUNDANCY"], &Vec::from_iter(found.classes.into_iter().map(row)));
    let tiers = found.tiers.iter().map(|tier| format!("\n{}\n", printable(&describe_tier(tier))));
    print_bytes((classes + &String::from_iter(tiers)).as_bytes())
}

fn describe_tier(tier: &Tier) -> String {
    let stored = format_size(tier.stored_bytes);
    let moves = tier.moves().map(|moves| format!(" On the way there: {}.", bar(&moves)));
    let fetches = tier.fetches().map(|fetches| format!(" On the way back: {}.", bar(&fetches)));
    let more = [
        moves,
        fetches,
        tier.searching.then(|| " More is being looked for.".to_owned()),
        tier.problem.as_ref().map(|problem| format!(" It is held up: {problem}.")),
    ];
    format!("{} holds {stored}.{}", tier.remote, String::from_iter(more.into_iter().flatten()))
}

fn on_devices(class: &Class) -> String {
    class.devices.as_ref().map(|devices| format!(" on {devices}")).unwrap_or_default()
}
