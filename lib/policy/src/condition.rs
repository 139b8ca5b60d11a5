//! The `Condition` element: an operator compares a key's values in the request with the policy's operands.
//!
//! If the key is absent, negated operators, `...IfExists` and `ForAllValues:` hold; all others do not.

use std::cmp::Ordering;

use serde_json::Value;

use crate::context::ConditionKey;
use crate::json::{self, Malformed, malformed};
use crate::network::Network;
use crate::pattern::{Coverage, Evaluation, Pattern, Syntax};
use crate::timestamp;

/// One operator applied to one key.
#[derive(Clone, Debug)]
pub(crate) struct Condition {
    pub key: ConditionKey,
    operator: Operator,
    operands: Vec<Operand>,
}

#[derive(Clone, Copy, Debug)]
struct Operator {
    comparison: Comparison,
    is_negated: bool,
    /// Every value of the request must pass, not just one.
    needs_all: bool,
    if_exists: bool,
}

type Relation = fn(Ordering) -> bool;

#[derive(Clone, Copy, Debug)]
enum Comparison {
    Equals,
    EqualsIgnoreCase,
    Like,
    Numeric(Relation),
    Date(Relation),
    Bool,
    IpAddress,
    Null,
}

#[derive(Clone, Debug)]
enum Operand {
    Text(Pattern),
    TextOfAnyCase(Pattern),
    Number(f64, Relation),
    Date(f64, Relation),
    Network(Network),
    IsAbsent(bool),
}

impl Condition {
    /// Parses a whole `Condition` element; all of its conditions must hold.
    pub fn parse_all(element: &Value, syntax: Syntax) -> Result<Vec<Condition>, Malformed> {
        let Some(operators) = element.as_object() else { return malformed("Condition must be an object") };
        let mut conditions = Vec::new();
        for (name, keys) in operators {
            let (Some(operator), Some(keys)) = (Operator::parse(name), keys.as_object()) else {
                return malformed(format!("Invalid Condition type : {name}"));
            };
            for (key, values) in keys {
                let operands = json::members(values).iter().map(|value| operator.comparison.operand(value, syntax));
                let Some(operands) = operands.collect() else {
                    return malformed(format!("Invalid value for the condition {name} on {key}"));
                };
                conditions.push(Condition { key: ConditionKey::new(key), operator, operands });
            }
        }
        Ok(conditions)
    }

    pub fn holds(&self, evaluation: &Evaluation<'_>) -> bool {
        let Operator { is_negated, needs_all, .. } = self.operator;
        let values = evaluation.context.values(&self.key);
        if values.is_empty() {
            return self.holds_if_absent();
        }
        let passes = |value: &str| self.operands.iter().any(|operand| operand.matches(value, evaluation)) != is_negated;
        let mut values = values.iter().map(AsRef::as_ref);
        if needs_all { values.all(passes) } else { values.any(passes) }
    }

    /// Whether it may hold for some of the values that begin with `prefix`, and not for others.
    pub fn divides(&self, prefix: &str, evaluation: &Evaluation<'_>) -> bool {
        let coverage = self.operands.iter().map(|operand| match operand {
            Operand::Text(pattern) => pattern.coverage(prefix, evaluation),
            Operand::TextOfAnyCase(pattern) => pattern.coverage_ignoring_case(prefix, evaluation),
            _ => Coverage::Nothing,
        });
        coverage.max() == Some(Coverage::Part)
    }

    pub fn holds_if_absent(&self) -> bool {
        let wants_absence = self.operands.iter().any(|operand| matches!(operand, Operand::IsAbsent(true)));
        self.operator.needs_all || self.operator.if_exists || wants_absence
    }

    /// The key that the condition tests, and the keys of the policy variables that its operands need.
    pub fn keys(&self) -> impl Iterator<Item = &ConditionKey> {
        let patterns = self.operands.iter().filter_map(|operand| match operand {
            Operand::Text(pattern) | Operand::TextOfAnyCase(pattern) => Some(pattern),
            _ => None,
        });
        [&self.key].into_iter().chain(patterns.flat_map(Pattern::required_keys))
    }

