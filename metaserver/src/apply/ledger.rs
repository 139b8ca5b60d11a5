//! The hours of the ledger that no object has yet. Invariant: no count and no stored minute is added twice.

use proto::keys::{self, ledger as key};
use proto::ledger::{
    AddStorage, AddTraffic, Amounts, AskLedger, HOUR_MINUTES, HOUR_MS, HourRow, HourState, LedgerHead, LedgerLine,
    LedgerPage, MINUTE_MS, NamedHour, PAGE, REPEAT_MAX_MS, ReporterRow,
};
use proto::outcome::Progress;
use proto::refusal::Refusal;

use super::context::{Applied, Env, refuse};
use super::txn::{Row, Txn};
use crate::store::StoreFault;

pub(super) fn add_traffic(txn: &mut Txn<'_>, env: &Env, body: &AddTraffic) -> Applied {
    if body.lines.len() > PAGE {
        return refuse(Refusal::Malformed, format!("a command has at most {PAGE} lines of the ledger"));
    }
    if txn.get_bytes(&key::HEAD)?.is_none() {
        txn.put(key::HEAD.into(), &LedgerHead { stored_until_minute: env.now_ms / MINUTE_MS });
    }
    let reporter: ReporterRow = txn.get(&key::reporter(body.reporter))?.unwrap_or_default();
    if body.sequence <= reporter.sequence {
        return Ok(());
    }
    txn.put(key::reporter(body.reporter), &ReporterRow { sequence: body.sequence, counted_ms: env.now_ms });
    // A gateway's clock may be wrong.
    let possible_hours = env.now_ms.saturating_sub(REPEAT_MAX_MS) / HOUR_MS..=env.now_ms / HOUR_MS;
    let hour =
        open_hour(txn, env, if possible_hours.contains(&body.hour) { body.hour } else { *possible_hours.end() })?;
    for line in &body.lines {
        let stored = stored_line(txn, hour, line)?;
        txn.put(key::line(hour, line), &LedgerLine { amounts: stored.amounts.plus(line.amounts), ..stored });
    }
    Ok(())
}

pub(super) fn add_storage(txn: &mut Txn<'_>, env: &Env, body: &AddStorage) -> Applied {
    for line in &body.lines {
        let hour = open_hour(txn, env, body.from_minute / HOUR_MINUTES)?;
        let stored = stored_line(txn, hour, line)?;
        let minutes = body.until_minute.saturating_sub(body.from_minute.max(stored.stored_until_minute));
        if minutes > 0 {
            let more =
                Amounts { byte_minutes: line.amounts.byte_minutes.saturating_mul(minutes), ..Amounts::default() };
            let amounts = stored.amounts.plus(more);
            txn.put(key::line(hour, line), &LedgerLine { amounts, stored_until_minute: body.until_minute, ..stored });
        }
    }
    if body.is_last_page {
        txn.put(key::HEAD.into(), &LedgerHead { stored_until_minute: body.until_minute });
    }
    Ok(())
}

/// Of the gateways that try, one is not refused.
pub(super) fn close_hour(txn: &mut Txn<'_>, env: &Env, named: &NamedHour) -> Applied {
    let Some(row) = hour_row(txn, named)?.filter(|row| row.is_due(env.now_ms) && row.state() != HourState::Saved)
    else {
        return refuse(Refusal::Replaced, "the hour has not ended, or another process has closed it");
    };
    // The repetition of an interrupted sample must find the lines that it has already added to.
    let stored_until = txn.get::<LedgerHead>(&key::HEAD)?.unwrap_or_default().stored_until_minute;
    if stored_until / HOUR_MINUTES == row.hour && env.now_ms / MINUTE_MS <= stored_until + HOUR_MINUTES {
        return refuse(Refusal::Replaced, "the stored bytes of the hour are not counted yet");
    }
    txn.put(key::hour(row.hour), &HourRow { state: HourState::Closed.into(), closed_ms: env.now_ms, ..row });
    Ok(())
}

/// Deletes a page of the lines of an hour that an object has now.
pub(super) fn drop_hour(txn: &mut Txn<'_>, env: &Env, named: &NamedHour) -> Applied<Progress> {
    let Some(row) = hour_row(txn, named)?.filter(|row| row.state() != HourState::Open) else {
        return Ok(Progress { has_more: false });
    };
    let lines = txn.scan_prefix(&key::lines(row.hour), PAGE)?;
    let has_more = lines.len() == PAGE;
    lines.into_iter().for_each(|(key, _)| txn.delete(key));
    if has_more {
        txn.put(key::hour(row.hour), &HourRow { state: HourState::Saved.into(), ..row });
    } else {
        txn.delete(key::hour(row.hour));
        forget_reporters(txn, env)?;
    }
    Ok(Progress { has_more })
}

pub(crate) fn page(txn: &Txn<'_>, ask: &AskLedger) -> Result<LedgerPage, StoreFault> {
    let mut page = LedgerPage { head: txn.get(&key::HEAD)?, ..LedgerPage::default() };
    if let Some(hour) = ask.hour {
        let prefix = if ask.account.is_empty() { key::lines(hour) } else { key::lines_of_account(hour, &ask.account) };
        let rows = txn.scan_prefix_from(&prefix, (&ask.from).max(&prefix), PAGE)?;
        page.next = rows.get(PAGE - 1).map(|(last, _)| keys::after(last));
        page.lines = rows.iter().map(|(_, value)| LedgerLine::from_bytes(value)).collect::<Result<_, _>>()?;
    }
    let hours = txn.scan_prefix(&key::HOURS, usize::MAX)?;
    page.hours = hours.iter().map(|(_, value)| HourRow::from_bytes(value)).collect::<Result<_, _>>()?;
    Ok(page)
}

fn hour_row(txn: &Txn<'_>, named: &NamedHour) -> Result<Option<HourRow>, StoreFault> {
    Ok(txn.get::<HourRow>(&key::hour(named.hour))?.filter(|row| row.opened_ms == named.opened_ms))
}

/// The first hour from this one on that takes counts.
fn open_hour(txn: &mut Txn<'_>, env: &Env, mut hour: u64) -> Result<u64, StoreFault> {
    while let Some(row) = txn.get::<HourRow>(&key::hour(hour))? {
        if row.state() == HourState::Open {
            return Ok(hour);
        }
        hour += 1;
    }
    txn.put(key::hour(hour), &HourRow { hour, opened_ms: env.now_ms, ..HourRow::default() });
    Ok(hour)
}

fn stored_line(txn: &Txn<'_>, hour: u64, like: &LedgerLine) -> Result<LedgerLine, StoreFault> {
    let empty = || LedgerLine { amounts: Amounts::default(), stored_until_minute: 0, ..like.clone() };
    Ok(txn.get(&key::line(hour, like))?.unwrap_or_else(empty))
}

/// There is a row for each process of the last two days.
fn forget_reporters(txn: &mut Txn<'_>, env: &Env) -> Result<(), StoreFault> {
    for (key, value) in txn.scan_prefix(&key::REPORTERS, usize::MAX)? {
        if ReporterRow::from_bytes(&value)?.counted_ms.saturating_add(2 * REPEAT_MAX_MS) < env.now_ms {
            txn.delete(key);
        }
    }
    Ok(())
}
