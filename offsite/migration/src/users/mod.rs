//! MinIO's users, groups, policies and service accounts, made in the caller's account through IAM.
//!
//! `export` reads the archive, `present` what the account has already, and `plan` decides from both which calls to make.
//!
//! Invariant: a key arrives only after all policies of its user have, because one that is missing may be a Deny.

mod export;
mod names;
mod plan;
mod present;

use std::collections::BTreeSet;

use admin_api::migration::Compatibility;
use cli::clients::iam::Iam;
use cli::failure::Failure;

use self::export::Export;
use self::plan::ImportStep;
use self::present::Present;
use super::archive::Archive;
use super::translate::Findings;

/// Imports an archive of `mc admin cluster iam export`. It can be repeated. `old_root` is the key of MinIO's root.
pub async fn import(
    iam: &Iam,
    archive: &Archive,
    old_root: &str,
    server: &Compatibility,
    findings: &mut Findings,
) -> Result<(), Failure> {
    let mut incomplete = BTreeSet::new();
    for step in steps(iam, archive, old_root, server, findings).await? {
        if let Some(missing) = step.needs.iter().find(|need| incomplete.contains(*need)) {
            findings.errors.push(format!("{} is withheld: {missing} did not arrive whole", step.subject));
            incomplete.insert(step.subject);
        } else if let Err(failure) = take(iam, &step).await {
            findings.errors.push(format!("{}: {}", step.subject, failure.message));
            incomplete.insert(step.subject);
        }
    }
    Ok(())
}

/// Says what [`import`] would leave out or change, and changes nothing.
pub async fn check(
    iam: &Iam,
    archive: &Archive,
    old_root: &str,
    server: &Compatibility,
    findings: &mut Findings,
) -> Result<(), Failure> {
    steps(iam, archive, old_root, server, findings).await.map(drop)
}

async fn steps(
    iam: &Iam,
    archive: &Archive,
    old_root: &str,
    server: &Compatibility,
    findings: &mut Findings,
) -> Result<Vec<ImportStep>, Failure> {
    let export = Export::read(archive, findings)?;
    let present = Present::read(iam).await?;
    Ok(plan::steps(&export, &present, old_root, server, findings))
}

async fn take(iam: &Iam, step: &ImportStep) -> Result<(), Failure> {
    for (action, parameters) in &step.calls {
        let parameters: Vec<(&str, &str)> = parameters.iter().map(|(name, value)| (*name, value.as_str())).collect();
        iam.call(action, &parameters).await?;
    }
    Ok(())
}
