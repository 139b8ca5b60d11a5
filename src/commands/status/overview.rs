//! The server's three answers and its findings as lines of text, for `bixi status` and `bixi top`.

use std::collections::BTreeMap;

use admin_api::overview::{Finding, GetOverview, Overview, Rate, Verdict};
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::output::progress::bar;
use cli::output::screen::{Screen, labelled};
use i18n::{Sentence, sentence};

/// Fetches the overview; `None` from a server that is older than the route.
pub async fn fetch(admin: &Admin) -> Result<Option<Overview>, Failure> {
    match admin.call(&GetOverview).await {
        Ok(reply) => Ok(Some(reply.body)),
        Err(failure) if failure.is_not_found() => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// At most two lines for each answer and a bar for a rebuild or drain, then the findings. Those that exceed `lines_max`
/// share the last line. The line about encryption is there only if the findings leave room for it.
pub fn as_text(screen: &Screen, overview: &Overview, lines_max: usize) -> String {
    let work: Vec<Sentence> = overview.work.iter().map(|work| work.sentence.clone()).collect();
    let mut out = answer(screen, "cli.safe", &overview.safe, &work);
    out.extend(overview.work.iter().filter_map(|work| Some(labelled("", &bar(work.progress.as_ref()?)))));
    out += &answer(screen, "cli.fast", &overview.fast, &rates(overview));
    out += &answer(screen, "cli.full", &overview.full, &[]);
    out.extend(overview.site.as_ref().map(|site| answer(screen, "cli.site", site, &[])));
    if let Some(disks) =
        overview.encryption.as_ref().filter(|_| out.lines().count() + overview.findings.len() < lines_max)
    {
        out += &answer(screen, "cli.at_rest", &Verdict::new(disks.level, disks.sentence.clone()), &[]);
    }
    let left = lines_max.saturating_sub(out.lines().count()).max(1);
    let findings = &overview.findings;
    let (shown, rest) = findings.split_at(if findings.len() > left { left - 1 } else { findings.len() });
    out.extend(shown.iter().map(|finding| finding_line(screen, finding)));
    if !rest.is_empty() {
        let kinds: BTreeMap<_, _> = rest.iter().map(|finding| (&finding.code, &finding.title)).collect();
        let titles = screen.say_all(kinds.into_values());
        out += &(screen.say(&sentence!("cli.more_findings", count = rest.len(), titles = titles)) + "\n");
    }
    out
}

pub fn finding_line(screen: &Screen, finding: &Finding) -> String {
    let title = screen.paint(finding.level, &screen.say(&finding.title));
    format!("{title} {}\n", screen.say_all([&finding.cause, &finding.remedy]))
}

/// An answer beside its label, and a second line if it has details or figures.
pub fn answer(screen: &Screen, question: &str, answer: &Verdict, figures: &[Sentence]) -> String {
    let first = labelled(&screen.say(&sentence!(question)), &screen.paint(answer.level, &screen.say(&answer.sentence)));
    let figures = figures.iter().filter(|figure| !answer.details.contains(figure));
    match screen.say_all(answer.details.iter().chain(figures)).as_str() {
        "" => first,
        details => first + &labelled("", details),
    }
}

fn rates(overview: &Overview) -> Vec<Sentence> {
    let rate = |(service, rate): (&str, &Rate)| {
        let (p50, p99) = rate.p50_us.zip(rate.p99_us)?;
        Some(sentence!("cli.rate", service = sentence!(service), rate = rate.per_second, p50 = p50, p99 = p99))
    };
    let rates = &overview.rates;
    let services = [("cli.s3", &rates.s3), ("cli.volumes", &rates.volumes), ("cli.files", &rates.files)];
    services.into_iter().filter_map(rate).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rebuild_has_a_bar_with_its_rate_and_the_time_left() {
        let progress = serde_json::json!({"done_bytes": 100, "total_bytes": 400, "bytes_per_second": 10});
        let overview = serde_json::from_value(serde_json::json!({"work": [{"progress": progress}]})).expect("valid");
        let text = as_text(&Screen::default(), &overview, 10);
        assert!(text.contains("[#####...............]") && text.contains("/s, 30 s left"), "{text}");
    }

    #[test]
    fn findings_beyond_the_last_line_are_counted_and_named() {
        let finding = Finding { title: Sentence { text: "Slow.".into(), ..Sentence::default() }, ..Finding::default() };
        let overview = Overview { findings: vec![finding; 50], ..Overview::default() };
        let text = as_text(&Screen::default(), &overview, 10);
        assert_eq!(text.lines().count(), 10);
        assert!(text.ends_with("44 more: Slow. `bixi doctor` lists all.\n"), "{text}");
    }
}
