//! Keys of the ledger.

use super::{Key, table};
use crate::ledger::LedgerLine;

pub const HEAD: [u8; 2] = [table::LEDGER, 0];
pub const HOURS: [u8; 2] = [table::LEDGER, 1];
const LINES: [u8; 2] = [table::LEDGER, 2];
pub const REPORTERS: [u8; 2] = [table::LEDGER, 3];

pub fn hour(hour: u64) -> Vec<u8> {
    Key(HOURS.into()).u64(hour).0
}

pub fn lines(hour: u64) -> Vec<u8> {
    Key(LINES.into()).u64(hour).0
}

pub fn lines_of_account(hour: u64, account: &str) -> Vec<u8> {
    Key(lines(hour)).escaped(account.as_bytes()).0
}

pub fn line(hour: u64, line: &LedgerLine) -> Vec<u8> {
    Key(lines_of_account(hour, &line.account))
        .bytes(&[line.kind as u8])
        .escaped(line.resource.as_bytes())
        .u32(line.class)
        .0
}

pub fn reporter(reporter: u64) -> Vec<u8> {
    Key(REPORTERS.into()).u64(reporter).0
}
