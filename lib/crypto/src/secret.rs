//! A value that must not reach a log.
//!
//! `Secret` hides its contents from `Debug` and overwrites them when dropped. It has no `Display`, no serde and no
//! equality: code that needs the bytes calls `expose()`, which is easy to search for, and compares with
//! [`crate::hash::constant_time_eq`].
//!
//! Invariant: the last owner overwrites the memory it owns. Copies made through `expose()` are
//! the caller's affair.

use std::fmt;

use zeroize::{Zeroize, Zeroizing};

/// Holds a secret value: not printed, zeroed when dropped.
#[derive(Clone)]
pub struct Secret<T: Zeroize>(Zeroizing<T>);

impl<T: Zeroize> Secret<T> {
    /// Wraps `value` as a secret.
    pub fn new(value: T) -> Secret<T> {
        Secret(Zeroizing::new(value))
    }

    /// The value itself. Do not log what comes out.
    pub fn expose(&self) -> &T {
        &self.0
    }

    /// The value itself, to be filled in place.
    pub fn expose_mut(&mut self) -> &mut T {
        &mut self.0
    }
}

impl<T: Zeroize> From<T> for Secret<T> {
    fn from(value: T) -> Secret<T> {
        Secret::new(value)
    }
}

impl<T: Zeroize> fmt::Debug for Secret<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Secret(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::{Secret, Zeroize};

    #[test]
    fn debug_never_shows_the_contents() {
        let secret = Secret::new("open sesame".to_string());
        assert_eq!(format!("{secret:?}"), "Secret(..)");
        assert_eq!(format!("{:?}", Some(&secret)), "Some(Secret(..))");
        assert_eq!(secret.expose(), "open sesame");
    }

    #[test]
    fn wipe_leaves_zeroes_or_nothing() {
        let mut array = [7u8; 32];
        array.zeroize();
        assert_eq!(array, [0u8; 32]);
        let mut bytes = vec![7u8; 32];
        bytes.zeroize();
        assert!(bytes.is_empty());
        let mut text = "abc".to_string();
        text.zeroize();
        assert!(text.is_empty());
    }
}
