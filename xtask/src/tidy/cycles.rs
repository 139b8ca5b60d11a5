//! No import cycle runs through more than two modules of a crate.
//!
//! A module is a file, and it imports another if it names a path into it; a `mod` line is no import. Two files may
//! import each other, like a type and one of its parts. A longer cycle leaves no file to start reading from: move
//! what the files share (errors, types, handles) into a file that imports none of them. Test code does not count.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::Finding;
use super::syntax::{Token, matches, paths};
use super::workspace::{Member, Source, Workspace};

/// For each file, the files that it imports.
type Imports<'a> = BTreeMap<&'a str, BTreeSet<&'a str>>;

/// Reports a shortest cycle through each file that is on one, unless a reported cycle already contains the file.
pub fn check(workspace: &Workspace, findings: &mut Vec<Finding>) {
    for member in &workspace.members {
        let root = if member.folder == "." { "src/".to_owned() } else { format!("{}/src/", member.folder) };
        let imports = imports(member, &root);
        let mut reported = BTreeSet::new();
        for (&file, imported) in &imports {
            if reported.contains(file) {
                continue;
            }
            let cycles = imported.iter().filter_map(|next| shortest_cycle(&imports, file, next));
            let Some(cycle) = cycles.min_by_key(Vec::len) else { continue };
            let names: Vec<&str> = cycle.iter().chain([&file]).map(|path| &path[root.len()..]).collect();
            findings.push(Finding::error(file, format!("import cycle: {}", names.join(" -> "))));
            reported.extend(cycle);
        }
    }
}

/// The shortest cycle of at least three files that begins with `first` and `second`.
fn shortest_cycle<'a>(imports: &Imports<'a>, first: &'a str, second: &'a str) -> Option<Vec<&'a str>> {
    let mut visited = BTreeSet::from([first, second]);
    let mut queue = VecDeque::from([vec![first, second]]);
    while let Some(path) = queue.pop_front() {
        let imported = &imports[path.last()?];
        if path.len() > 2 && imported.contains(first) {
            return Some(path);
        }
        queue.extend(imported.iter().filter(|next| visited.insert(next)).map(|&next| [&path[..], &[next]].concat()));
    }
    None
}

fn imports<'a>(member: &'a Member, root: &str) -> Imports<'a> {
    let mut modules: BTreeMap<Vec<&str>, &Source> =
        member.sources.iter().filter_map(|source| Some((module_path(&source.path, root)?, source))).collect();
    // Without a library, the program is the root of the crate.
    if let Some(main) = modules.remove(&["main"][..]) {
        modules.entry(Vec::new()).or_insert(main);
    }
    let mut imports = Imports::new();
    for (module, source) in &modules {
        let imported = imports.entry(&source.path).or_default();
        for (inline, tokens) in scopes(&source.tokens) {
            for path in paths(&tokens) {
                let absolute = resolve([&module[..], &inline[..]].concat(), &path.segments);
                let file = (0..=absolute.len()).rev().find_map(|len| modules.get(&absolute[..len]));
                imported.extend(file.map(|file| file.path.as_str()));
            }
        }
        imported.remove(source.path.as_str());
    }
    imports
}

/// `["a", "b"]` for `a/b.rs` and `a/b/mod.rs` below `root`; `None` for tests and for files elsewhere.
fn module_path<'a>(file: &'a str, root: &str) -> Option<Vec<&'a str>> {
    let mut path: Vec<&str> = file.strip_prefix(root)?.strip_suffix(".rs")?.split('/').collect();
    if matches!(path[..], ["lib"] | [.., "mod"]) {
        path.pop();
    }
    (!path.contains(&"tests")).then_some(path)
}

/// The path from the crate root that `segments` name in `module`. A path into another crate stays below `module`.
fn resolve<'a>(mut module: Vec<&'a str>, segments: &'a [String]) -> Vec<&'a str> {
    for segment in segments {
        match segment.as_str() {
            "crate" => module.clear(),
            "super" => _ = module.pop(),
            "self" => {}
            name => module.push(name),
        }
    }
    module
}

/// The tokens of a file, grouped by the inline modules around them, without `mod tests` and `pub(in path)`.
fn scopes(tokens: &[Token]) -> BTreeMap<Vec<&str>, Vec<Token>> {
    let mut scopes: BTreeMap<_, Vec<_>> = BTreeMap::new();
    // One entry per open brace: the inline module it opens, if it opens one.
    let mut braces: Vec<Option<&str>> = Vec::new();
    let mut in_visibility = false;
    for (position, token) in tokens.iter().enumerate() {
        match token.text.as_str() {
            "{" if position >= 2 && matches(tokens, position - 2, "mod") => {
                braces.push(Some(&tokens[position - 1].text))
            }
            "{" => braces.push(None),
            "}" => _ = braces.pop(),
            "(" | ")" => in_visibility = token.text == "(" && matches(tokens, position + 1, "in"),
            _ => {}
        }
        let inline: Vec<&str> = braces.iter().flatten().copied().collect();
        if !in_visibility && !inline.contains(&"tests") {
            scopes.entry(inline).or_default().push(token.clone());
        }
    }
    scopes
}
