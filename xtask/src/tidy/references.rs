//! Comments refer only to project pages that are in the repository; any other reason is given in place.
//!
//! Refused are Markdown files that do not exist and numbered items of trackers and design notes. Citations of
//! papers, standards and URLs are welcome.

use super::Finding;
use super::syntax::comments;
use super::workspace::Workspace;

/// Followed by a number, these name an item of a list that is not in the repository. Case is ignored.
const NUMBERED: [&str; 5] = ["attack list", "decision", "decisions", "issue", "issues"];

/// Titles of design notes. A page of the repository is named by its file instead.
const TITLES: [&str; 5] = ["ARCHITECTURE", "PROMISES", "SECURITY", "STYLE", "WORDS"];

/// Reports comments of Rust files that point outside the repository.
pub fn check(workspace: &Workspace, findings: &mut Vec<Finding>) {
    for source in workspace.members.iter().flat_map(|member| &member.sources) {
        let comments = comments(&source.text);
        // One list for the whole file, because a reference may be wrapped over two lines.
        let (words, lines): (Vec<&str>, Vec<usize>) =
            comments.iter().flat_map(|comment| words(&comment.text).map(|word| (word, comment.line))).unzip();
        for (position, line) in lines.iter().enumerate() {
            if let Some(reference) = outside_reference(&words[position..], &workspace.pages) {
                let text = format!("\"{reference}\" points outside the repository: give the reason in place");
                findings.push(Finding::error(format!("{}:{line}", source.path), text));
            }
        }
    }
}

fn words(comment: &str) -> impl Iterator<Item = &str> {
    let text = comment.trim_start_matches(['/', '!', '*']);
    text.split(|sign: char| sign.is_whitespace() || "()[]<>\"#".contains(sign)).filter(|word| !word.is_empty())
}

/// The reference that `words` begin with, if it leads to none of `pages`.
fn outside_reference(words: &[&str], pages: &[String]) -> Option<String> {
    let first = without_punctuation(words.first()?);
    let file = first.trim_matches('`');
    if file.ends_with(".md") && file != ".md" && !file.contains("://") {
        let suffix = format!("/{}", file.trim_start_matches(['.', '/']));
        return (!pages.iter().any(|page| format!("/{page}").ends_with(&suffix))).then(|| file.to_owned());
    }
    if TITLES.contains(&first) {
        return Some(first.to_owned());
    }
    NUMBERED.iter().find_map(|list| {
        let (number, name) = words.get(..=list.split(' ').count())?.split_last()?;
        let number: u32 = without_punctuation(number).parse().ok()?;
        name.join(" ").eq_ignore_ascii_case(list).then(|| format!("{list} {number}"))
    })
}

fn without_punctuation(word: &str) -> &str {
    word.trim_end_matches(['.', ',', ':', ';'])
}
