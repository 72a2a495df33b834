//! Code that the integration tests share.
pub(crate) mod cluster;
pub(crate) mod machine;
pub(crate) mod process;
pub(crate) mod proxy;
