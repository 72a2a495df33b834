//! What differs in the quick build of `cargo run` and `cargo test`.

pub(crate) const IS_UNOPTIMISED: bool = cfg!(debug_assertions);

pub(crate) const NOT_FOR_MEASURING: &str =
    "this build is not optimised, so do not measure it: `cargo install --locked --path node` makes one that is";

/// The limits on the depth of statements are set for optimised code, whose stack frames are several times smaller.
pub(crate) const UNOPTIMISED_STACK_BYTES: usize = 16 << 20;
