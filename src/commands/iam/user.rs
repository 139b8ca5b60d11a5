//! `bixi user create|list|delete`: the common cases of IAM's users. `aws iam` does the rest.

use platform::Platform;
use serde_json::json;

use super::flags::{InAccount, UserCommand};
use crate::clients::iam::{Iam, field, print_done, unless_dry_run};
use crate::failure::Failure;
use crate::flags::{ChangeArgs, Output};
use crate::output::{print_bytes, print_json, print_result, table};

/// What keeps a user from being deleted: the action that lists it, its identifying field, and the action that removes it.
const BELONGINGS: [(&str, &str, &str); 4] = [
    ("ListAccessKeys", "AccessKeyId", "DeleteAccessKey"),
    ("ListAttachedUserPolicies", "PolicyArn", "DetachUserPolicy"),
    ("ListUserPolicies", "PolicyName", "DeleteUserPolicy"),
    ("ListGroupsForUser", "GroupName", "RemoveUserFromGroup"),
];

pub async fn run(platform: Platform, InAccount { account, command }: InAccount<UserCommand>) -> Result<(), Failure> {
    let find = |access| Iam::find(&platform, access, account);
    match &command {
        UserCommand::Create { name, policy, change } => {
            create(&find(&change.access).await?, name, policy, change).await
        }
        UserCommand::List(read) => list(&find(&read.access).await?, read.output).await,
        UserCommand::Delete { name, change } => delete(&find(&change.access).await?, name, change).await,
    }
}

async fn create(iam: &Iam, name: &str, policy_names: &[String], change: &ChangeArgs) -> Result<(), Failure> {
    let (user, mut policies) = (("UserName", name), Vec::new());
    for policy in policy_names {
        policies.push(iam.policy(policy).await?);
    }
    unless_dry_run(change, "user", name, "created")?;
    iam.call("CreateUser", &[user]).await?;
    for policy in &policies {
        iam.call("AttachUserPolicy", &[user, ("PolicyArn", field(policy, "Arn"))]).await?;
    }
    let key = iam.call("CreateAccessKey", &[user]).await?.children.pop().unwrap_or_default();
    let (id, secret) = (field(&key, "AccessKeyId"), field(&key, "SecretAccessKey"));
    print_result(
        change.output,
        &json!({"schema": 1, "user": name, "access_key": id, "secret_key": secret}),
        &format!("# user {name}; the secret is not shown again\naccess_key={id}\nsecret_key={secret}"),
    )
}

async fn list(iam: &Iam, output: Output) -> Result<(), Failure> {
    let (mut users, mut rows) = (Vec::new(), Vec::new());
    for user in iam.list("ListUsers", &[]).await? {
        let (name, arn) = (field(&user, "UserName"), field(&user, "Arn"));
        let keys = belongings(iam, name, "ListAccessKeys", "AccessKeyId").await?;
        let policies = belongings(iam, name, "ListAttachedUserPolicies", "PolicyName").await?;
        rows.push(vec![name.to_owned(), keys.join(","), policies.join(","), arn.to_owned()]);
        users.push(json!({"user": name, "arn": arn, "access_keys": keys, "policies": policies}));
    }
    match output {
        Output::Json => print_json(&json!({"schema": 1, "users": users})),
        Output::Table => print_bytes(table(&["USER", "ACCESS KEYS", "POLICIES", "ARN"], &rows).as_bytes()),
    }
}

async fn delete(iam: &Iam, name: &str, change: &ChangeArgs) -> Result<(), Failure> {
    let user = ("UserName", name);
    iam.call("GetUser", &[user]).await?;
    unless_dry_run(change, "user", name, "deleted")?;
    for (listing, id, removal) in BELONGINGS {
        for value in belongings(iam, name, listing, id).await? {
            iam.call(removal, &[user, (id, &value)]).await?;
        }
    }
    iam.call("DeleteUser", &[user]).await?;
    print_done(change, "user", name, "deleted")
}

async fn belongings(iam: &Iam, user: &str, listing: &str, id: &str) -> Result<Vec<String>, Failure> {
    Ok(iam.list(listing, &[("UserName", user)]).await?.iter().map(|member| field(member, id).to_owned()).collect())
}
