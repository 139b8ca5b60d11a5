//! Converts another store's bucket settings into documents that Bixi accepts, and reports what is left out. Pure.
//!
//! Invariant: leaving something out never widens a rule. A rule whose filter is not understood is left out entirely.

use std::collections::BTreeSet;

use proto::class;
use proto::event::EVENT_NAMES;
use s3_client::xml::read::Element;
use s3_gateway::config::Dialect;
use s3_gateway::operations::settings::{SETTINGS, Setting, lifecycle_rules, tagging};

/// Elements that mean something only in the old store.
const MEANINGLESS: [&str; 2] = ["ExpiryUpdatedAt", "KMSMasterKeyID"];
const CORS_METHODS: [&str; 5] = ["GET", "PUT", "POST", "DELETE", "HEAD"];
/// MinIO's names of events that have another one in S3.
const RENAMED_EVENTS: [(&str, &str); 4] = [
    ("s3:ObjectCreated:PutTagging", "s3:ObjectTagging:Put"),
    ("s3:ObjectCreated:DeleteTagging", "s3:ObjectTagging:Delete"),
    ("s3:ObjectCreated:PutRetention", "s3:ObjectRetention:Put"),
    ("s3:ObjectTransition:*", "s3:LifecycleTransition"),
];

/// The document for this store, unless nothing remains. Adds to `left` a phrase for each thing that is left out.
pub fn adapt(setting: &str, mut root: Element, left: &mut Vec<String>) -> Option<Element> {
    let row = SETTINGS.iter().find(|row| row.query == setting)?;
    row.root_element()?.clone_into(&mut root.name);
    if setting == "lifecycle" {
        root.children.iter_mut().for_each(|rule| drop_unknown_actions(row, rule, left));
    }
    prune(row, &mut root, left);
    let rules = rules_of(&mut root);
    rules.retain_mut(|rule| {
        let name = describe(rule);
        let kept = match setting {
            "lifecycle" => lifecycle_rule(row, rule, left),
            "notification" => notification_rule(rule, left),
            "cors" => cors_rule(rule, left),
            "tagging" => accepted(
                tagging::entry(&parent("TagSet", vec![rule.clone()]), Dialect::Aws)
                    .err()
                    .map(|error| error.message.into()),
            ),
            "encryption" => Ok(encryption_rule(rule, left)),
            _ => Ok(true),
        };
        kept.unwrap_or_else(|why| {
            left.push(format!("{name} ({why})"));
            false
        })
    });
    // Drop duplicate rule ids. Bixi gives a name to a rule that has no id.
    let mut ids = BTreeSet::new();
    for rule in rules.iter_mut() {
        rule.children.retain(|child| !["ID", "Id"].contains(&child.name.as_str()) || ids.insert(child.text.clone()));
    }
    if rules.is_empty() {
        return None;
    }
    if setting == "lifecycle" {
        root.name_children("ID");
    }
    Some(root)
}

/// The parts of a document that can be stored without each other.
pub fn rules_of(root: &mut Element) -> &mut Vec<Element> {
    match root.children.iter().position(|child| child.name == "TagSet") {
        Some(index) => &mut root.children[index].children,
        None => &mut root.children,
    }
}

/// Names an element for the operator.
pub fn describe(element: &Element) -> String {
    let id =
        ["ID", "Id", "Key", "Prefix"].into_iter().filter_map(|name| element.child_text(name)).find(|id| !id.is_empty());
    let text = Some(element.text.trim()).filter(|text| !text.is_empty());
    let words: Vec<_> = [element.name.as_str()].into_iter().chain(id).chain(destination(element)).chain(text).collect();
    words.join(" ")
}

/// The ARN to which a notification rule sends.
pub fn destination(rule: &Element) -> Option<&str> {
    rule.child_text(rule.name.strip_suffix("Configuration")?).map(str::trim)
}

/// Whether a rule is kept. `Ok(false)` drops a rule whose loss has already been reported, and an error says why the
/// rule is left out.
type Kept = Result<bool, String>;

fn accepted(refusal: Option<String>) -> Kept {
    refusal.map_or(Ok(true), |why| Err(why.trim_end_matches('.').to_owned()))
}

/// Removes unknown elements, but not from filters.
fn prune(setting: &Setting, element: &mut Element, left: &mut Vec<String>) {
    let known = setting.children_of(&element.name);
    element.children.retain_mut(|child| {
        let is_known = known.contains(&child.name.as_str());
        if is_known && child.name != "Filter" {
            prune(setting, child, left);
        } else if !is_known && !says_nothing(child) {
            left.push(describe(child));
        }
        is_known
    });
}

/// Whether an element only switches things off, or means something only in the old store.
pub fn says_nothing(element: &Element) -> bool {
    let is_off = ["", "false", "Disabled"].contains(&element.text.trim()) && element.children.iter().all(says_nothing);
    is_off || MEANINGLESS.contains(&element.name.as_str())
}

/// Drops the actions of a rule that contain an unknown element. That element may be a condition, so the action is not
/// safe to keep without it.
fn drop_unknown_actions(setting: &Setting, rule: &mut Element, left: &mut Vec<String>) {
    let name = describe(rule);
    rule.children.retain_mut(|action| {
        let known = setting.children_of(&action.name);
        for term in action.children.iter_mut().filter(|term| term.name == "MaxNoncurrentVersions") {
            "NewerNoncurrentVersions".clone_into(&mut term.name);
        }
        let is_unknown = |term: &&Element| match term.name.as_str() {
            "StorageClass" => class::number(term.text.trim()).is_none_or(|number| number == 0),
            // This element is MinIO's own. It is safe to ignore, because without it the action removes less.
            "ExpiredObjectAllVersions" => false,
            other => !known.contains(&other) && !says_nothing(term),
        };
        let unknown = action.children.iter().find(is_unknown).filter(|_| !known.is_empty());
        left.extend(unknown.map(|term| format!("{} of {name} (it has {})", action.name, describe(term))));
        unknown.is_none()
    });
}

