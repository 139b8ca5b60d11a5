//! Counters in rows change only through `proto::counter`, so that none wraps and none saturates without a finding.
//!
//! The rule reads the code that applies commands, and knows a stored field by the attribute `#[prost(..)]` in `proto`. No such field
//! may be computed from its old value by a subtraction. A field that is passed to the functions for counters anywhere may not be
//! computed so by an addition either. The other fields are numbers that only rise, such as epochs.

use std::collections::BTreeSet;

use super::Finding;
use super::syntax::{Token, matches};
use super::workspace::{Source, Workspace};

const APPLYING: [&str; 2] = ["metaserver/src/apply/", "lib/tree/src/"];
const CHECKED_CALLS: [&str; 4] = ["raised", "lowered", "replaced", "changed"];
const LOWERING_METHODS: [&str; 4] = ["saturating_sub", "wrapping_sub", "saturating_add_signed", "wrapping_add_signed"];
const RAISING_METHODS: [&str; 2] = ["saturating_add", "wrapping_add"];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    Raises,
    Lowers,
}

pub fn check(workspace: &Workspace, findings: &mut Vec<Finding>) {
    let sources = || workspace.members.iter().flat_map(|member| &member.sources);
    let of_proto = sources().filter(|source| source.path.starts_with("lib/proto/"));
    let stored: BTreeSet<&str> = of_proto.flat_map(|source| stored_fields(&source.tokens)).collect();
    let counted: BTreeSet<&str> = sources().flat_map(|source| counted_fields(applying_code(source))).collect();
    for source in sources() {
        let tokens = applying_code(source);
        for (position, field) in tokens.iter().enumerate().filter(|(_, token)| stored.contains(token.text.as_str())) {
            let change = change_of_itself(tokens, position);
            if change == Some(Change::Lowers) || change.is_some() && counted.contains(field.text.as_str()) {
                let text = format!("the counter `{}` is changed unchecked: use `raised` or `lowered`", field.text);
                findings.push(Finding::error(format!("{}:{}", source.path, field.line), text));
            }
        }
    }
}

/// The tokens of a file that applies commands, without its tests. The checks behind `bixi fsck` store nothing.
fn applying_code(source: &Source) -> &[Token] {
    let path = &source.path;
    if !APPLYING.iter().any(|folder| path.starts_with(folder)) || path.contains("/tests") || path.ends_with("/check.rs")
    {
        return &[];
    }
    let tokens = &source.tokens;
    let begins_tests =
        |at: &usize| matches(tokens, *at, "mod") && matches(tokens, at + 1, "tests") && matches(tokens, at + 2, "{");
    &tokens[..(0..tokens.len()).find(begins_tests).unwrap_or(tokens.len())]
}

fn stored_fields(tokens: &[Token]) -> impl Iterator<Item = &str> {
    let attributes = (0..tokens.len()).filter(|at| matches(tokens, *at, "prost") && matches(tokens, at + 1, "("));
    attributes.filter_map(|at| {
        let end = at + tokens[at..].iter().position(|token| token.text == "]")?;
        Some(tokens.get(end + 2).filter(|_| matches(tokens, end + 1, "pub"))?.text.as_str())
    })
}

/// The fields in calls such as `lowered(StoredCounter::Holds, row.holds, 1)`.
fn counted_fields(tokens: &[Token]) -> impl Iterator<Item = &str> {
    let is_call =
        |at: &usize| CHECKED_CALLS.contains(&tokens[*at].text.as_str()) && matches(tokens, at + 2, "StoredCounter");
    (0..tokens.len()).filter(is_call).filter_map(|at| {
        let argument = tokens.get(at + 6..)?;
        let end = argument.iter().position(|token| [",", "into"].contains(&token.text.as_str()))?;
        Some(argument[..end].iter().rfind(|token| token.text != ".")?.text.as_str())
    })
}

/// Recognises `row.field -= ..`, `row.field = row.field - ..` and `field: row.field - ..`, at the `field` before the operator.
fn change_of_itself(tokens: &[Token], at: usize) -> Option<Change> {
    if !matches(tokens, at.checked_sub(1)?, ".") {
        return None;
    }
    let method = tokens.get(at + 2).map_or("", |token| token.text.as_str());
    let change = match tokens.get(at + 1)?.text.as_str() {
        "-" => Change::Lowers,
        "+" => Change::Raises,
        "." if LOWERING_METHODS.contains(&method) => Change::Lowers,
        "." if RAISING_METHODS.contains(&method) => Change::Raises,
        _ => return None,
    };
    let is_in_path = |token: &Token| token.text == "." || token.text.starts_with(|first: char| first.is_alphabetic());
    let before = tokens[..at].iter().rposition(|token| !is_in_path(token))?;
    let is_assigned =
        ["=", ":"].contains(&tokens[before].text.as_str()) && matches(tokens, before.checked_sub(1)?, &tokens[at].text);
    (method == "=" || is_assigned).then_some(change)
}
