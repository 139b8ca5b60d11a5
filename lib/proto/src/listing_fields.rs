//! Reads the fields that a listing shows straight from a stored [`crate::rows::ObjectRow`].
//!
//! A listing reads a thousand rows, so the other fields are skipped and no intermediate message is built.

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

use crate::query::ListedObject;

/// The listing's entry for a stored row; `None` if the row is malformed.
pub fn listed_object(key: &str, row: &[u8]) -> Option<ListedObject> {
    let mut listed = ListedObject { key: key.to_owned(), ..ListedObject::default() };
    for_each_field(row, |tag, value| {
        match (tag, value) {
            (1, Value::Number(size)) => listed.size = size,
            (2, Value::Number(modified_ms)) => listed.modified_ms = modified_ms,
            (4, Value::Bytes(meta)) => read_meta(meta, &mut listed)?,
            _ => {}
        }
        Some(())
    })?;
    Some(listed)
}

fn read_meta(meta: &[u8], listed: &mut ListedObject) -> Option<()> {
    for_each_field(meta, |tag, value| {
        match (tag, value) {
            (1, _) => listed.etag = value.text()?,
            (4, Value::Bytes(checksum)) => for_each_field(checksum, |tag, kind| {
                if tag == 1 {
                    listed.checksum_kinds.push(kind.text()?);
                }
                Some(())
            })?,
            (5, _) => listed.checksum_type = value.text()?,
            (6, _) => listed.storage_class = value.text()?,
            (7, _) => listed.owner = value.text()?,
            _ => {}
        }
        Some(())
    })
}

#[derive(Clone, Copy)]
enum Value<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

impl Value<'_> {
    fn text(self) -> Option<String> {
        let Value::Bytes(bytes) = self else { return None };
        std::str::from_utf8(bytes).ok().map(str::to_owned)
    }
}

fn for_each_field(mut message: &[u8], mut visit: impl FnMut(u32, Value<'_>) -> Option<()>) -> Option<()> {
    while !message.is_empty() {
        match decode_key(&mut message).ok()? {
            (tag, WireType::Varint) => visit(tag, Value::Number(decode_varint(&mut message).ok()?))?,
            (tag, WireType::LengthDelimited) => {
                let len = usize::try_from(decode_varint(&mut message).ok()?).ok()?;
                visit(tag, Value::Bytes(message.split_off(..len)?))?;
            }
            (tag, other) => skip_field(other, tag, &mut message, DecodeContext::default()).ok()?,
        }
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::{ListedObject, listed_object};
    use crate::rows::{MetaRow, ObjectRow, Pair};

    #[test]
    fn it_reads_what_the_row_has_and_refuses_a_cut_row() {
        let [key, etag, owner, storage_class, checksum_type] =
            ["k", "e", "o", "GLACIER", "COMPOSITE"].map(String::from);
        let expected = ListedObject {
            key,
            size: 300,
            modified_ms: 1 << 40,
            etag,
            owner,
            storage_class,
            checksum_kinds: vec!["SHA1".into()],
            checksum_type,
        };
        let ListedObject { size, modified_ms, etag, owner, storage_class, checksum_type, .. } = expected.clone();
        let checksums = vec![Pair { name: "SHA1".into(), value: "AAAA".into() }];
        let meta = MetaRow {
            etag,
            owner,
            storage_class,
            checksum_type,
            tags: checksums.clone(),
            checksums,
            ..MetaRow::default()
        };
        let row = crate::encode(&ObjectRow { size, modified_ms, meta, ..ObjectRow::default() });
        assert_eq!(listed_object("k", &row), Some(expected));
        for cut in (0..row.len()).map(|len| &row[..len]) {
            assert_eq!(listed_object("k", cut).is_some(), crate::decode::<ObjectRow>(cut).is_ok());
        }
    }
}
