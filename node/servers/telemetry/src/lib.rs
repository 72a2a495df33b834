//! Receivers for the protocols of monitoring agents.
