//! The time zone of a query.
//!
//! It travels as a hint at the beginning of the query's text. So every cache of results and of prepared statements that
//! is keyed by the text tells zones apart, and no query in UTC pays for the others.

use duckdb::Connection;

const HINT: &str = "/*+ TimeZone=";

/// The text by which a store, query process or scratch runs a query in the time zone of this IANA name.
pub fn in_time_zone(sql: &str, zone: &str) -> String {
    // A hint that a user has written does not count.
    if zone == "UTC" && !sql.starts_with(HINT) { sql.to_owned() } else { format!("{HINT}{zone} */ {sql}") }
}

/// The time zone that a query asks for. `None` is UTC.
pub fn zone_of(sql: &str) -> Option<&str> {
    sql.strip_prefix(HINT).and_then(|rest| rest.split_once(" */")).map(|(zone, _)| zone)
}

/// The time zone that is set on a connection. `None` is UTC, with which all begin.
#[derive(Default)]
pub struct ConnectionZone(Option<String>);

impl ConnectionZone {
    /// Sets the zone that a query asks for.
    pub fn follow(&mut self, connection: &Connection, sql: &str) -> Result<(), duckdb::Error> {
        let zone = zone_of(sql);
        if zone != self.0.as_deref() {
            connection
                .execute_batch(&format!("SET SESSION TimeZone = '{}'", zone.unwrap_or("UTC").replace('\'', "''")))?;
            self.0 = zone.map(str::to_owned);
        }
        Ok(())
    }
}
