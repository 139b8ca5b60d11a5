//! Files, folders and types carry the field's standard terms, not home-made ones.
//!
//! Only names in the source tree are checked. Names that users or disks hold (flags, JSON keys, routes, stored files)
//! are strings, which this rule does not see.

use super::Finding;
use super::workspace::Workspace;

/// Words that are refused in any part of a name, each with the standard term.
const WORDS: &[(&str, &str)] = &[
    ("agenda", "maintenance plan"),
    ("alien", "foreign"),
    ("ballot", "vote state"),
    ("board", "report table"),
    ("carrier", "transfer task"),
    ("census", "inventory check"),
    ("condemned", "marked for deletion"),
    ("crowded", "co-located"),
    ("crowding", "co-location"),
    ("crumb", "tiny write"),
    ("deal", "copyset permutation"),
    ("deck", "copyset permutation"),
    ("door", "gateway or endpoint"),
    ("doubt", "pending flush result, unresolved write, recovering replica or unverified chunk"),
    ("farewell", "chunk release queue"),
    ("keeper", "monitor, renewer or coordinator"),
    ("leg", "increment"),
    ("likeness", "state hash check"),
    ("olders", "snapshot cache"),
    ("papers", "node identity files"),
    ("people", "operators"),
    ("planted", "injected"),
    ("ragged", "partially written"),
    ("resting", "pending free"),
    ("seat", "permit"),
    ("series", "backup chain"),
    ("tally", "summary or reporter"),
    ("tend", "idle-volume maintenance or replica membership"),
    ("tender", "idle-volume maintenance or replica membership"),
    ("tending", "idle-volume maintenance or replica membership"),
    ("tenure", "ownership"),
    ("told", "response"),
    ("toll", "removal impact"),
    ("trouble", "error"),
    ("upkeep", "leader maintenance"),
    ("waist", "chunk layer"),
];

/// Refused only as a whole name, because they are ordinary in compounds (`LogEnd`, `md5_lanes`).
const NAMES: &[(&str, &str)] = &[
    ("abandoned", "orphaned chunks"),
    ("announced", "registered disks"),
    ("claim", "registration hook, attach options or authorization"),
    ("end", "size guard, or say what ends"),
    ("ended", "stop reason"),
    ("filling", "chunk layout"),
    ("floor", "layer"),
    ("gone", "disk failure"),
    ("greeting", "startup banner"),
    ("laid_out", "restripe backlog"),
    ("lane", "blocking thread pool"),
    ("late", "restripe backlog or delayed response"),
    ("life", "incarnation"),
    ("line", "chunk pool, or say of what"),
    ("means", "context"),
    ("metas", "replica supervisor"),
    ("new_life", "incarnation"),
    ("orders", "order allocator"),
    ("pace", "maintenance config"),
    ("reached", "coverage mark"),
    ("room", "connection limiter or free capacity"),
    ("steps", "throttle"),
    ("turn", "ordering gate"),
    ("way", "route state"),
];

/// Type names that say nothing on their own. A file may have one: its folder says of what.
const TOO_GENERAL: [&str; 8] = ["Answer", "Found", "Held", "Inner", "Piece", "State", "Step", "Target"];

/// Reports home-made names of Rust files, their folders and types.
pub fn check(workspace: &Workspace, findings: &mut Vec<Finding>) {
    for source in workspace.members.iter().flat_map(|member| &member.sources) {
        let names = source.path.trim_end_matches(".rs").split('/');
        findings.extend(names.filter_map(objection).map(|text| Finding::error(&source.path, text)));
        for [keyword, name] in source.tokens.array_windows() {
            // The associated type of `Deref` is not ours to name.
            let is_deref = keyword.text == "type" && name.text == "Target";
            if is_deref || !["struct", "enum", "union", "trait", "type"].contains(&keyword.text.as_str()) {
                continue;
            }
            // In `proto` such a name is a published message, like `Answer` beside `Request`.
            let text = if TOO_GENERAL.contains(&name.text.as_str()) && !source.path.starts_with("lib/proto/") {
                Some(format!("`{}` is too general: say of what", name.text))
            } else {
                objection(&name.text)
            };
            findings.extend(text.map(|text| Finding::error(format!("{}:{}", source.path, name.line), text)));
        }
    }
}

fn objection(name: &str) -> Option<String> {
    let snake = snake_case(name);
    let is = |text: &str, word: &str| text == word || text.strip_suffix('s') == Some(word);
    let in_part = WORDS.iter().find(|(word, _)| snake.split(['_', '-']).any(|part| is(part, word)));
    let (_, standard) = in_part.or_else(|| NAMES.iter().find(|(word, _)| is(&snake, word)))?;
    Some(format!("`{name}` is a home-made name; the standard term: {standard}"))
}

fn snake_case(name: &str) -> String {
    let mut snake = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && !snake.is_empty() {
            snake.push('_');
        }
        snake.push(letter.to_ascii_lowercase());
    }
    snake
}
