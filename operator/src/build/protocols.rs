//! The protocols that gateways serve beside HTTP if the spec asks for them.

use crate::validate::Control;

pub(super) struct Protocol {
    /// The name of the port, in the pods and the Service.
    pub(super) name: &'static str,
    pub(super) port: u16,
    pub(super) flag: &'static str,
}

pub(super) const POSTGRES: Protocol = Protocol { name: "postgres", port: 5432, flag: "--postgres-listen" };
const FLIGHT_SQL: Protocol = Protocol { name: "flight-sql", port: 32010, flag: "--flight-listen" };

pub(super) fn enabled(control: &Control) -> impl Iterator<Item = Protocol> {
    control.postgres.then_some(POSTGRES).into_iter().chain(control.flight_sql.then_some(FLIGHT_SQL))
}
