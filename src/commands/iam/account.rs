//! `bixi account suspend|resume`.

use admin_api::usage::SuspendAccount;
use clap::{Args, Subcommand};
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::flags::ChangeArgs;
use cli::output::{end_dry_run, print_result};
use platform::Platform;

#[derive(Subcommand)]
pub enum AccountCommand {
    /// Refuse all keys, users, sessions and exports of an account; its data stays
    Suspend(AccountArgs),
    /// Serve a suspended account again, with the same keys and exports
    Resume(AccountArgs),
}

#[derive(Args)]
pub struct AccountArgs {
    /// The account
    name: String,
    #[command(flatten)]
    change: ChangeArgs,
}

pub async fn run(platform: Platform, command: AccountCommand) -> Result<(), Failure> {
    let suspended = matches!(command, AccountCommand::Suspend(_));
    let (AccountCommand::Suspend(AccountArgs { name, change }) | AccountCommand::Resume(AccountArgs { name, change })) =
        command;
    let request = SuspendAccount { account: name.clone(), suspended, dry_run: change.dry_run };
    let found = Admin::new(&platform, &change.access)?.call(&request).await?.body;
    let state = if suspended { "suspended" } else { "resumed" };
    if change.dry_run {
        return end_dry_run(change.output, &format!("would be {state}: account {name}"));
    }
    print_result(change.output, &found, &format!("{state} account {name}"))
}
