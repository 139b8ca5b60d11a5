//! `bixi class list|set|unset`.

use admin_api::classes::{Class, ListClasses, SetClass};
use clap::Subcommand;
use platform::Platform;

use crate::clients::admin::Admin;
use crate::failure::Failure;
use crate::flags::{ChangeArgs, Output, ReadArgs};
use crate::output::{print_bytes, print_change, print_json, table};

/// `bixi class`.
#[derive(Subcommand)]
pub enum ClassCommand {
    /// List the storage classes and their redundancy
    List(ReadArgs),
    /// Give a class a redundancy of its own, for what is written to it from now on
    Set {
        /// One of S3's names, such as STANDARD_IA
        name: String,
        /// copies:N or ec:K+M
        #[arg(long, value_name = "POLICY", required_unless_present = "devices")]
        redundancy: Option<String>,
        /// The disks that it prefers: ssd, hdd or any. Its stored objects move there too
        #[arg(long, value_name = "CLASS")]
        devices: Option<String>,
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
    let (name, redundancy, devices, change) = match command {
        ClassCommand::List(args) => return list(&platform, args).await,
        ClassCommand::Set { name, redundancy, devices, change } => (name, redundancy, devices, change),
        ClassCommand::Unset { name, change } => (name, None, None, change),
    };
    let request = SetClass { name, redundancy, devices, dry_run: change.dry_run };
    let class = Admin::new(&platform, &change.access)?.call(&request).await?.body;
    print_change(
        &change,
        &format!("{} stores new objects as {}{}", class.name, class.redundancy, on_devices(&class)),
        &class,
    )
}

async fn list(platform: &Platform, args: ReadArgs) -> Result<(), Failure> {
    let found = Admin::new(platform, &args.access)?.call(&ListClasses).await?.body;
    if args.output == Output::Json {
        return print_json(&found);
    }
    let row = |class: Class| {
        let whose = if class.is_set { on_devices(&class) } else { " (the cluster's)".to_owned() };
        vec![class.name, class.redundancy + &whose]
    };
    print_bytes(table(&["CLASS", "REDUNDANCY"], &Vec::from_iter(found.classes.into_iter().map(row))).as_bytes())
}

fn on_devices(class: &Class) -> String {
    class.devices.as_ref().map(|devices| format!(" on {devices}")).unwrap_or_default()
}
