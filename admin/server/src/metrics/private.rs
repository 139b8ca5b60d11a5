//! Takes the names of tenants, of what they own, and of directories out of a page of metrics.

use std::collections::BTreeSet;

/// A series with any other label is left out, so a new label is private until it is listed here.
const PUBLIC_LABELS: [&str; 19] = [
    "certificate",
    "code",
    "disk",
    "domain",
    "holder",
    "le",
    "level",
    "machine",
    "operation",
    "part",
    "peer",
    "reactor",
    "remote",
    "replica",
    "service",
    "state",
    "status",
    "task",
    "version",
];
/// Alerts need these series, so they only lose the label.
const DROPPED_LABELS: [&str; 2] = ["title", "path"];

pub fn without_names(page: &str) -> String {
    let mut seen = BTreeSet::new();
    let lines = page.lines().filter_map(|line| {
        let Some((name, rest)) = line.split_once('{').filter(|_| !line.starts_with('#')) else {
            return Some(format!("{line}\n"));
        };
        let (labels, value) = rest.rsplit_once('}')?;
        let series = format!("{name}{{{}}}", public_labels(labels)?);
        seen.insert(series.clone()).then(|| format!("{series}{value}\n"))
    });
    lines.collect()
}

fn public_labels(labels: &str) -> Option<String> {
    let mut is_quoted = false;
    let mut is_escaped = false;
    let pairs = labels.split(|character| {
        is_quoted ^= character == '"' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        character == ',' && !is_quoted
    });
    let is_among = |names: &[&str], pair: &str| pair.split_once('=').is_some_and(|(name, _)| names.contains(&name));
    let kept = Vec::from_iter(pairs.filter(|pair| !is_among(&DROPPED_LABELS, pair)));
    (!kept.is_empty() && kept.iter().all(|pair| is_among(&PUBLIC_LABELS, pair))).then(|| kept.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listed_labels_stay_and_no_series_repeats() {
        let page = [
            r#"a{title="x\",code=\"anna}\\",code="c"} 1"#,
            r#"a{title="y",code="c"} 1"#,
            r#"b{le="1",new="anna"} 2"#,
            "c 3",
        ];
        assert_eq!(without_names(&page.join("\n")), "a{code=\"c\"} 1\nc 3\n");
    }
}
