//! PostgreSQL's wire protocol, served from the gateway's core.
