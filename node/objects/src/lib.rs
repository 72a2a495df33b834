//! Object storage: S3, GCS, Azure and directories behind one interface, [`Location`].
//!
//! Only an administrator chooses endpoints and credentials, in [`NamedLocation`]s. What users write is looked up in
//! [`Locations`], and cannot lead anywhere else.

mod backend;
mod bucket;
mod connect;
mod credentials;
mod directory;
mod error;
mod listed_keys;
mod location;
mod locations;
mod path;
mod setting;
#[cfg(test)]
mod tests;
mod transport;

pub use backend::{Download, FollowsLink, Object};
pub use error::{Error, Result};
pub use location::{Location, PinnedVersion, Upload};
pub use locations::{Locations, Purpose};
pub use setting::NamedLocation;
