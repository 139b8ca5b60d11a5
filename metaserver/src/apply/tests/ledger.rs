//! Promises of apply about the ledger.

use proto::ledger::{AddStorage, AddTraffic, Amounts, AskLedger, LedgerLine, MINUTE_MS, NamedHour};

use super::*;

fn lines(amounts: Amounts) -> Vec<LedgerLine> {
    vec![LedgerLine { account: "u".into(), amounts, ..LedgerLine::default() }]
}

#[test]
fn nothing_is_counted_twice_also_around_the_end_of_an_hour() {
    let world = World::new();
    let at =
        |minute: u64, body| world.run(&Command { now_ms: minute * MINUTE_MS, body: Some(body), ..Command::default() });
    let traffic = |sequence| {
        Body::AddTraffic(AddTraffic {
            reporter: 7,
            sequence,
            hour: 0,
            lines: lines(Amounts { requests: 1, ..Amounts::default() }),
        })
    };
    let sample = |until_minute, is_last_page| {
        Body::AddStorage(AddStorage {
            from_minute: 50,
            until_minute,
            is_last_page,
            lines: lines(Amounts { byte_minutes: 3, ..Amounts::default() }),
        })
    };
    let close = || Body::CloseHour(NamedHour { hour: 0, opened_ms: 50 * MINUTE_MS });
    for body in [traffic(1), traffic(2), traffic(1), sample(55, false)] {
        at(50, body);
    }
    for body in [close(), sample(60, true), close(), traffic(2), traffic(3)] {
        at(75, body);
    }
    let sums = [0, 1].map(|hour| {
        let page = crate::apply::ledger::page(
            &Txn::new(&world.store),
            &AskLedger { hour: Some(hour), ..AskLedger::default() },
        )
        .unwrap();
        (page.lines[0].amounts.requests, page.lines[0].amounts.byte_minutes)
    });
    assert_eq!(sums, [(2, 30), (1, 0)]);
}
