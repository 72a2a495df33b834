//! Parses locations, and the backups and the restore that use them.

use k8s_openapi::jiff::Timestamp;
use raftduck_jobs::{Cron, in_fields};
use raftduck_operator_api as api;

use super::InvalidResource;
use super::parts::in_range;
use crate::names::{ClaimName, SecretName};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backup {
    pub location: String,
    pub is_continuous: bool,
    pub interval_s: Option<u16>,
    pub schedule: Option<Schedule>,
    pub retention_hours: u32,
}

/// A valid cron expression and its time zone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule {
    fields: String,
    zone: String,
}

impl Schedule {
    fn new(cron: &str, zone: Option<&str>) -> Result<Self, String> {
        let schedule = Self { fields: in_fields(cron), zone: zone.unwrap_or("UTC").to_owned() };
        let first = Cron::parse(&schedule.fields, &schedule.zone)?.after(Timestamp::UNIX_EPOCH);
        first.map(|_| schedule).ok_or_else(|| format!("no date matches {cron:?}"))
    }

    pub(crate) fn after(&self, time: Timestamp) -> Option<Timestamp> {
        Cron::parse(&self.fields, &self.zone).ok()?.after(time)
    }
}

/// Gateways check the URLs and options. One that does not start stops their rollout, and the status quotes it.
pub(super) fn locations(spec: &[api::Location]) -> Result<Vec<api::Location>, InvalidResource> {
    let field = "spec.locations";
    for location in spec {
        let secrets =
            location.secret_name.iter().chain(&location.ca_secret_name).map(|name| SecretName::new(name).err());
        let claim = location.claim_name.iter().map(|name| ClaimName::new(name).err());
        if let Some(source) = secrets.chain(claim).flatten().next() {
            return Err(InvalidResource::Name { field, source });
        }
        if location.moved_rows && location.access == api::LocationAccess::Read {
            let why = format!("{} has movedRows, so its access has to be Backup or Write", location.name);
            return Err(InvalidResource::Other { field, why });
        }
        let credentials = usize::from(location.secret_name.is_some()) + usize::from(location.identity.is_some());
        if !matches!((&location.url, &location.claim_name, credentials), (Some(_), None, 1) | (None, Some(_), 0)) {
            let why = format!("give {} either claimName, or url and one of secretName and identity", location.name);
            return Err(InvalidResource::Other { field, why });
        }
    }
    Ok(spec.to_vec())
}

pub(super) fn policy(spec: &api::Backup, locations: &[api::Location]) -> Result<Backup, InvalidResource> {
    let field = "spec.backup.location";
    if location_of(field, &spec.location, locations)?.access == api::LocationAccess::Read {
        let rule = "its access is Read, and has to be Backup or Write";
        return Err(InvalidResource::Text { field, found: spec.location.clone(), rule });
    }
    let schedule = spec.schedule.as_deref().map(|cron| Schedule::new(cron, spec.time_zone.as_deref()));
    Ok(Backup {
        location: spec.location.clone(),
        is_continuous: spec.continuous,
        interval_s: spec.interval_seconds.map(|s| in_range("spec.backup.intervalSeconds", s, 1, 3600)).transpose()?,
        schedule: schedule.transpose().map_err(|why| InvalidResource::Other { field: "spec.backup.schedule", why })?,
        retention_hours: hours(&spec.retention).ok_or_else(|| InvalidResource::Text {
            field: "spec.backup.retention",
            found: spec.retention.clone(),
            rule: "write a number and h or d, such as 30d",
        })?,
    })
}

pub(super) fn restore(spec: &api::Restore, locations: &[api::Location]) -> Result<api::Restore, InvalidResource> {
    location_of("spec.bootstrap.restore.location", &spec.location, locations)?;
    if let Some(found) = spec.at.clone().filter(|at| at.parse::<Timestamp>().is_err()) {
        let rule = "write a time with its offset, such as 2026-03-01T09:30:00Z";
        return Err(InvalidResource::Text { field: "spec.bootstrap.restore.at", found, rule });
    }
    Ok(spec.clone())
}

fn location_of<'a>(
    field: &'static str,
    target: &str,
    locations: &'a [api::Location],
) -> Result<&'a api::Location, InvalidResource> {
    let found = locations.iter().find(|location| target.split('/').next() == Some(&location.name));
    found.ok_or_else(|| InvalidResource::Text { field, found: target.to_owned(), rule: "name one of spec.locations" })
}

fn hours(text: &str) -> Option<u32> {
    let number: u16 = text.strip_suffix(['h', 'd'])?.parse().ok().filter(|number| *number > 0)?;
    Some(u32::from(number) * if text.ends_with('d') { 24 } else { 1 })
}
