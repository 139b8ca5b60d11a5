//! `bixi dev --second-site`: a second cluster of the same shape, paired with the first.

use admin_api::sites::{GetSite, IssueSiteToken, PairSite, SettingsChange};
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::flags::Access;
use cli::output;
use platform::Platform;

use super::flags::DevArgs;
use super::{DevConfig, ProcessConfig, Role};

const PRIMARY: &str = "east";
const STANDBY: &str = "west";
const ADMIN_TIMEOUT_S: u64 = 60;

pub(super) fn args_of_standby(args: &DevArgs, primary: &DevConfig) -> DevArgs {
    let count = |role: Role| Some(primary.processes.iter().filter(|process| process.role == role).count() as u32);
    DevArgs {
        data: args.data.join(STANDBY),
        meta: count(Role::Meta),
        chunk: count(Role::Chunk),
        second_site: true,
        s3_addr: None,
        admin_addr: None,
        nbd_addr: None,
        ..args.clone()
    }
}

/// Pairs them at the first start. Sites that were unpaired later stay so.
pub(super) async fn pair(platform: &Platform, primary: &ProcessConfig, standby: &ProcessConfig) -> Result<(), Failure> {
    let primary = admin_of(platform, primary)?;
    let standby = admin_of(platform, standby)?;
    if !standby.call(&GetSite).await?.name.is_empty() {
        return Ok(());
    }
    let token = primary.call(&IssueSiteToken { name: Some(PRIMARY.into()), lifetime_ms: None }).await?.body.token;
    standby
        .call(&PairSite { token, name: Some(STANDBY.into()), settings: SettingsChange::default(), dry_run: false })
        .await
        .map(drop)
}

pub(super) fn print_banner(standby: &ProcessConfig) {
    let text = format!(
        "\nThat site is {PRIMARY}. The other one is {STANDBY}:\n\n  S3 endpoint   http://{}\n  admin         http://{}\n\n  \
         bixi site status --admin-addr {} --credentials {}\n",
        standby.listen,
        standby.admin,
        standby.admin,
        standby.dir.join("credentials").display(),
    );
    // A closed standard output is no reason to stop serving.
    let _ = output::print_bytes(text.as_bytes());
}

fn admin_of(platform: &Platform, gateway: &ProcessConfig) -> Result<Admin, Failure> {
    let admin_addr = gateway.admin.clone();
    let credentials = gateway.dir.join("credentials");
    Admin::new(
        platform,
        &Access {
            admin_addr,
            credentials,
            s3_url: None,
            ca_file: None,
            timeout: ADMIN_TIMEOUT_S,
            ports: Default::default(),
        },
    )
}
