//! Where the hours of the ledger lie: in the metadata, or in objects named `CLUSTER/DETAIL/2027-01-31T12.OPENED.csv`.

use std::collections::BTreeMap;

use admin_api::ledger::{Consumption, LineSubject, UsageLine};
use client::error::ObjectError;
use client::meta::MetaClient;
use client::object::Objects;
use client::object::api::BucketInfo;
use proto::ledger::{Amounts, AskLedger, HOUR_MINUTES, HOUR_MS, HourRow, HourState, LedgerLine, ResourceKind};
use proto::{ask, class};
use s3_client::dates::{iso8601, parse_iso8601};
use types::names::ROOT_ACCOUNT;

const HOUR_TEXT_LEN: usize = "2027-01-31T12".len();

pub(super) type Sums = BTreeMap<LineSubject, Consumption>;

/// Reports by account read the smaller object of each hour.
#[derive(Clone, Copy)]
pub(super) enum Detail {
    Accounts,
    Resources,
}

impl Detail {
    pub(super) fn prefix(self, cluster: u64) -> String {
        format!("{cluster:016x}/{}/", if matches!(self, Detail::Accounts) { "accounts" } else { "resources" })
    }
}

/// How the names of an hour's objects begin. They sort by time.
pub(super) fn hour_text(hour: u64) -> String {
    format!("{:.HOUR_TEXT_LEN$}", iso8601(hour.saturating_mul(HOUR_MS)))
}

pub(super) fn file_name(row: &HourRow) -> String {
    format!("{}.{}.csv", hour_text(row.hour), row.opened_ms)
}

/// `None` for a file that is not the ledger's own, such as a copy of one.
pub(super) fn hour_of_file(name: &str) -> Option<u64> {
    let (hour, opened) = name.strip_suffix(".csv")?.split_once('.')?;
    opened.parse::<u64>().ok().and(parse_iso8601(&format!("{hour}:00:00.000Z"))).map(|unix_ms| unix_ms / HOUR_MS)
}

/// There can be several: the ledger goes on in a new bucket when its old one becomes a standby's copy.
pub(super) async fn buckets(objects: &Objects) -> Result<Vec<BucketInfo>, ObjectError> {
    let mut all = objects.list_buckets(Some(ROOT_ACCOUNT)).await?;
    all.retain(|bucket| proto::standing::is_ledger_bucket(&bucket.owner, &bucket.name));
    Ok(all)
}

/// Leaves out the other site's ledger while its first copy is under way.
pub(super) async fn readable_buckets(objects: &Objects) -> Result<Vec<BucketInfo>, ObjectError> {
    let mut all = buckets(objects).await?;
    if !all.is_empty() {
        let usage = objects.meta().query(ask::Usage).await?.usage;
        all.retain(|bucket| !usage.iter().any(|entry| entry.bucket.id() == bucket.id && !entry.standing().is_whole()));
    }
    Ok(all)
}

pub(super) async fn hours(meta: &MetaClient) -> Result<Vec<HourRow>, ObjectError> {
    Ok(meta.query(ask::Ledger(AskLedger::default())).await?.unwrap_or_default().hours)
}

/// The lines of an hour in the metadata, of one account or of all. `None` if the hour has been saved meanwhile.
pub(super) async fn lines(
    meta: &MetaClient,
    row: &HourRow,
    account: Option<&str>,
) -> Result<Option<Vec<UsageLine>>, ObjectError> {
    let is_whole =
        |now: &HourRow| (now.hour, now.opened_ms) == (row.hour, row.opened_ms) && now.state() != HourState::Saved;
    let mut lines = Vec::new();
    let mut next = Some(Vec::new());
    while let Some(from) = next {
        let ask = AskLedger { hour: Some(row.hour), account: account.unwrap_or_default().to_owned(), from };
        let page = meta.query(ask::Ledger(ask)).await?.unwrap_or_default();
        if !page.hours.iter().any(is_whole) {
            return Ok(None);
        }
        lines.extend(page.lines.into_iter().map(|line| describe(row.hour, line)));
        next = page.next;
    }
    Ok(Some(lines))
}

pub(super) fn as_lines(sums: Sums) -> Vec<UsageLine> {
    sums.into_iter().map(|(subject, used)| UsageLine { subject, used: rounded(used) }).collect()
}

/// A saved hour has two decimals. Other hours and sums get the same, so that no report changes when an hour is saved.
fn rounded(used: Consumption) -> Consumption {
    Consumption { byte_hours: (used.byte_hours * 100.0).round() / 100.0, ..used }
}

fn describe(hour: u64, line: LedgerLine) -> UsageLine {
    let kind = match line.kind() {
        ResourceKind::Account => "account",
        ResourceKind::Bucket => "bucket",
        ResourceKind::Volume => "volume",
    };
    let subject = LineSubject {
        time_ms: Some(hour * HOUR_MS),
        account: line.account,
        kind: Some(kind.to_owned()),
        resource: Some(line.resource).filter(|name| !name.is_empty()),
        class: class::NAMES.get(line.class as usize).map(|name| (*name).to_owned()),
    };
    let Amounts { byte_minutes, requests, bytes_in, bytes_out } = line.amounts;
    let byte_hours = byte_minutes as f64 / HOUR_MINUTES as f64;
    UsageLine { subject, used: rounded(Consumption { byte_hours, requests, bytes_in, bytes_out }) }
}

#[cfg(test)]
mod tests {
    use super::super::csv;
    use super::*;

    #[test]
    fn an_hour_reads_the_same_before_and_after_it_is_saved() {
        for byte_minutes in (0..60).chain([300_001, 1 << 40]) {
            let amounts = Amounts { byte_minutes, ..Amounts::default() };
            let line = describe(1, LedgerLine { account: "anna".into(), amounts, ..LedgerLine::default() });
            assert_eq!(csv::parse(&csv::format(&line)).unwrap().used.byte_hours, line.used.byte_hours);
        }
    }
}
