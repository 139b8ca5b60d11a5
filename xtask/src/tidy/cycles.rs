//! Imports inside a crate run one way, between files and between folders. Test code does not count.
//!
//! A file imports another if it names a path into it; a `mod` line is no import. Only a module and one of its own
//! submodules may import each other, like a type and its part. Any other cycle leaves
//! no file to start reading from: move what the files share (errors,
//! types, handles) into a file that imports none of them.
//!
//! A folder is a module with files of submodules. Among the children of one module, at any depth, no cycle of any length
//! runs through a folder; a child imports another if anything in it does. A module and its own descendants are not
//! siblings, so imports between them, in either direction, are left to the rule for files.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::Finding;
use super::syntax::{Token, matches, paths};
use super::workspace::{Member, Source, Workspace};

/// A path from the root of the crate.
type Module<'a> = Vec<&'a str>;

type Imports<'a> = BTreeMap<Module<'a>, BTreeSet<Module<'a>>>;

/// The modules of one crate that are files.
struct CrateModules<'a> {
    /// The crate's `src/`.
    root: String,
    files: BTreeMap<Module<'a>, &'a Source>,
}

/// Reports a shortest cycle through each file or folder that is on one, unless a reported cycle already contains it.
pub fn check(workspace: &Workspace, findings: &mut Vec<Finding>) {
    for member in &workspace.members {
        let modules = CrateModules::of(member);
        let imports = modules.imports();
        check_files(&modules, &imports, findings);
        check_folders(&modules, &imports, findings);
    }
}

fn check_files(modules: &CrateModules<'_>, imports: &Imports<'_>, findings: &mut Vec<Finding>) {
    let mut by_path: Vec<&Module<'_>> = imports.keys().collect();
    by_path.sort_by_key(|module| modules.file_name(module));
    for cycle in cycles(imports, by_path, 3).into_iter().chain(mutual_siblings(modules, imports)) {
        let names: Vec<&str> = cycle.iter().map(|module| modules.file_name(module)).collect();
        let place = format!("{}{}", modules.root, names[0]);
        findings.push(Finding::error(place, format!("import cycle: {}", names.join(" -> "))));
    }
}

/// The pairs of files in one folder that import each other, as cycles. Other pairs make their folders import each other.
fn mutual_siblings<'a>(modules: &CrateModules<'_>, imports: &'a Imports<'a>) -> Vec<Vec<&'a Module<'a>>> {
    let folder_of =
        |file: &Module<'a>| file.split_last().filter(|_| !modules.is_folder(file)).map(|(_, folder)| folder.to_vec());
    let mut pairs = Vec::new();
    for (first, imported) in imports {
        for second in imported.iter().filter(|second| first < *second && imports[*second].contains(first)) {
            if folder_of(first).is_some() && folder_of(first) == folder_of(second) {
                pairs.push(vec![first, second, first]);
            }
        }
    }
    pairs
}

fn check_folders(modules: &CrateModules<'_>, imports: &Imports<'_>, findings: &mut Vec<Finding>) {
    let mut between_siblings = Imports::new();
    // For each pair of siblings, one import that joins them.
    let mut examples = BTreeMap::new();
    for (importer, imported) in imports.iter().flat_map(|(importer, all)| all.iter().map(move |one| (importer, one))) {
        let Some(depth) = importer.iter().zip(imported).position(|(left, right)| left != right) else { continue };
        let from = &importer[..=depth];
        let to = &imported[..=depth];
        between_siblings.entry(from.to_vec()).or_default().insert(to.to_vec());
        let example = format!("{} imports {}", modules.file_name(importer), modules.file_name(imported));
        examples.entry((from, to)).or_insert(example);
    }
    let folders = between_siblings.keys().filter(|module| modules.is_folder(module)).collect();
    for cycle in cycles(&between_siblings, folders, 2) {
        let names: Vec<String> = cycle.iter().map(|module| module.join("/")).collect();
        let steps = cycle.iter().zip(&cycle[1..]);
        let reasons: Vec<&str> = steps.map(|(from, to)| examples[&(&from[..], &to[..])].as_str()).collect();
        let text = format!("folders import each other: {} ({})", names.join(" -> "), reasons.join(", "));
        findings.push(Finding::error(format!("{}{}", modules.root, names[0]), text));
    }
}

/// A shortest cycle of at least `len_min` modules through each of `starts` that no earlier cycle contains. Each cycle
/// ends with the module that it begins with.
fn cycles<'a>(imports: &'a Imports<'a>, starts: Vec<&'a Module<'a>>, len_min: usize) -> Vec<Vec<&'a Module<'a>>> {
    let mut found: Vec<Vec<&Module<'_>>> = Vec::new();
    for start in starts {
        if found.iter().all(|cycle| !cycle.contains(&start)) {
            let candidates = imports[start].iter().filter_map(|next| shortest_cycle(imports, start, next, len_min));
            found.extend(candidates.min_by_key(Vec::len));
        }
    }
    found
}

fn shortest_cycle<'a>(
    imports: &'a Imports<'a>,
    first: &'a Module<'a>,
    second: &'a Module<'a>,
    len_min: usize,
) -> Option<Vec<&'a Module<'a>>> {
    let mut visited = BTreeSet::from([first, second]);
    let mut queue = VecDeque::from([vec![first, second]]);
    while let Some(path) = queue.pop_front() {
        let Some(imported) = imports.get(*path.last()?) else { continue };
        if path.len() >= len_min && imported.contains(first) {
            return Some([&path[..], &[first]].concat());
        }
        queue.extend(imported.iter().filter(|next| visited.insert(next)).map(|next| [&path[..], &[next]].concat()));
    }
    None
}

impl<'a> CrateModules<'a> {
    fn of(member: &'a Member) -> CrateModules<'a> {
        let root = if member.folder == "." { "src/".to_owned() } else { format!("{}/src/", member.folder) };
        let mut files: BTreeMap<Module<'_>, &Source> =
            member.sources.iter().filter_map(|source| Some((module_path(&source.path, &root)?, source))).collect();
        // Without a library, the program is the root of the crate.
        if let Some(main) = files.remove(&["main"][..]) {
            files.entry(Vec::new()).or_insert(main);
        }
        CrateModules { root, files }
    }

    /// The module's file, from `src/`.
    fn file_name(&self, module: &[&'a str]) -> &'a str {
        &self.files[module].path[self.root.len()..]
    }

    fn is_folder(&self, module: &[&str]) -> bool {
        self.files.keys().any(|other| other.len() > module.len() && other.starts_with(module))
    }

    fn imports(&self) -> Imports<'a> {
        let mut imports = Imports::new();
        for (module, source) in &self.files {
            let imported = imports.entry(module.clone()).or_default();
            for (inline, tokens) in scopes(&source.tokens) {
                for path in paths(&tokens) {
                    let absolute = resolve([&module[..], &inline[..]].concat(), &path.segments);
                    // Among the modules that are a prefix of the path, the longest sorts last.
                    imported.extend(self.files.keys().rfind(|file| absolute.starts_with(file)).cloned());
                }
            }
            imported.remove(module);
        }
        imports
    }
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
