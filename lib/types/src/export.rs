//! The two names of an export: its public id, and its name on the wire, `ID~SECRET`.

/// Separates the id from the secret. No name of a volume or bucket contains this character, and it needs no escaping in
/// a URL, an NQN or a shell.
const SEPARATOR: char = '~';
const ID_DIGITS: usize = 16;

pub fn format_id(id: u64) -> String {
    format!("{id:016x}")
}

pub fn parse_id(text: &str) -> Option<u64> {
    let is_hex = text.len() == ID_DIGITS && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    u64::from_str_radix(text, 16).ok().filter(|id| is_hex && *id != 0)
}

pub fn wire_name(id: u64, secret: &str) -> String {
    format!("{}{SEPARATOR}{secret}", format_id(id))
}

/// Whether a client's name is meant for an export. It need not be valid.
pub fn is_wire_name(name: &str) -> bool {
    name.contains(SEPARATOR)
}

/// The part of a name from a client that may be logged, which is the name without an export's secret.
pub fn public_part(name: &str) -> &str {
    name.split_once(SEPARATOR).map_or(name, |(id, _)| id)
}

#[cfg(test)]
mod tests {
    use super::{is_wire_name, parse_id, public_part, wire_name};

    #[test]
    fn the_public_part_of_a_wire_name_is_its_id() {
        let name = wire_name(0xab, "secret");
        assert!(is_wire_name(&name) && !is_wire_name("vm1@monday"));
        assert_eq!(parse_id(public_part(&name)), Some(0xab));
        assert_eq!(["ab", "+00000000000000a", "0000000000000000", ""].map(parse_id), [None; 4]);
    }
}
