//! Arrow Flight SQL, served from the gateway's core.