fn lifecycle_rule(setting: &Setting, rule: &mut Element, left: &mut Vec<String>) -> Kept {
    let name = describe(rule);
    for child in &mut rule.children {
        let keeps_some = child.child("NewerNoncurrentVersions").is_some();
        let has_age = child.child("Days").or(child.child("Date")).is_some();
        child.children.retain(|term| match (term.name.as_str(), term.text.trim()) {
            ("NewerNoncurrentVersions", "0") => false,
            ("NoncurrentDays", "0") => !keeps_some || child.name.ends_with("Transition"),
            ("ExpiredObjectDeleteMarker", "true") if has_age => {
                left.push(format!("ExpiredObjectDeleteMarker of {name} (S3 allows it only without an age)"));
                false
            }
            ("And" | "Tag", _) => term.children.iter().any(|part| !part.text.is_empty() || !part.children.is_empty()),
            _ => true,
        });
        if child.name == "Filter" && child.children.len() > 1 {
            child.children.retain(|term| term.name != "Prefix" || !term.text.is_empty());
        }
        if child.name == "Filter" && child.children.len() > 1 {
            child.children = vec![parent("And", std::mem::take(&mut child.children))];
        }
    }
    rule.children.retain(|child| !child.children.is_empty() || setting.children_of(&child.name).is_empty());
    accepted(
        lifecycle_rules::read(parent("LifecycleConfiguration", vec![rule.clone()]))
            .err()
            .map(|error| error.message.into()),
    )
}

fn notification_rule(rule: &mut Element, left: &mut Vec<String>) -> Kept {
    let name = describe(rule);
    let is_minio = destination(rule).is_some_and(|arn| arn.starts_with("arn:minio:"));
    for filter in
        rule.children.iter_mut().filter(|child| child.name == "Filter").flat_map(|filter| &mut filter.children)
    {
        if filter.name != "S3Key" && !says_nothing(filter) {
            return Err(format!("it filters by {}", filter.name));
        }
        for term in filter.children.iter_mut().flat_map(|term| &mut term.children) {
            if term.name == "Name" && !["prefix", "suffix"].contains(&term.text.trim().to_ascii_lowercase().as_str()) {
                return Err(format!("it filters by {}", term.text));
            }
            // S3 reads the value as URL-encoded, MinIO as it stands.
            if term.name == "Value" && is_minio {
                term.text = term.text.replace('%', "%25").replace('+', "%2B");
            }
        }
    }
    for event in rule.children.iter_mut().filter(|child| child.name == "Event") {
        if let Some((_, new)) = RENAMED_EVENTS.iter().find(|(old, _)| *old == event.text.trim()) {
            (*new).clone_into(&mut event.text);
        }
    }
    let happens = |event: &str| {
        let event = event.strip_prefix("s3:").unwrap_or("");
        EVENT_NAMES.iter().any(|known| *known == event || event.strip_suffix(":*") == known.split(':').next())
    };
    Ok(keep_values(rule, "Event", happens, &name, left))
}

fn cors_rule(rule: &mut Element, left: &mut Vec<String>) -> Kept {
    let name = describe(rule);
    let is_method = |child: &Element| child.name == "AllowedMethod";
    if rule.children.iter().any(|child| is_method(child) && child.text.trim() == "*") {
        rule.children.retain(|child| !is_method(child));
        rule.children
            .extend(CORS_METHODS.map(|method| Element { text: method.into(), ..parent("AllowedMethod", Vec::new()) }));
    }
    if rule.all("AllowedOrigin").all(|origin| origin.text.matches('*').count() > 1) {
        return Err("it has no origin with at most one *".into());
    }
    keep_values(rule, "AllowedOrigin", |origin| origin.matches('*').count() <= 1, &name, left);
    Ok(keep_values(rule, "AllowedMethod", |method| CORS_METHODS.contains(&method), &name, left))
}

/// Converts an encryption rule. Bixi encrypts objects only once, so dual-layer `aws:kms:dsse` becomes `aws:kms`.
fn encryption_rule(rule: &mut Element, left: &mut Vec<String>) -> bool {
    for algorithm in
        rule.children.iter_mut().flat_map(|child| &mut child.children).filter(|term| term.text.trim() == "aws:kms:dsse")
    {
        "aws:kms".clone_into(&mut algorithm.text);
        left.push("the second layer of aws:kms:dsse".into());
    }
    true
}

/// Removes the children of this name whose text is not supported; returns whether one remains.
fn keep_values(
    rule: &mut Element,
    child: &str,
    is_supported: impl Fn(&str) -> bool,
    name: &str,
    left: &mut Vec<String>,
) -> bool {
    rule.children.retain(|value| {
        let stays = value.name != child || is_supported(value.text.trim());
        left.extend((!stays).then(|| format!("{} of {name}", describe(value))));
        stays
    });
    rule.child(child).is_some()
}

fn parent(name: &str, children: Vec<Element>) -> Element {
    Element { name: name.into(), text: String::new(), children }
}
