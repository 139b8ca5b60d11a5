//! What the rules produce: a cause with its remedy.

use admin_api::overview::{self, Level};
use cli::output::screen::Screen;
use i18n::{Sentence, sentence};
use serde::Serialize;

/// How urgent a finding is; the worst sorts first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// The server cannot start or serve, or data is at risk.
    Error,
    /// It works, but needs attention.
    Warning,
    /// Worth knowing, and may be intended.
    Note,
}

impl Severity {
    pub fn label(self, screen: &Screen) -> String {
        let (level, code) = match self {
            Severity::Error => (Level::Trouble, "doctor.error"),
            Severity::Warning => (Level::Care, "doctor.warning"),
            Severity::Note => (Level::Unknown, "doctor.note"),
        };
        screen.paint(level, &screen.say(&sentence!(code)))
    }
}

#[derive(PartialEq, Serialize)]
pub struct Finding {
    pub code: String,
    pub severity: Severity,
    /// Findings of the server have the title of their alert.
    pub title: Option<Sentence>,
    pub cause: Sentence,
    pub remedy: Sentence,
}

impl From<overview::Finding> for Finding {
    fn from(overview::Finding { code, level, title, cause, remedy, .. }: overview::Finding) -> Finding {
        let severity = match level {
            Level::Trouble => Severity::Error,
            Level::Note => Severity::Note,
            _ => Severity::Warning,
        };
        Finding { code, severity, title: Some(title), cause, remedy }
    }
}

/// Collects findings. The code `x` of a sentence stands for `doctor.x.cause` and `doctor.x.remedy`.
#[derive(Default)]
pub struct Findings(Vec<Finding>);

impl Findings {
    pub fn error(&mut self, what: Sentence) {
        self.add(Severity::Error, &what, "remedy");
    }

    pub fn warning(&mut self, what: Sentence) {
        self.warning_with_remedy(what, "remedy");
    }

    /// A warning whose remedy is `doctor.x.REMEDY`.
    pub fn warning_with_remedy(&mut self, what: Sentence, remedy: &str) {
        self.add(Severity::Warning, &what, remedy);
    }

    pub fn note(&mut self, what: Sentence) {
        self.add(Severity::Note, &what, "remedy");
    }

    /// Adds a finding unless it is there.
    pub fn push(&mut self, finding: Finding) {
        if !self.0.contains(&finding) {
            self.0.push(finding);
        }
    }

    /// Whether there is a finding of this kind.
    pub fn has(&self, code: &str) -> bool {
        self.0.iter().any(|finding| finding.code == code)
    }

    /// The worst first.
    pub fn sorted(mut self) -> Vec<Finding> {
        self.0.sort_by_key(|finding| finding.severity);
        self.0
    }

    fn add(&mut self, severity: Severity, what: &Sentence, remedy: &str) {
        let [cause, remedy] = ["cause", remedy].map(|part| {
            let sentence = Sentence::new(&format!("doctor.{}.{part}", what.code), what.values.clone());
            Sentence { text: Screen::default().say(&sentence), ..sentence }
        });
        self.push(Finding { code: what.code.clone(), severity, title: None, cause, remedy });
    }
}