    /// Whether it confines its statement to known callers or networks.
    pub fn confines(&self) -> bool {
        let Operator { is_negated, needs_all, if_exists, .. } = self.operator;
        let is_fixed = |operand: &Operand| match operand {
            Operand::Text(pattern) | Operand::TextOfAnyCase(pattern) => {
                // Unsigned requests have `anonymous` as their user id and account, so this value does not confine the
                // statement.
                pattern.is_fixed() && !pattern.matches_name("anonymous")
            }
            Operand::Network(network) => !network.is_broad(),
            _ => false,
        };
        !(is_negated || needs_all || if_exists) && self.key.confines() && self.operands.iter().all(is_fixed)
    }
}

impl Operator {
    fn parse(name: &str) -> Option<Operator> {
        let (needs_all, name) = match name.split_once(':') {
            None => (None, name),
            Some(("ForAllValues", name)) => (Some(true), name),
            Some(("ForAnyValue", name)) => (Some(false), name),
            Some(_) => return None,
        };
        let (name, if_exists) = name.strip_suffix("IfExists").map_or((name, false), |name| (name, true));
        let comparison = match name {
            "StringEquals" | "StringNotEquals" | "BinaryEquals" => Comparison::Equals,
            "StringEqualsIgnoreCase" | "StringNotEqualsIgnoreCase" => Comparison::EqualsIgnoreCase,
            "StringLike" | "StringNotLike" | "ArnEquals" | "ArnNotEquals" | "ArnLike" | "ArnNotLike" => {
                Comparison::Like
            }
            "Bool" => Comparison::Bool,
            "IpAddress" | "NotIpAddress" => Comparison::IpAddress,
            "Null" if !if_exists => Comparison::Null,
            _ => match name.strip_prefix("Numeric") {
                Some(name) => Comparison::Numeric(relation(name)?),
                None => Comparison::Date(relation(name.strip_prefix("Date")?)?),
            },
        };
        let is_negated = name.contains("Not");
        Some(Operator { comparison, is_negated, needs_all: needs_all.unwrap_or(is_negated), if_exists })
    }
}

fn relation(name: &str) -> Option<Relation> {
    Some(match name {
        "Equals" | "NotEquals" => Ordering::is_eq,
        "LessThan" => Ordering::is_lt,
        "LessThanEquals" => Ordering::is_le,
        "GreaterThan" => Ordering::is_gt,
        "GreaterThanEquals" => Ordering::is_ge,
        _ => return None,
    })
}

impl Comparison {
    fn operand(self, value: &Value, syntax: Syntax) -> Option<Operand> {
        let text = match value {
            Value::String(text) => text.clone(),
            Value::Bool(_) | Value::Number(_) => value.to_string(),
            _ => return None,
        };
        let exact = || Pattern::parse(&text, Syntax { wildcards: false, ..syntax });
        let truth = || text.to_ascii_lowercase().parse::<bool>().ok();
        match self {
            Comparison::Equals => Some(Operand::Text(exact())),
            Comparison::EqualsIgnoreCase => Some(Operand::TextOfAnyCase(exact())),
            Comparison::Like => Some(Operand::Text(Pattern::parse(&text, syntax))),
            Comparison::Numeric(relation) => Some(Operand::Number(number(&text)?, relation)),
            Comparison::Date(relation) => Some(Operand::Date(timestamp::parse(&text)?, relation)),
            Comparison::Bool => truth().map(|_| Operand::TextOfAnyCase(exact())),
            Comparison::IpAddress => Network::parse(&text).map(Operand::Network),
            Comparison::Null => truth().map(Operand::IsAbsent),
        }
    }
}

impl Operand {
    fn matches(&self, value: &str, evaluation: &Evaluation<'_>) -> bool {
        match self {
            Operand::Text(pattern) => pattern.matches(value, evaluation),
            Operand::TextOfAnyCase(pattern) => pattern.matches_ignoring_case(value, evaluation),
            Operand::Number(own, relation) => {
                number(value).and_then(|value| value.partial_cmp(own)).is_some_and(relation)
            }
            Operand::Date(own, relation) => {
                timestamp::parse(value).and_then(|value| value.partial_cmp(own)).is_some_and(relation)
            }
            Operand::Network(network) => value.parse().is_ok_and(|address| network.contains(address)),
            Operand::IsAbsent(is_absent) => !is_absent,
        }
    }
}

fn number(text: &str) -> Option<f64> {
    text.parse().ok().filter(|number: &f64| number.is_finite())
}
