//! Lists the backups at a location, and finds the point to restore.

use futures::TryStreamExt;
use jiff::Timestamp;
use raftduck_model::ClusterId;
use raftduck_objects::Location;

use crate::backup::Backup;
use crate::error::Error;
use crate::manifest::{DATA_FOLDER, File, Manifest, Point};

#[derive(Clone, Debug)]
pub struct Summary {
    pub id: String,
    /// The number of its points.
    pub points: u64,
    pub first: Point,
    pub last: Point,
}

#[derive(Debug, Default)]
pub struct Listing {
    /// Ordered by their last points.
    pub backups: Vec<Summary>,
    /// The ids of backups that are unfinished ([`Error::NotFound`]) or cannot be read.
    pub unusable: Vec<(String, Error)>,
}

/// Which point to restore. The default is the latest.
#[derive(Clone, Debug, Default)]
pub struct Target {
    pub backup: Option<String>,
    pub at: Option<Timestamp>,
    /// A cluster whose backups count only if `backup` names them.
    pub except: Option<ClusterId>,
}

pub async fn list(location: &Location) -> Result<Listing, Error> {
    let mut listing = Listing::default();
    for id in location.list_folders("").await? {
        let Ok(backup) = Backup::open(location, &id) else { continue };
        match summarize(&backup).await {
            Ok(summary) => listing.backups.extend(summary),
            Err(error @ Error::Storage(_)) => return Err(error),
            Err(error) => listing.unusable.push((id, error)),
        }
    }
    listing.backups.sort_by_key(|summary| summary.last.ended);
    Ok(listing)
}

/// None if the folder is no backup.
async fn summarize(backup: &Backup) -> Result<Option<Summary>, Error> {
    let (id, numbers) = (backup.id().to_owned(), backup.numbers().await?);
    let Some((last, earlier)) = numbers.split_last() else {
        return match backup.folder.list(DATA_FOLDER).try_next().await?.and_then(|file| File::first_point(&file.path)) {
            Some(_) => Err(Error::NotFound(format!("the backup {id} is not finished"))),
            None => Ok(None),
        };
    };
    let last = backup.point(*last).await?;
    for (place, number) in earlier.iter().enumerate() {
        match backup.point(*number).await {
            Ok(first) => return Ok(Some(Summary { id, points: (numbers.len() - place) as u64, first, last })),
            // It may have expired just now.
            Err(error) if error.is_damage() => {}
            Err(error) => return Err(error),
        }
    }
    Ok(Some(Summary { id, points: 1, first: last.clone(), last }))
}

/// Finds the last point that ended at or before the target's time. It never settles for an earlier point because the
/// right one may be damaged.
pub async fn find(location: &Location, target: &Target) -> Result<(Backup, Manifest), Error> {
    let ids = match &target.backup {
        Some(id) => vec![id.clone()],
        None => candidates(list(location).await?, target)?,
    };
    let mut found = Vec::new();
    for id in ids {
        let backup = Backup::open(location, &id)?;
        found.extend(point_at(&backup, target.at.unwrap_or(Timestamp::MAX)).await?.map(|point| (backup, point)));
    }
    let Some((backup, point)) = found.into_iter().max_by_key(|(_, point)| point.ended) else {
        let name = target.backup.as_ref().map(|id| format!(" {id}")).unwrap_or_default();
        let time = target.at.map(|at| format!(" with a restore point at or before {at}")).unwrap_or_default();
        return Err(Error::NotFound(format!("{location} has no finished backup{name}{time}")));
    };
    let manifest = backup.manifest(point.number).await?;
    Ok((backup, manifest))
}

fn candidates(Listing { mut backups, unusable }: Listing, target: &Target) -> Result<Vec<String>, Error> {
    if let Some((_, error)) = unusable.into_iter().find(|(_, error)| !matches!(error, Error::NotFound(_))) {
        return Err(error);
    }
    backups.retain(|one| Some(one.last.cluster) != target.except && target.at.is_none_or(|at| one.first.ended <= at));
    // Archives of one cluster overlap if its volumes were copied. After a wrong clock, times do not say which is newer.
    let is_future = |point: &Point| point.ended.duration_since(Timestamp::now()).as_mins() > 0;
    let diverges = |one: &Summary, newest: &Summary| {
        let are_archives = one.last.is_continuous && newest.last.is_continuous;
        one.last.cluster != newest.last.cluster
            || are_archives && (one.last.ended > newest.first.ended || is_future(&newest.last))
    };
    if let Some((newest, older)) = backups.split_last()
        && let Some(other) = older.iter().rfind(|one| diverges(one, newest))
    {
        let [one, other] = [newest, other].map(|summary| format!("{} (until {})", summary.id, summary.last.ended));
        return Err(Error::Ambiguous(format!("the backups {one} and {other} have different histories: name one")));
    }
    Ok(backups.into_iter().map(|summary| summary.id).collect())
}

async fn point_at(backup: &Backup, time: Timestamp) -> Result<Option<Point>, Error> {
    let numbers = backup.numbers().await?;
    let (Some(&first), Some(&last)) = (numbers.first(), numbers.last()) else { return Ok(None) };
    let found = backup.search(numbers, time).await?;
    // Only the next point can tell that it is too late.
    let next = found.as_ref().map_or(first, |point| point.number.saturating_add(1));
    if next <= last && found.as_ref().is_none_or(|point| point.ended < time) {
        backup.point(next).await?;
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    /// Archives are given by their cluster and their first and last second. None if the choice is ambiguous.
    fn count(archives: [(u128, i64, i64); 2], target: &Target) -> Option<usize> {
        let backups = archives.map(|(cluster, first, last)| {
            let [first, last] = [first, last].map(|second| {
                let (cluster, ended) = (ClusterId(Uuid::from_u128(cluster)), Timestamp::from_second(second).unwrap());
                Point {
                    cluster,
                    is_continuous: true,
                    number: 1,
                    id: Uuid::nil(),
                    began: ended,
                    ended,
                    rows: 0,
                    bytes: 0,
                }
            });
            Summary { id: String::new(), points: 2, first, last }
        });
        candidates(Listing { backups: backups.into(), unusable: Vec::new() }, target).ok().map(|ids| ids.len())
    }

    #[test]
    fn backups_with_different_histories_have_to_be_named() {
        let (latest, two_clusters) = (Target::default(), [(1, 10, 20), (2, 30, 40)]);
        assert_eq!(count([(1, 10, 20), (1, 30, 40)], &latest), Some(2));
        assert_eq!(count([(1, 10, 35), (1, 30, 40)], &latest), None);
        assert_eq!(count([(1, 10, 20), (1, 1 << 36, 1 << 37)], &latest), None);
        assert_eq!(count(two_clusters, &latest), None);
        assert_eq!(count(two_clusters, &Target { at: Timestamp::from_second(25).ok(), ..latest.clone() }), Some(1));
        assert_eq!(count(two_clusters, &Target { except: Some(ClusterId(Uuid::from_u128(2))), ..latest }), Some(1));
    }
}
