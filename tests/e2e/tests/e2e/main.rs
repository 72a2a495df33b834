//! Operations and faults on clusters that are under load. Each test has a database of its own. At its end, it checks
//! every acknowledged row.

mod backups;
mod faults;
mod kills;
mod lifecycle;
mod moved_rows;
mod soak;
mod upgrades;
