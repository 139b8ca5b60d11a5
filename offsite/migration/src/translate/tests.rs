//! Tests of the cases that cannot be checked against an available MinIO. `tests/e2e/test_minio_rights.py` compares the
//! rest with a real one.

use policy::context::ConditionKey;
use policy::policy::{Policy, PolicyKind, Request, Verdict};
use policy::principal::{AccountId, Caller};
use serde_json::{Value, json};

use super::{Findings, bucket_policy, identity_policy};

fn translated(statements: &Value) -> Result<(Option<String>, Findings), String> {
    let mut findings = Findings::default();
    let policy = identity_policy("policy p", &json!({"Statement": statements}), &mut findings)?;
    Ok((policy.document, findings))
}

fn allows(statements: &Value, action: &str, resource: &str) -> bool {
    let policy = Policy::parse(&translated(statements).unwrap().0.unwrap(), PolicyKind::Identity).unwrap();
    let caller = &Caller::Anonymous;
    let context = &Vec::<(ConditionKey, String)>::new();
    let resource = &format!("arn:aws:s3:::{resource}");
    matches!(policy.evaluate(&Request { caller, action, resource, owner: AccountId(1), context }), Verdict::Allow(_))
}

#[test]
fn wildcards_reach_neither_iam_nor_a_way_around_a_deny() {
    let statements = json!([
        {"Effect": "Allow", "Action": "*", "Resource": "*"},
        {"Effect": "Deny", "Action": "s3:PutBucketPolicy", "Resource": "arn:aws:s3:::box"},
    ]);
    assert!(allows(&statements, "s3:PutBucketAcl", "other"));
    assert!(!allows(&statements, "iam:CreateUser", "other"));
    assert!(!allows(&statements, "s3:PutObjectAcl", "box/k"));
    for action in ["s3:PutBucketAcl", "s3:PutBucketOwnershipControls", "s3:PutBucketPublicAccessBlock"] {
        assert!(!allows(&statements, action, "box"), "{action}");
    }
}

#[test]
fn not_resource_excepts_the_bucket_with_its_objects() {
    let statements = json!([{"Effect": "Allow", "Action": "s3:*", "NotResource": "arn:aws:s3:::box/*"}]);
    assert!(allows(&statements, "s3:ListBucket", "other") && allows(&statements, "s3:GetObjectVersion", "other/k"));
    assert!(!allows(&statements, "s3:DeleteBucket", "box") && !allows(&statements, "s3:GetObject", "box/k"));
}

#[test]
fn not_action_excepts_the_version_form_too_and_stays_within_s3() {
    let statements = json!([{"Effect": "Allow", "NotAction": "s3:DeleteObject", "Resource": "*"}]);
    assert!(allows(&statements, "s3:GetObjectVersion", "box/k"));
    assert!(!allows(&statements, "s3:DeleteObjectVersion", "box/k") && !allows(&statements, "iam:CreateUser", "box"));
}

#[test]
fn an_unknown_element_loses_an_allow_and_fails_a_deny() {
    let statement = |effect| json!({"Effect": effect, "Action": "s3:GetObject", "Resource": "*", "Unless": 1});
    let (document, findings) = translated(&statement("Allow")).unwrap();
    assert_eq!(document, None);
    assert!(findings.errors[0].contains("s3:GetObject") && findings.errors[0].contains("Unless"), "{findings:?}");
    assert_eq!(translated(&statement("Deny")).unwrap_err(), "statement 1 denies, and the element Unless is unknown");
}

#[test]
fn a_large_policy_fits_by_merging() {
    let statement = |number| json!({"Sid": format!("S{number}"), "Effect": "Allow", "Action": "s3:*", "Resource": format!("arn:aws:s3:::b/{number}/*")});
    let statements = Value::from_iter((0..200).map(statement));
    assert!(
        allows(&statements, "s3:DeleteObjectVersion", "b/199/k") && !allows(&statements, "s3:GetObject", "b/200/k")
    );
}

#[test]
fn a_bucket_policy_that_cannot_be_read_is_named_and_not_stored() {
    for document in ["{", "[]", r#"{"Statement": [7]}"#] {
        let mut findings = Findings::default();
        assert_eq!(bucket_policy("box", document.as_bytes(), &mut findings), None);
        assert!(findings.errors[0].starts_with("policy of s3://box is not brought"), "{findings:?}");
    }
}
