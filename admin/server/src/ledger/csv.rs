//! Lines of the ledger as CSV (RFC 4180), for its objects and for `bixi usage report`.
//!
//! Tenants choose the names in it. One that a spreadsheet could take for a formula, a number or a date gets an apostrophe in
//! front. No name contains an apostrophe, a double quote or a line break itself.

use admin_api::ledger::{Consumption, LineSubject, UsageLine};
use s3_client::dates::{iso8601, parse_iso8601};

pub const HEADING: &str = "time,account,kind,resource,class,byte_hours,requests,bytes_in,bytes_out\r\n";

/// Spreadsheets read these as values also when digits follow, as in `dec-1`.
const VALUE_WORDS: [&str; 14] = [
    "true",
    "false",
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];

pub fn format(UsageLine { subject, used }: &UsageLine) -> String {
    let Consumption { byte_hours, requests, bytes_in, bytes_out } = used;
    let time = subject.time_ms.map(iso8601).unwrap_or_default();
    let [kind, resource, class] =
        [&subject.kind, &subject.resource, &subject.class].map(|name| as_text(name.as_deref().unwrap_or("")));
    let account = as_text(&subject.account);
    format!("{time},{account},{kind},{resource},{class},{byte_hours:.2},{requests},{bytes_in},{bytes_out}\r\n")
}

pub fn parse(line: &str) -> Option<UsageLine> {
    let mut is_quoted = false;
    let fields = line.trim_end().split(|character| {
        is_quoted ^= character == '"';
        character == ',' && !is_quoted
    });
    let fields = Vec::from_iter(fields.map(|field| field.trim_matches('"').trim_start_matches('\'')));
    let [time, account, kind, resource, class, byte_hours, requests, bytes_in, bytes_out] = fields[..] else {
        return None;
    };
    let [kind, resource, class] = [kind, resource, class].map(|name| (!name.is_empty()).then(|| name.to_owned()));
    let used = Consumption {
        byte_hours: byte_hours.parse().ok().filter(|hours: &f64| hours.is_finite())?,
        requests: requests.parse().ok()?,
        bytes_in: bytes_in.parse().ok()?,
        bytes_out: bytes_out.parse().ok()?,
    };
    Some(UsageLine {
        subject: LineSubject {
            time_ms: Some(parse_iso8601(time)?),
            account: account.to_owned(),
            kind,
            resource,
            class,
        },
        used,
    })
}

fn as_text(name: &str) -> String {
    let word = name.trim_end_matches(|character: char| !character.is_ascii_alphabetic()).to_ascii_lowercase();
    let is_value = name.starts_with(|first: char| !first.is_ascii_alphabetic())
        || word.len() >= 3 && VALUE_WORDS.iter().any(|value| value.starts_with(&word));
    let text = if is_value { format!("'{name}") } else { name.to_owned() };
    if text.contains([',', '"', '\r', '\n']) { format!("\"{}\"", text.replace('"', "\"\"")) } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stay_text_and_are_read_back() {
        let marked = ["=1+1", "-2", "+a", "@SUM", "0012", "1e5", "2027-01-01", ".5", "TRUE", "dec-1", "Sept2"];
        let plain = [("anna", "anna"), ("marketing-1", "marketing-1"), ("a,b", "\"a,b\""), ("=a,b", "\"'=a,b\"")];
        let marked = marked.map(|name| (name, format!("'{name}")));
        for (name, text) in marked.into_iter().chain(plain.map(|(name, text)| (name, text.to_owned()))) {
            let subject = LineSubject {
                time_ms: Some(0),
                account: name.into(),
                resource: Some(name.into()),
                ..LineSubject::default()
            };
            let line = format(&UsageLine { subject: subject.clone(), used: Consumption::default() });
            assert_eq!(line, format!("1970-01-01T00:00:00.000Z,{text},,{text},,0.00,0,0,0\r\n"));
            assert_eq!(parse(&line).unwrap().subject, subject);
        }
        assert!(parse(HEADING).is_none() && parse("\"").is_none());
    }
}
