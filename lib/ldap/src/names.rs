//! Distinguished names. Pure.

/// One spelling for the ways in which people and servers write a name: lower case, no spaces around its separators, and escapes only
/// where they are needed, in hex. `None` if the text is no distinguished name.
pub fn normalise(name: &str) -> Option<String> {
    let mut plain = Vec::new();
    let mut rest = name.as_bytes();
    while let Some(&byte) = rest.split_off_first() {
        if byte != b'\\' {
            plain.push(byte);
            continue;
        }
        match take_hex(&mut rest).or_else(|| rest.split_off_first().copied())? {
            escaped if b",+\\ ".contains(&escaped) => plain.extend(format!("\\{escaped:02x}").bytes()),
            escaped => plain.push(escaped),
        }
    }
    let component = |text: &str| {
        let (attribute, value) = text.split_once('=').filter(|(attribute, _)| !attribute.trim().is_empty())?;
        Some(format!("{}={}", attribute.trim_matches(' '), value.trim_matches(' ')))
    };
    // Other letters keep their case, because Unicode's folding would make different groups equal.
    let components: Vec<_> =
        String::from_utf8(plain).ok()?.to_ascii_lowercase().split(',').map(component).collect::<Option<_>>()?;
    Some(components.join(","))
}

/// A normalised name with the further escapes that a server demands.
pub fn for_server(normalised: &str) -> String {
    let escaped = |letter: char| match letter {
        '"' | '#' | ';' | '<' | '>' | '\0' => format!("\\{:02x}", u32::from(letter)),
        _ => letter.into(),
    };
    normalised.chars().map(escaped).collect()
}

/// Whether an entry is `base` or lies below it.
pub fn is_within(name: &str, base: &str) -> bool {
    normalise(name).zip(normalise(base)).is_some_and(|(name, base)| format!(",{name}").ends_with(&format!(",{base}")))
}

/// Takes two hex digits, if they come next.
pub(crate) fn take_hex(bytes: &mut &[u8]) -> Option<u8> {
    let ([high, low], rest) = bytes.split_first_chunk()?;
    let byte = char::from(*high).to_digit(16)? * 16 + char::from(*low).to_digit(16)?;
    *bytes = rest;
    Some(byte as u8)
}

#[cfg(test)]
mod tests {
    use super::normalise;

    #[test]
    fn spellings_of_one_name_are_equal_and_an_escaped_comma_separates_nothing() {
        assert_eq!(normalise(r"CN = Ops\, EU, DC=Example").as_deref(), Some(r"cn=ops\2c eu,dc=example"));
        assert_eq!(normalise(r"cn=B\C3\BCro\2C eu"), normalise(r"cn=Büro\, EU"));
        assert_ne!(normalise(r"cn=a\,ou=b,dc=c"), normalise("cn=a,ou=b,dc=c"));
        assert_eq!(["admins", "", "cn=a,", r"cn=a\"].map(normalise), [None, None, None, None]);
    }
}
