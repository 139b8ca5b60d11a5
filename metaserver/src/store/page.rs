//! Pages of rows, as snapshots carry them.
//!
//! A page is a run of rows in the order of their keys. A row is the length of its key (u32, little-endian), the key,
//! the length of its value and the value.

use super::Row;

pub(crate) fn push_row(page: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    for bytes in [key, value] {
        page.extend_from_slice(&(bytes.len() as u32).to_le_bytes());
        page.extend_from_slice(bytes);
    }
}

/// `None` if the page is malformed.
pub(crate) fn rows_of(mut page: &[u8]) -> Option<Vec<Row<'_>>> {
    let mut rows = Vec::new();
    while !page.is_empty() {
        let (key, rest) = split_field(page)?;
        let (value, rest) = split_field(rest)?;
        rows.push((key, value));
        page = rest;
    }
    Some(rows)
}

fn split_field(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (len, rest) = bytes.split_first_chunk::<4>()?;
    rest.split_at_checked(u32::from_le_bytes(*len) as usize)
}

#[cfg(test)]
mod tests {
    use super::{push_row, rows_of};

    #[test]
    fn golden_bytes_of_a_snapshot_page() {
        let mut page = Vec::new();
        push_row(&mut page, b"k", b"abc");
        push_row(&mut page, b"l", b"");
        assert_eq!(page, *b"\x01\0\0\0k\x03\0\0\0abc\x01\0\0\0l\0\0\0\0");
        assert_eq!(rows_of(&page), Some(vec![(&b"k"[..], &b"abc"[..]), (&b"l"[..], &b""[..])]));
        let cuts = (1..page.len()).filter(|len| rows_of(&page[..*len]).is_some());
        assert_eq!(cuts.collect::<Vec<_>>(), [12], "a page cut anywhere but between rows is refused");
    }
}
