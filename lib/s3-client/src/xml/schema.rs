//! Reads configuration documents strictly: an element that is unknown, repeated or of the wrong type is [`Malformed`].
//! Ignoring one could turn a narrow rule into one for the whole bucket.

use std::str::FromStr;

use crypto::hash::{hex_encode, md5};

use super::read::{Element, Malformed};
use super::write::Writer;

/// [`Malformed`] unless the condition holds.
pub fn require(condition: bool) -> Result<(), Malformed> {
    if condition { Ok(()) } else { Err(Malformed) }
}

impl Element {
    /// Checks that it has only these children, and those in `once` at most once.
    pub fn allow(&self, once: &[&str], repeated: &[&str]) -> Result<&Element, Malformed> {
        require(self.children.iter().all(|child| once.iter().chain(repeated).any(|name| *name == child.name)))?;
        require(self.text.trim().is_empty() && once.iter().all(|name| self.all(name).nth(1).is_none()))?;
        Ok(self)
    }

    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Element> {
        self.children.iter().filter(move |child| child.name == name)
    }

    /// A child that must be there.
    pub fn required(&self, name: &str) -> Result<&Element, Malformed> {
        self.child(name).ok_or(Malformed)
    }

    /// The trimmed text of a child, as `read` understands it.
    pub fn read<T>(&self, name: &str, read: impl FnOnce(&str) -> Option<T>) -> Result<Option<T>, Malformed> {
        self.child_text(name).map(|text| read(text.trim()).ok_or(Malformed)).transpose()
    }

    /// A child that is a number or a boolean.
    pub fn value<T: FromStr>(&self, name: &str) -> Result<Option<T>, Malformed> {
        self.read(name, |text| text.to_ascii_lowercase().parse().ok())
    }

    /// Adds a generated id, as an element named `id`, to each child that has none. The same document always gets the
    /// same ids.
    pub fn name_children(&mut self, id: &str) {
        for (index, rule) in self.children.iter_mut().enumerate() {
            rule.children.retain(|child| child.name != id || !child.text.is_empty());
            if rule.child(id).is_none() {
                let text = hex_encode(&md5(format!("{index}{}", rule.to_document()).as_bytes()));
                rule.children.insert(0, Element { name: id.into(), text, ..Element::default() });
            }
        }
    }

    /// Writes it as a document again, without the white space between elements.
    pub fn to_document(&self) -> String {
        let mut document = Writer::with_root(&self.name, 256).exact();
        self.children.iter().for_each(|child| child.write(&mut document));
        document.finish(&self.name)
    }

    /// Writes the element recursively. That is safe because the reader has limited the depth of the document.
    fn write(&self, document: &mut Writer) {
        if self.children.is_empty() {
            document.text(&self.name, &self.text);
            return;
        }
        document.open(&self.name);
        self.children.iter().for_each(|child| child.write(document));
        document.close(&self.name);
    }
}
