//! S3's listing of a tree against a sorted list of all keys.

use std::collections::BTreeSet;

use proto::query::AskObjects;

use super::replica::Replica;
use crate::draw::Draw;
use crate::history::plain_tree::PlainTree;

/// Checks all pages of a random listing. `top` is empty, or the path of a snapshot with its slash.
pub(super) fn check(replica: &Replica, draw: &Draw, top: &str, plain: &PlainTree) {
    let key_of = |path: &String| format!("{top}{path}{}", if plain.is_directory(path) { "/" } else { "" });
    let mut keys: BTreeSet<String> = plain.names.keys().filter(|path| !plain.has_entries(path)).map(key_of).collect();
    if keys.is_empty() && !top.is_empty() {
        keys.insert(top.to_owned());
    }
    let partial_path = || {
        let path = plain.draw_path(draw) + "/";
        format!("{top}{}", &path[..draw.between(0, path.len() as u64) as usize])
    };
    let mut ask = AskObjects {
        bucket: 0,
        prefix: if draw.chance(0.6) { partial_path() } else { top.to_owned() },
        delimiter: (*draw.pick(&["", "/", "/", "-", "a", "/a", "b/"])).to_owned(),
        after: if draw.chance(0.5) { partial_path() } else { String::new() },
        max: *draw.pick(&[1, 2, 3, 1000]),
    };
    let mut rest = expected(&keys, &ask);
    loop {
        let page = replica.inspect(|tree| tree::listing::list(tree, &ask)).expect("a listing");
        let (prefixes, listed): (Vec<_>, Vec<_>) =
            rest.drain(..rest.len().min(ask.max as usize)).partition(|(_, is_prefix)| *is_prefix);
        let is_right = page.listed.iter().map(|object| &object.key).eq(listed.iter().map(|(key, _)| key))
            && page.prefixes.iter().eq(prefixes.iter().map(|(prefix, _)| prefix))
            && page.truncated != rest.is_empty();
        assert!(is_right, "{ask:?} of {keys:?} gave {:?} and {:?}", page.prefixes, page.listed);
        if rest.is_empty() {
            return;
        }
        ask.after = page.next_after;
    }
}

/// The entries of all pages, and whether each is a common prefix.
fn expected(keys: &BTreeSet<String>, ask: &AskObjects) -> Vec<(String, bool)> {
    let entry = |key: &String| match key[ask.prefix.len()..].find(&ask.delimiter) {
        Some(at) if !ask.delimiter.is_empty() => (key[..ask.prefix.len() + at + ask.delimiter.len()].to_owned(), true),
        _ => (key.clone(), false),
    };
    let matching = keys.iter().filter(|key| key.starts_with(&ask.prefix) && **key > ask.after);
    let mut entries: Vec<_> = matching.map(entry).filter(|(name, _)| *name != ask.after).collect();
    entries.dedup();
    entries
}
