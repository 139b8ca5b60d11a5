//! tests

// Only its features are wanted; Cargo.toml says why.
use proptest as _;
