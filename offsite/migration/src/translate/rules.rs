//! Translated statements, merged and written as a document.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::conditions::Conditions;
use super::terms::{Callers, Reach};

/// The largest policy that a server stores, for an identity as for a bucket.
const DOCUMENT_LEN_MAX: usize = 20 << 10;

#[derive(Clone)]
pub struct Rule {
    /// The `Sid` of the statement that the rule comes from. It may be empty.
    pub sid: String,
    pub allows: bool,
    pub actions: BTreeSet<String>,
    pub resources: BTreeSet<String>,
    /// Whether the resources are those of a `NotResource` element.
    pub excepts_resources: bool,
    pub conditions: Conditions,
}

#[derive(Default)]
pub struct Rules(Vec<Rule>);

impl Rules {
    /// Adds rules. One that differs from an earlier one only in its actions or in its resources joins it.
    pub fn extend(&mut self, rules: impl IntoIterator<Item = Rule>) {
        let mut by_resources = Rules::default();
        rules.into_iter().for_each(|rule| by_resources.add(rule));
        by_resources.0.into_iter().for_each(|rule| self.add(rule));
    }

    /// How the rules treat `action`, whatever the resource. Of several policies' answers the greatest counts.
    pub fn reach(&self, action: &str) -> Reach {
        // Only this resource matches the list of buckets.
        let has_all = |rule: &Rule| rule.resources.contains("arn:aws:s3:::*") != rule.excepts_resources;
        let names = |rule: &&Rule| rule.actions.contains(action) || rule.actions.contains("s3:*");
        let rules = self.0.iter().filter(names).filter(|rule| action != "s3:ListAllMyBuckets" || has_all(rule));
        let reaches = rules.map(|rule| match (rule.allows, rule.conditions.is_empty()) {
            (true, false) => Reach::Conditional,
            (true, true) => Reach::Granted,
            (false, _) => Reach::Restricted,
        });
        reaches.max().unwrap_or(Reach::Absent)
    }

    /// `None` if there is no rule. A document that would be too large gives up its Sids, so that more rules merge.
    pub fn document(&self, callers: Callers) -> Result<Option<String>, String> {
        let mut text = self.text(callers);
        if text.len() > DOCUMENT_LEN_MAX {
            let mut merged = Rules::default();
            merged.extend(self.0.iter().map(|rule| Rule { sid: String::new(), ..rule.clone() }));
            text = merged.text(callers);
        }
        if text.len() > DOCUMENT_LEN_MAX {
            return Err(format!("its translation has {} bytes, more than {DOCUMENT_LEN_MAX}; split it", text.len()));
        }
        Ok((!self.0.is_empty()).then_some(text))
    }

    fn add(&mut self, rule: Rule) {
        let is_alike = |own: &Rule| {
            (&own.sid, own.allows, own.excepts_resources, &own.conditions)
                == (&rule.sid, rule.allows, rule.excepts_resources, &rule.conditions)
        };
        let joins =
            |own: &Rule| own.resources == rule.resources || own.actions == rule.actions && !own.excepts_resources;
        match self.0.iter_mut().find(|own| is_alike(own) && joins(own)) {
            Some(own) => {
                own.actions.extend(rule.actions);
                own.resources.extend(rule.resources);
            }
            None => self.0.push(rule),
        }
    }

    fn text(&self, callers: Callers) -> String {
        let mut sids = BTreeSet::new();
        let statements = self.0.iter().map(|rule| {
            let mut statement = json!({"Effect": if rule.allows { "Allow" } else { "Deny" }, "Action": rule.actions});
            statement[if rule.excepts_resources { "NotResource" } else { "Resource" }] = json!(rule.resources);
            if callers == Callers::Anonymous {
                statement["Principal"] = json!("*");
            }
            if !rule.conditions.is_empty() {
                statement["Condition"] = json!(rule.conditions);
            }
            if !rule.sid.is_empty() {
                let numbered = (2..=self.0.len()).map(|number| format!("{}{number}", rule.sid));
                statement["Sid"] =
                    json!([rule.sid.clone()].into_iter().chain(numbered).find(|sid| sids.insert(sid.clone())));
            }
            statement
        });
        json!({"Version": "2012-10-17", "Statement": statements.collect::<Vec<Value>>()}).to_string()
    }
}
