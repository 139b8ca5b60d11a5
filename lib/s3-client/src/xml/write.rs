//! Writes the documents S3 answers with.
//!
//! Invariant: what comes out is well-formed XML 1.0 whatever a key contains. Characters that XML 1.0 cannot represent
//! come out as U+FFFD: AWS writes `&#xN;`, which parsers refuse, so that clients would report a successful deletion as
//! failed. `encoding-type=url` is the way for clients that care. Only [`Writer::exact`] writes them as `&#xN;`, for a
//! server of ours.

use std::fmt::Write;
use std::ops::Range;

use crate::dates;

/// How every document begins.
pub const DECLARATION: &str = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n";

pub const NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";

/// A document under construction. The methods that listings call for each key are inlined, so that element names are
/// copied as constants.
pub struct Writer {
    out: String,
    is_exact: bool,
    /// The second that was written last, and its text. Neighbours in a listing often share it.
    last_time: Option<(u64, Range<usize>)>,
}

impl Writer {
    /// Starts a document whose root is closed by [`Writer::finish`]; `capacity` is a guess in bytes.
    pub fn new(capacity: usize) -> Writer {
        let mut out = String::with_capacity(capacity + 128);
        out.push_str(DECLARATION);
        Writer { out, is_exact: false, last_time: None }
    }

    /// A document with a root in S3's namespace.
    pub fn with_root(root: &str, capacity: usize) -> Writer {
        let mut writer = Writer::new(capacity);
        let _ = write!(writer.out, "<{root} xmlns=\"{NAMESPACE}\">");
        writer
    }

    /// Elements that will be appended to another document.
    pub fn fragment() -> Writer {
        Writer { out: String::new(), is_exact: false, last_time: None }
    }

    /// Appends a [`Writer::fragment`].
    pub fn append(&mut self, fragment: &Writer) -> &mut Writer {
        self.out.push_str(&fragment.out);
        self
    }

    /// Makes the writer keep characters that XML 1.0 cannot represent, as character references. Only
    /// [`crate::xml::read`] accepts such a document.
    pub fn exact(mut self) -> Writer {
        self.is_exact = true;
        self
    }

    /// Opens an element; `name` may carry attributes of the gateway's own making.
    #[inline(always)]
    pub fn open(&mut self, name: &str) -> &mut Writer {
        self.out.push('<');
        self.out.push_str(name);
        self.out.push('>');
        self
    }

    #[inline(always)]
    pub fn close(&mut self, name: &str) -> &mut Writer {
        self.out.push_str("</");
        self.out.push_str(name);
        self.out.push('>');
        self
    }

    /// `<name>text</name>`, escaped.
    #[inline(always)]
    pub fn text(&mut self, name: &str, text: &str) -> &mut Writer {
        self.open(name);
        push_escaped(&mut self.out, text, self.is_exact);
        self.close(name)
    }

    /// Text inside the element that is open, escaped.
    pub fn raw_text(&mut self, text: &str) -> &mut Writer {
        push_escaped(&mut self.out, text, self.is_exact);
        self
    }

    /// [`Writer::text`] if there is one.
    pub fn optional(&mut self, name: &str, text: Option<&str>) -> &mut Writer {
        if let Some(text) = text {
            self.text(name, text);
        }
        self
    }

    /// `<name>number</name>`.
    #[inline(always)]
    pub fn number(&mut self, name: &str, number: u64) -> &mut Writer {
        let _ = write!(self.open(name).out, "{number}");
        self.close(name)
    }

    /// `<name>true</name>`.
    pub fn boolean(&mut self, name: &str, value: bool) -> &mut Writer {
        self.text(name, if value { "true" } else { "false" })
    }

    /// `<name>2026-01-31T12:00:00.000Z</name>`. Whole seconds, as in headers: clients compare the two.
    #[inline(always)]
    pub fn time(&mut self, name: &str, unix_ms: u64) -> &mut Writer {
        self.open(name);
        match &self.last_time {
            Some((second, text)) if *second == unix_ms / 1000 => self.out.extend_from_within(text.clone()),
            _ => {
                let start = self.out.len();
                dates::push_iso8601(&mut self.out, unix_ms / 1000 * 1000);
                self.last_time = Some((unix_ms / 1000, start..self.out.len()));
            }
        }
        self.close(name)
    }

    /// `<name>"etag"</name>`, the quotes as entities like AWS.
    #[inline(always)]
    pub fn etag(&mut self, name: &str, etag: &str) -> &mut Writer {
        self.open(name);
        self.out.push_str("&quot;");
        push_escaped(&mut self.out, etag, self.is_exact);
        self.out.push_str("&quot;");
        self.close(name)
    }

    /// `<name><ID/><DisplayName/></name>`.
    pub fn owner(&mut self, name: &str, user: &str) -> &mut Writer {
        self.open(name).text("ID", user).text("DisplayName", user).close(name)
    }

    /// The document, with its root closed.
    pub fn finish(mut self, root: &str) -> String {
        self.close(root);
        self.out
    }
}

/// The bytes that never need an escape. 0xef begins U+FFFE and U+FFFF.
const IS_PLAIN: [bool; 256] = {
    let mut table = [false; 256];
    let mut byte = 0x20;
    while byte < 256 {
        table[byte] = !matches!(byte as u8, b'&' | b'<' | b'>' | b'"' | 0x7f | 0xef);
        byte += 1;
    }
    table
};

/// Appends text with everything escaped that would not survive a parser.
fn push_escaped(out: &mut String, text: &str, is_exact: bool) {
    if text.bytes().fold(true, |all, byte| all & IS_PLAIN[usize::from(byte)]) {
        out.push_str(text);
        return;
    }
    for character in text.chars() {
        match character {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&quot;"),
            // A line feed in text content needs no escape.
            '\n' => out.push('\n'),
            '\t' | '\r' | '\u{7f}' => push_reference(out, character),
            '\u{0}'..='\u{1f}' | '\u{fffe}' | '\u{ffff}' if is_exact => push_reference(out, character),
            '\u{0}'..='\u{1f}' | '\u{fffe}' | '\u{ffff}' => out.push(char::REPLACEMENT_CHARACTER),
            other => out.push(other),
        }
    }
}

fn push_reference(out: &mut String, character: char) {
    let _ = write!(out, "&#x{:x};", u32::from(character));
}

#[cfg(test)]
mod tests {
    use super::Writer;
    use crate::xml::read;
    use proptest::prelude::{any, proptest};

    #[test]
    fn documents_are_escaped() {
        let mut writer = Writer::with_root("R", 0);
        writer.text("K", "a<&>\"\u{1}\n").etag("E", "abc").time("T", 0).number("N", 7).boolean("B", true);
        assert_eq!(
            writer.finish("R"),
            "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<R xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">\
             <K>a&lt;&amp;&gt;&quot;\u{fffd}\n</K><E>&quot;abc&quot;</E><T>1970-01-01T00:00:00.000Z</T>\
             <N>7</N><B>true</B></R>"
        );
    }

    proptest! {
        #[test]
        fn what_is_written_reads_back(text in any::<String>()) {
            let mut writer = Writer::with_root("R", 0).exact();
            writer.text("K", &text);
            let document = writer.finish("R");
            let root = read::parse(document.as_bytes(), &read::Limits { bytes: 1 << 20, elements: 10 }).unwrap();
            assert_eq!(root.child("K").map(|k| k.text.clone()), Some(text));
        }
    }
}
